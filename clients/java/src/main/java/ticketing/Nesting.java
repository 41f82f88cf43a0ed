package ticketing;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Notices a thread that waits for a key which it holds itself. That is not refused, because another thread may release
 * the key.
 */
final class Nesting {
    private record Hold(Thread thread, String key) {}

    private record Held(Lease lease, boolean isExclusive) {}

    private final Map<Hold, Held> holds = new ConcurrentHashMap<>();

    /** Does what {@link Pending#await} does, and remembers the tickets of the result. */
    <T> T await(
            Backend backend,
            List<String> keys,
            AcquireOptions options,
            Supplier<Pending<T>> start,
            Function<T, List<Ticket>> tickets)
            throws InterruptedException {
        String nested = describe(keys, options);
        if (nested != null) Threads.warn(nested);
        try {
            T result = Pending.await(backend, start);
            for (Ticket ticket : tickets.apply(result)) {
                Hold hold = new Hold(Thread.currentThread(), ticket.key());
                Held held = new Held(ticket.lease, options.limit() == 1);
                holds.put(hold, held);
                ticket.lease.ended.thenRun(() -> holds.remove(hold, held));
            }
            return result;
        } catch (TicketingException failure) {
            nested = failure.reason() == TicketingException.Reason.TIMEOUT ? describe(keys, options) : null;
            throw nested == null ? failure : new TicketingException(TicketingException.Reason.TIMEOUT, nested);
        }
    }

    /** Returns null unless the call would wait for this thread. */
    private String describe(List<String> keys, AcquireOptions options) {
        for (String key : keys) {
            Held held = holds.get(new Hold(Thread.currentThread(), key));
            if (held == null || options.maxWait().isZero() || !held.isExclusive() && options.limit() > 1) continue;
            return "this thread holds " + key + " itself, and locks are not reentrant";
        }
        return null;
    }
}
