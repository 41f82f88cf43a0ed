package ticketing;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Takes and releases locks. {@link Client} is one, and {@link MemoryClient} is one for tests. */
public interface Locker {
    /** The work that is done under a lock. */
    @FunctionalInterface
    interface Work<T, E extends Exception> {
        /** Does the work. {@code ticket} has the fencing token for its writes. */
        T run(Ticket ticket) throws E, InterruptedException;
    }

    /**
     * Asks for the lock {@code key}, 1 to 128 bytes of UTF-8 without space and newline, and waits for it.
     *
     * @throws TicketingException if there is no ticket
     * @throws InterruptedException if the thread was interrupted; a grant that comes then is given back
     */
    Ticket acquire(String key, AcquireOptions options) throws InterruptedException;

    /** Asks for a lock with {@link AcquireOptions#DEFAULT}. */
    default Ticket acquire(String key) throws InterruptedException {
        return acquire(key, AcquireOptions.DEFAULT);
    }

    /** Acquires the lock if it is free. Returns nothing if others hold it. The options' wait is ignored. */
    default Optional<Ticket> tryAcquire(String key, AcquireOptions options) throws InterruptedException {
        try {
            return Optional.of(acquire(key, options.withMaxWait(Duration.ZERO)));
        } catch (TicketingException failure) {
            if (failure.reason() == TicketingException.Reason.TIMEOUT) return Optional.empty();
            throw failure;
        }
    }

    /** Tries for a lock with {@link AcquireOptions#DEFAULT}. */
    default Optional<Ticket> tryAcquire(String key) throws InterruptedException {
        return tryAcquire(key, AcquireOptions.DEFAULT);
    }

    /**
     * Asks for a lock as {@link #acquire(String, AcquireOptions)} does, without waiting. Cancelling the future
     * withdraws the request. The future is completed in a small pool that all clients share, so move long work
     * to an executor of your own.
     */
    CompletableFuture<Ticket> acquireAsync(String key, AcquireOptions options);

    /**
     * Does {@code work} under the lock {@code key}, and releases it. The work may release the ticket early.
     *
     * <p>When the lease is over, the thread is interrupted, and the call ends with {@link
     * TicketingException.Reason#LEASE_OVER}. If another client may have held the lock before the end of work
     * that was done, it ends with {@link TicketingException.Reason#LOCK_LOST}. A release that fails after work
     * within the lease is no error: the lease ends the grant.
     */
    <T, E extends Exception> T withLock(String key, AcquireOptions options, Work<T, E> work)
            throws E, InterruptedException;

    /** Releases a grant by its token, from anywhere. This is tried for 5 s. */
    ReleaseOutcome release(String key, long token) throws InterruptedException;
}
