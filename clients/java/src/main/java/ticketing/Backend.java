package ticketing;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * The source of a client's locks: real servers, or a table in memory. Its monitor is the lock that its timers
 * and its tickets hold. It completes futures under that lock.
 */
abstract class Backend {
    /** The time in ns for which a release is tried, reconnects included. */
    static final long RELEASE_TIMEOUT = 5_000_000_000L;

    /** The ns for which the record of a finished run is sent: at least, and after {@link #close} at most. */
    static final long FINISH_TIMEOUT = 600_000_000_000L;

    /** The server's promise that a grant lasts at least so many ns after {@code sentAt}. */
    record Renewal(ClockReading sentAt, long lasts) {}

    /** The holders of a key in order of token. No state has version 0. */
    record Listing(long version, List<Holder> holders) {}

    final Time time;
    final Holdings holdings = new Holdings();

    /** {@code time} is made with this backend's lock, which is the backend itself. */
    Backend(Function<Object, Time> time) {
        this.time = time.apply(this);
    }

    /** Asks for a lock. */
    abstract Call.Acquire acquire(Call.AcquireRequest request);

    /** Withdraws an acquire whose caller is gone. If it has a grant already, that is ended. */
    abstract void abandon(Call.Acquire call);

    /** Releases a grant. This is tried for {@code timeout} ns. */
    abstract CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout);

    CompletableFuture<ReleaseOutcome> release(String key, long token) {
        return release(key, token, RELEASE_TIMEOUT);
    }

    /** Releases a ticket's grant. {@code isLost} is true if its lease may have ended. */
    CompletableFuture<ReleaseOutcome> release(Grant grant, boolean isLost) {
        return release(grant.key(), grant.token());
    }

    /**
     * Releases the sticky grant of a name. Token 0 matches the grant that the name has now, and then cancelling the future
     * under the lock ends the call, unless that grant has been found.
     */
    abstract CompletableFuture<ReleaseOutcome> releaseName(String key, String holder, long token);

    /**
     * Does a step. This is tried for {@code timeout} ns, or until the future is cancelled under the lock. It is refused
     * with {@link Cause#ENDED} if its grant is not current.
     */
    abstract CompletableFuture<Step.Result> step(Step step, long timeout);

    /**
     * Notes that a job has got its key (1) or has ended (-1). In between it can renew and finish, even after {@link #close}.
     */
    abstract void countJobs(int change);

    /** Returns a fault in the settings that may explain a loss, or null. */
    TicketingException obstacle() {
        return null;
    }

    /** Returns the reason why no leader takes the pending acquires, or null if one does. */
    TicketingException outage() {
        return null;
    }

    /**
     * Renews a grant. This is tried for {@code timeout} ns, or until the future is cancelled under the lock. It fails
     * with the reason {@code BUSY} if the server refuses.
     */
    abstract CompletableFuture<Renewal> renew(Grant grant, int leaseSeconds, long timeout);

    /**
     * Returns the holders of a key once their version is another one, or unchanged after a while. Cancelling the
     * future under the lock ends it. A watch for a ticket fails with {@code TOO_MANY_CALLS} if many others are in
     * progress.
     */
    abstract CompletableFuture<Listing> holders(String key, long version, Call.Query.Kind kind);

    /** Ends the acquires and finishes the releases, and returns the end of that. It frees all resources once no job runs. */
    abstract CompletableFuture<Void> close();
}
