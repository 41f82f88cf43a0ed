package ticketing;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The leases that a client holds. All methods need the backend's lock.
 *
 * <p>Handles: a wait for a key that the client holds itself, which may be a deadlock. It is reported and not refused,
 * because the threads of one client may also take turns with a key.
 */
final class Holdings {
    /** The ns that a call waits behind one lease before the warning. Threads that take turns rarely hold a key that long. */
    private static final long WARNING_DELAY = 30_000_000_000L;

    private static final String OWN_KEY_NOTE = "; this client holds the key itself, perhaps in another thread."
            + " If the call is nested inside that lock: locks are not reentrant";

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

    /** Logs a warning, once for each lease, if the call keeps waiting for one. */
    void warnIfBlocked(Call.Acquire call, Time time) {
        Lease own = blocking(call.request);
        if (own == null) return;
        Time.Timer warning = time.after(WARNING_DELAY, () -> own.warnOfWaiter(warning(call.key)));
        call.answer.whenComplete((grant, failure) -> warning.cancel());
    }

    /** Returns the failure of a request, in which a timeout names the key, and says whether this client holds it. */
    Throwable explain(Call.AcquireRequest request, Throwable failure) {
        if (!Answers.hasReason(failure, TicketingException.Reason.TIMEOUT)) return failure;
        return TicketingException.timeout(request.key(), blocking(request) == null ? "" : OWN_KEY_NOTE);
    }

    /** Returns a lease that cannot share its key with the request, or null. */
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
