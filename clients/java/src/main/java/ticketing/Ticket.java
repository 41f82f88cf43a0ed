package ticketing;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** A lock that this client holds until {@link #remaining} is zero. */
public final class Ticket implements AutoCloseable {
    /** The interval in ns at which the clock is read. Timers stop while the machine sleeps, it doesn't. */
    private static final long LEASE_CHECK_INTERVAL = 1_000_000_000L;

    private final Grant grant;
    private final Backend backend;

    /** Is set once the end of the lease is awaited. */
    private Time.Timer leaseCheck;

    private CompletableFuture<ReleaseOutcome> released;
    private volatile boolean isReleasedInTime;

    Ticket(Grant grant, Backend backend) {
        this.grant = grant;
        this.backend = backend;
    }

    /** Returns the lock's name. */
    public String key() {
        return grant.key();
    }

    /**
     * Returns the fencing token, an unsigned number. Pass it with each write to what the lock protects. The
     * receiver must refuse a token that is less than one it has seen.
     */
    public long token() {
        return grant.token();
    }

    /**
     * Returns the time for which the lock is surely still held. It is counted from before the server granted
     * the lock, on a clock that goes on while the machine sleeps. It is zero once a release has started.
     */
    public Duration remaining() {
        return isReleasedInTime ? Duration.ZERO : Duration.ofNanos(grant.remaining(backend.time().read()));
    }

    /**
     * Returns a future that is completed when the lease is over by the client's own clock, so that work can
     * be stopped in time. After a sleep of the machine that is noticed within a second. After a release it is
     * not completed any more.
     */
    public CompletableFuture<Void> leaseOver() {
        return Answers.apart(expired(), Threads.LEASES);
    }

    /**
     * Releases the lock and waits for the answer. This is tried for 5 s, over new connections if necessary.
     * Further calls return the same outcome.
     *
     * @throws TicketingException if it failed; the lease ends the grant then
     * @throws InterruptedException if the thread was interrupted; the release goes on
     */
    public ReleaseOutcome release() throws InterruptedException {
        return Answers.await(startRelease());
    }

    /** Releases the lock as {@link #release} does, without waiting. */
    public CompletableFuture<ReleaseOutcome> releaseAsync() {
        return Answers.apart(startRelease(), Threads.ANSWERS);
    }

    /** Releases the lock in the background, unless that was done already. The exit of the JVM waits for it. */
    @Override
    public void close() {
        startRelease();
    }

    @Override
    public String toString() {
        return "Ticket[" + key() + ", token " + Long.toUnsignedString(token()) + "]";
    }

    /** Returns the end of the lease. What depends on it runs under the backend's lock, and must not wait. */
    CompletableFuture<Void> expired() {
        synchronized (backend) {
            if (leaseCheck == null && released == null) checkLease();
        }
        return grant.expired();
    }

    /** Releases the lock unless the work did. Returns whether it was held until its release. */
    boolean finish() throws InterruptedException {
        // The server's answer decides. Without one the client's own clock does.
        try {
            ReleaseOutcome outcome = release();
            return outcome == ReleaseOutcome.OVER ? isReleasedInTime : outcome == ReleaseOutcome.RELEASED;
        } catch (TicketingException unanswered) {
            return isReleasedInTime;
        }
    }

    private CompletableFuture<ReleaseOutcome> startRelease() {
        synchronized (backend) {
            if (released == null) {
                isReleasedInTime = !remaining().isZero();
                released = backend.release(grant.key(), grant.token());
                if (leaseCheck != null) leaseCheck.cancel();
            }
            return released;
        }
    }

    private void checkLease() {
        long remaining = grant.remaining(backend.time().read());
        if (remaining == 0) grant.expired().complete(null);
        else leaseCheck = backend.time().after(Math.min(remaining, LEASE_CHECK_INTERVAL), this::checkLease);
    }
}
