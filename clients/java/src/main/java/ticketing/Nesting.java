package ticketing;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Notices a thread that waits for a key which it holds itself. That is not refused, because another thread may release
 * the key.
 *
 * <p>Handles: a block that would wait for itself, and keep the key, for ever. A wait without a limit ends after one lease. A
 * bare ticket's does not, because that may have been handed to another thread.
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
        return await(backend, keys, options, options.maxWait().equals(AcquireOptions.FOREVER), start, tickets);
    }

    /** {@code isUnlimited} is true if the caller has set no limit on the wait. */
    <T> T await(
            Backend backend,
            List<String> keys,
            AcquireOptions options,
            boolean isUnlimited,
            Supplier<Pending<T>> start,
            Function<T, List<Ticket>> tickets)
            throws InterruptedException {
        Lease own = ownLease(keys, options);
        if (own != null) Threads.warn(describe(own));
        boolean isCut = own != null && own.isBlock && isUnlimited;
        try {
            T result = Pending.await(backend, isCut ? () -> endAfterLease(backend, own, start.get()) : start);
            for (Ticket ticket : tickets.apply(result)) {
                Hold hold = new Hold(Thread.currentThread(), ticket.key());
                Held held = new Held(ticket.lease, options.limit() == 1);
                holds.put(hold, held);
                ticket.lease.ended.thenRun(() -> holds.remove(hold, held));
            }
            return result;
        } catch (TicketingException failure) {
            if (failure.reason() != TicketingException.Reason.TIMEOUT || own == null || own.ended.isDone()) throw failure;
            throw new TicketingException(TicketingException.Reason.TIMEOUT, describe(own));
        }
    }

    private static <T> Pending<T> endAfterLease(Backend backend, Lease own, Pending<T> call) {
        Time.Timer limit = backend.time().after(own.grant.lease(), () -> {
            if (!own.ended.isDone()) call.fail(new TicketingException(TicketingException.Reason.TIMEOUT));
        });
        call.answer.whenComplete((result, failure) -> limit.cancel());
        return call;
    }

    /** Returns the lease of this thread for which the call would wait, or null. */
    private Lease ownLease(List<String> keys, AcquireOptions options) {
        for (String key : keys) {
            Held held = holds.get(new Hold(Thread.currentThread(), key));
            if (held != null && !options.maxWait().isZero() && (held.isExclusive() || options.limit() == 1)) return held.lease();
        }
        return null;
    }

    private static String describe(Lease own) {
        return "this thread holds " + own.grant.key() + " itself, and locks are not reentrant";
    }
}
