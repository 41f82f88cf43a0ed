package ticketing;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * The source of a client's locks: real servers ({@link Dispatcher}), or a table in memory ({@link MemoryTable}).
 * Tickets, renewal, sticky locks and runs are built on this class, so they work alike with both.
 *
 * <p>The backend's monitor is "the backend's lock". It guards the state of all calls and tickets of one client. Timers
 * run under it and the futures below are completed under it, so their callbacks must not block. Times are in ns, unless
 * a name has another unit.
 */
abstract class Backend {
    /** The time for which a release is retried, including reconnects. */
    static final long RELEASE_TIMEOUT = 5_000_000_000L;

    /** The minimum time for which the record of a finished run is resent. After {@link #close} it is the maximum. */
    static final long FINISH_TIMEOUT = 600_000_000_000L;

    /**
     * A confirmed renewal: the grant lasts at least {@code lasts} ns from {@code sentAt}, when the request was sent.
     */
    record Renewal(ClockReading sentAt, long lasts) {}

    /** The holders of a key, in order of token. {@code version} changes when they do, and is never 0. */
    record Listing(long version, List<Holder> holders) {}

    final Time time;
    final Holdings holdings = new Holdings();

    /** {@code time} creates the clock and timers. It receives the lock under which timers run, which is this object. */
    Backend(Function<Object, Time> time) {
        this.time = time.apply(this);
    }

    /** Starts an acquire. The grant or the error arrives in the call's {@code answer}. */
    abstract Call.Acquire acquire(Call.AcquireRequest request);

    /** Withdraws an acquire whose caller has gone. If it was already granted, the grant is given back. */
    abstract void abandon(Call.Acquire call);

    /** Releases a grant by its token, and retries for up to {@code timeout}. */
    abstract CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout);

    CompletableFuture<ReleaseOutcome> release(String key, long token) {
        return release(key, token, RELEASE_TIMEOUT);
    }

    /** Releases a ticket's grant. {@code isLost} is true if its lease may have ended. */
    CompletableFuture<ReleaseOutcome> release(Grant grant, boolean isLost) {
        return release(grant.key(), grant.token());
    }

    /**
     * Releases the sticky grant of the name {@code holder}, if it has this token. Token 0 matches any grant of the
     * name. In that case, cancelling the future under the lock stops the release, unless the grant has already been
     * found.
     */
    abstract CompletableFuture<ReleaseOutcome> releaseName(String key, String holder, long token);

    /**
     * Sends a step of a sticky lock or a run. It is retried for up to {@code timeout}, or until the future is cancelled
     * under the lock. It is refused with {@link Cause#ENDED} if its grant is not current.
     */
    abstract CompletableFuture<Step.Result> step(Step step, long timeout);

    /**
     * Counts the running jobs of {@code once}: {@code change} is 1 when a job has got its key, and -1 when it has
     * ended. A running job can renew and finish even after {@link #close}.
     */
    abstract void countJobs(int change);

    /**
     * Returns a problem that may explain why renewals got no reply, such as refused credentials, or null if none is
     * known. It goes into the message of a lost lock.
     */
    TicketingException obstacle() {
        return null;
    }

    /**
     * Returns an error that explains why no leader is serving this client, or null if one is. A call of {@code once}
     * polls this while it waits, to warn of a long outage.
     */
    TicketingException outage() {
        return null;
    }

    /**
     * Renews a grant. It is retried for up to {@code timeout}, or until the future is cancelled under the lock. If the
     * server refuses, the future fails with the reason {@code BUSY}.
     */
    abstract CompletableFuture<Renewal> renew(Grant grant, int leaseSeconds, long timeout);

    /**
     * Polls the holders of a key. The result arrives once their version differs from {@code version}, so at once for 0.
     * It may also arrive unchanged, after a long wait. Cancelling the future under the lock ends the poll.
     *
     * <p>{@code kind} says who polls: a single lookup, a user's watch, or a ticket's watch. A ticket's watch fails with
     * {@code TOO_MANY_CALLS} if many other polls are in flight.
     */
    abstract CompletableFuture<Listing> holders(String key, long version, Call.Query.Kind kind);

    /**
     * Ends the acquires and finishes the releases. The future completes when that is done. All resources are freed as
     * soon as no job is running.
     */
    abstract CompletableFuture<Void> close();
}
