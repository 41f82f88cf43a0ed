package ticketing;

import java.util.concurrent.CompletableFuture;

/**
 * The source of a client's locks: real servers, or a table in memory. Its monitor is the lock that its timers
 * and its tickets hold. It completes futures under that lock.
 */
interface Backend {
    /** The time in ns for which a release is tried, reconnects included. */
    long RELEASE_TIMEOUT = 5_000_000_000L;

    Time time();

    /** Asks for a lock. */
    Call.Acquire acquire(Call.AcquireRequest request);

    /** Withdraws an acquire whose caller is gone. If it has a grant already, that is released. */
    void abandon(Call.Acquire call);

    /** Releases a grant. This is tried for {@code timeout} ns. */
    CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout);

    default CompletableFuture<ReleaseOutcome> release(String key, long token) {
        return release(key, token, RELEASE_TIMEOUT);
    }

    /** Ends the acquires, finishes the releases, and frees all resources. Returns the end of that. */
    CompletableFuture<Void> close();
}
