package ticketing;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Takes, releases and observes locks. {@link Client} is one, and {@link MemoryClient} is one for tests. */
public interface Locker {
    /** The work that is done under a lock. */
    @FunctionalInterface
    interface Work<T, E extends Exception> {
        /** Does the work. {@code ticket} has the fencing token for its writes. */
        T run(Ticket ticket) throws E, InterruptedException;
    }

    /**
     * Asks for the lock {@code key}, 1 to 128 bytes of UTF-8 without space and newline, and waits for it. Only
     * {@link AcquireOptions#withRenew} makes the client renew this lock.
     *
     * <p>Locks are not reentrant, so a call that is nested inside a lock on the same key cannot succeed. A call that has waited
     * 30 s behind one ticket of its own client logs a warning.
     *
     * @throws IllegalArgumentException unless the options have a work budget, a lease or renewal. The same goes for
     *     {@link #tryAcquire}, {@link #lockAll} and the {@code Async} forms
     * @throws TicketingException if there is no ticket
     * @throws InterruptedException if the thread was interrupted; a grant that comes then is given back
     */
    Ticket acquire(String key, AcquireOptions options) throws InterruptedException;

    /** Acquires the lock if it is free. Returns nothing if others hold it. The options' wait is ignored. */
    default Optional<Ticket> tryAcquire(String key, AcquireOptions options) throws InterruptedException {
        try {
            return Optional.of(acquire(key, options.withMaxWait(Duration.ZERO)));
        } catch (TicketingException failure) {
            if (failure.reason() == TicketingException.Reason.TIMEOUT) return Optional.empty();
            throw failure;
        }
    }

    /**
     * Asks for a lock as {@link #acquire(String, AcquireOptions)} does, without waiting. Cancelling the future
     * withdraws the request. The future is completed in a pool of eight threads that all clients share, so move long work
     * to an executor of your own.
     */
    CompletableFuture<Ticket> acquireAsync(String key, AcquireOptions options);

    /**
     * Acquires the lock {@code key}, runs {@code work} in this thread, and releases the lock. The call returns what the work
     * returned, or throws what the work threw, unless the lock was lost. A pending interrupt stays pending.
     *
     * <p>The client renews the lock for as long as the work runs, whatever its lease. To limit the work, use
     * {@link AcquireOptions#withMaxHold}. Only the end of the work releases the lock, so {@link Ticket#release} and
     * {@link Ticket#close} are refused. A cluster that has not finished its upgrade may be unable to renew, and there the lock
     * ends with its first lease.
     *
     * <p>If the lock is lost, the client interrupts this thread. With the default lease of 30 s, that happens 20 s after the
     * last renewal that succeeded, which leaves the work 10 s to stop. The call waits for the work to end, and then throws a
     * {@link LockLostException}, even if the work returned normally. An exception from the work is attached as a suppressed
     * one. The call also throws a {@code LockLostException} if the release shows that the lock had ended already. A release
     * that gets no reply is not an error, because the lease then frees the key. Nor is one whose reply arrives after
     * the end of the lease, because that reply does not show whether the lock was held while the work ran.
     *
     * <p>If the work returns a {@code Future} or a {@code CompletionStage}, or a list, set or array of them, the call waits for
     * all of them under the lock, and returns them with their errors. A loss or an interrupt ends that wait and cancels the
     * futures, as in {@code invokeAll}. A {@code Stream}, a publisher or an Rx value would run without the lock, and is refused
     * with an {@link IllegalArgumentException}. So is a list with a periodic task. Do not return the list of
     * {@code shutdownNow}: a submitted task in it looks like one that is still queued, so the call would wait for ever.
     */
    <T, E extends Exception> T withLock(String key, AcquireOptions options, Work<T, E> work)
            throws E, InterruptedException;

    /** Releases a grant by its token, from anywhere. This is tried for 5 s. */
    ReleaseOutcome release(String key, long token) throws InterruptedException;

    /**
     * Acquires all keys, up to 16, or none. It takes them in order of their bytes under one deadline, so callers that
     * name them in different orders cannot deadlock. It renews the earlier ones while it waits, so more than one key
     * needs protocol level 4. If one of those is lost meanwhile, it fails with a {@link
     * LockLostException}.
     */
    TicketSet lockAll(Collection<String> keys, AcquireOptions options) throws InterruptedException;

    /** Does what {@link #lockAll} does, without waiting. The future is like that of {@link #acquireAsync}. */
    CompletableFuture<TicketSet> lockAllAsync(Collection<String> keys, AcquireOptions options);

    /**
     * Returns the holders of a key in order of token. This is tried for 5 s. The result may be outdated, so never
     * conclude from it that you hold a lock.
     */
    List<Holder> holders(String key) throws InterruptedException;

    /** Follows the holders of a key, until the watch is closed. */
    Watch<List<Holder>> watch(String key);

    /**
     * Waits until this candidate leads the election {@code key}. The wait has no limit, and continues through failovers.
     * Candidates queue like other waiters. {@code label} tells other processes who leads, for example by its address.
     *
     * <p>If a leader dies, the next candidate takes over when the leader's lease ends. Choose a lease that outlasts a failover
     * of the cluster, and your longest pause. With a lease of 10 s, the leadership is lost 6.7 s after the last renewal that
     * succeeded, which leaves a work budget of 3.3 s.
     *
     * <p>A loss does not interrupt the leader, so check {@link Leadership#isLost} before each step. A leadership is one term:
     * after a loss, close it and call {@code elect} again.
     */
    Leadership elect(String key, String label, Duration lease) throws InterruptedException;

    /** Stands for election with {@link Leadership#DEFAULT_LEASE}. */
    default Leadership elect(String key, String label) throws InterruptedException {
        return elect(key, label, Leadership.DEFAULT_LEASE);
    }

    /** Stands for election without waiting. The future is like that of {@link #acquireAsync}. */
    CompletableFuture<Leadership> electAsync(String key, String label, Duration lease);

    /** Returns the leader of an election, if there is one. Like {@link #holders}, it may be outdated. */
    default Optional<Holder> leader(String key) throws InterruptedException {
        return holders(key).stream().findFirst();
    }

    /** Follows the leader of an election, until the watch is closed. */
    Watch<Optional<Holder>> watchLeader(String key);
}
