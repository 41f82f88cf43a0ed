package ticketing;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The leases that a client holds, by key. They show when a call waits for a key that its own client holds. All methods
 * need the backend's lock.
 *
 * <p>Handles: a nested acquire of the same key. Locks are not reentrant, so it waits for itself if either lock is
 * exclusive. The client logs a warning, and adds a note to the timeout. It does not refuse the call, because the
 * threads of one client may also take turns with a key.
 */
final class Holdings {
    /** The ns that a call waits behind one lease before the warning. Threads that take turns rarely hold a key that long. */
    private static final long WARNING_DELAY = 30_000_000_000L;

    private static final String OWN_KEY_NOTE = "; this client holds the key itself, perhaps in another thread."
            + " If the call is nested inside that lock: locks are not reentrant";

    /** The leases of each key, oldest first. No list is empty. */
    private final Map<String, List<Lease>> leases = new HashMap<>();

    boolean isEmpty() {
        return leases.isEmpty();
    }

    void add(Lease lease) {
        leases.computeIfAbsent(lease.grant.key(), key -> new ArrayList<>(1)).add(lease);
    }

    void remove(Lease lease) {
        List<Lease> ofKey = leases.get(lease.grant.key());
        if (ofKey != null && ofKey.remove(lease) && ofKey.isEmpty()) leases.remove(lease.grant.key());
    }

    /** Logs a warning if the call is still waiting behind the same lease after 30 s. Each lease causes only one. */
    void warnIfBlocked(Call.Acquire call, Time time) {
        Lease own = blocking(call.request);
        if (own == null) return;
        Time.Timer warning = time.after(WARNING_DELAY, () -> own.warnOfWaiter(warning(call.key)));
        call.answer.whenComplete((grant, failure) -> warning.cancel());
    }

    /** Adds the key to a timeout's message, and a note if this client holds that key. Other failures are unchanged. */
    Throwable explain(Call.AcquireRequest request, Throwable failure) {
        if (!Answers.hasReason(failure, TicketingException.Reason.TIMEOUT)) return failure;
        return TicketingException.timeout(request.key(), blocking(request) == null ? "" : OWN_KEY_NOTE);
    }

    /** Returns a lease of this client that the request must wait for, because one of the two is exclusive, or null. */
    private Lease blocking(Call.AcquireRequest request) {
        List<Lease> ofKey = leases.get(request.key());
        if (ofKey == null || request.isImmediate()) return null;
        Lease oldest = ofKey.get(0);
        return oldest.isExclusive || request.options().limit() == 1 ? oldest : null;
    }

    private static String warning(String key) {
        return "waited 30 s for " + key + ", which this client holds itself."
                + " If the call is nested inside that lock, it cannot succeed, because locks are not reentrant";
    }
}
