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
    /** The ns behind one lease before the warning: under the shortest wait, but more than most turns with a key take. */
    private static final long WARNING_DELAY = 900_000_000L;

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
        Time.Timer warning = time.after(WARNING_DELAY, () -> own.warnOfWaiter("a call is waiting, but " + cause(call.key)));
        call.answer.whenComplete((grant, failure) -> warning.cancel());
    }

    /** Returns the failure of a request, with the cause if it timed out behind one of these leases. */
    Throwable explain(Call.AcquireRequest request, Throwable failure) {
        if (!Answers.hasReason(failure, TicketingException.Reason.TIMEOUT) || blocking(request) == null) return failure;
        return new TicketingException(TicketingException.Reason.TIMEOUT, cause(request.key()));
    }

    /** Returns a lease that cannot share its key with the request, or null. */
    private Lease blocking(Call.AcquireRequest request) {
        List<Lease> ofKey = leases.get(request.key());
        if (ofKey == null || request.isImmediate()) return null;
        Lease oldest = ofKey.get(0);
        return oldest.isExclusive || request.options().limit() == 1 ? oldest : null;
    }

    private static String cause(String key) {
        return "this client itself holds " + key + ", and locks are not reentrant";
    }
}
