package ticketing;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** A lock that this client holds until {@link #remaining} is zero. */
public final class Ticket implements AutoCloseable {
    /** The interval in ns at which the clock is read. Timers stop while the machine sleeps, it doesn't. */
    static final long LEASE_CHECK_INTERVAL = 1_000_000_000L;

    private final Backend backend;

    /** Is replaced by each renewal. The backend's lock guards it, and all below. */
    private volatile Grant grant;

    /** Is completed once, and never after a release. */
    private final CompletableFuture<Loss> loss = new CompletableFuture<>();

    /** Is set once the end of the lease is awaited. */
    private Time.Timer leaseCheck;

    /** Null unless it is renewed automatically. */
    private Renewer renewer;

    /** True once the server reported the identity's maximum hold. */
    private boolean isCapped;

    /** The caller's maximum hold in ns, which counts from {@code heldSince}. */
    private long maxHold = AcquireOptions.FOREVER.toNanos();

    private ClockReading heldSince;

    /** The renewals that have no answer. */
    private final Set<CompletableFuture<?>> renewals = new HashSet<>();

    /** True once it is lost or given up. */
    private boolean isEnded;

    private CompletableFuture<ReleaseOutcome> released;

    Ticket(Grant grant, Backend backend) {
        this.grant = grant;
        this.backend = backend;
        heldSince = grant.since();
        grant.expired().thenRun(this::expire);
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
     * or last renewed the lock, on a clock that continues while the machine sleeps. It never exceeds the maximum
     * hold, and is zero once the lock is lost or a release has started.
     */
    public Duration remaining() {
        synchronized (backend) {
            return Duration.ofNanos(left());
        }
    }

    /**
     * Returns a future that is completed, with the reason, when the lock is lost, so that work can be stopped in time:
     * when the lease expires by the client's own clock, a renewal is refused, or the maximum hold is reached. After a
     * sleep of the machine that is noticed within a second. After a release it is not completed any more.
     */
    public CompletableFuture<Loss> lost() {
        return Answers.apart(expired(), Threads.LEASES);
    }

    /** Returns {@link #lost} without the reason. */
    public CompletableFuture<Void> leaseOver() {
        return lost().thenApply(reason -> null);
    }

    /**
     * Extends the lease to its full duration, under the same token. This is tried, on the next leader if necessary,
     * until the lease ends. Near a maximum hold it succeeds without adding the full lease.
     *
     * @return what {@link #remaining} is then
     * @throws TicketingException with the reason {@code LEASE_OVER} if the lock is lost or was released. After any
     *     other reason the lease is as it was
     */
    public Duration renew() throws InterruptedException {
        return Answers.await(startRenewal());
    }

    /** Renews the lease as {@link #renew} does, without waiting. */
    public CompletableFuture<Duration> renewAsync() {
        return Answers.apart(startRenewal(), Threads.ANSWERS);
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

    /** Returns the loss of the lock. What depends on it runs under the backend's lock, and must not wait. */
    CompletableFuture<Loss> expired() {
        synchronized (backend) {
            if (leaseCheck == null) checkLease();
        }
        return loss;
    }

    /** Returns the exception for the use of a ticket that has ended. */
    TicketingException lossException() {
        String why = loss.isDone() ? loss.join().description : "it was released";
        return new TicketingException(TicketingException.Reason.LEASE_OVER, "the lock " + key() + " is not held", why);
    }

    /** Releases the lock unless the work did. Returns whether it was held until its release. */
    boolean finish() throws InterruptedException {
        // The server's answer decides. Without one the client's own clock does.
        try {
            ReleaseOutcome outcome = release();
            return outcome == ReleaseOutcome.OVER ? !loss.isDone() : outcome == ReleaseOutcome.RELEASED;
        } catch (TicketingException unanswered) {
            return !loss.isDone();
        }
    }

    CompletableFuture<ReleaseOutcome> startRelease() {
        synchronized (backend) {
            if (released == null) {
                // An expiry before this moment is a loss.
                left();
                end();
                released = backend.release(grant.key(), grant.token());
            }
            return released;
        }
    }

    CompletableFuture<Duration> startRenewal() {
        synchronized (backend) {
            long left = left();
            if (left == 0) return CompletableFuture.failedFuture(lossException());
            CompletableFuture<Duration> result = new CompletableFuture<>();
            // The server need not keep the lock beyond the maximum hold.
            long lease = Math.max(1, Math.min(grant.lease(), holdLeft(backend.time().read())));
            int seconds = (int) AcquireOptions.wholeSeconds(Duration.ofNanos(lease));
            CompletableFuture<Backend.Renewal> renewal = backend.renew(grant, seconds, left);
            renewals.add(renewal);
            renewal.whenComplete(
                    (renewed, failure) -> {
                        renewals.remove(renewal);
                        // A ticket that has ended stays so, whatever the answer.
                        if (left() > 0) take(renewed, seconds, failure);
                        if (isEnded) result.completeExceptionally(lossException());
                        else if (failure != null) result.completeExceptionally(failure);
                        else result.complete(remaining());
                    });
            return result;
        }
    }

    private void take(Backend.Renewal renewed, int askedSeconds, Throwable failure) {
        if (failure == null) {
            grant = grant.renewed(renewed);
            isCapped = renewed.lasts() < askedSeconds * 1_000_000_000L;
        } else if (Answers.hasReason(failure, TicketingException.Reason.BUSY)) {
            lose(Loss.REFUSED);
        }
    }

    // All below needs the backend's lock.

    /** Returns the ns that remain. It also records an expiry, so a later confirmation cannot revive the lock. */
    long left() {
        ClockReading now = backend.time().read();
        long left = isEnded ? 0 : Math.max(0, Math.min(grant.remaining(now), holdLeft(now)));
        if (left == 0) expire();
        return left;
    }

    /** Starts automatic renewal, or gives it another maximum hold, which counts from now. */
    void startRenewing(AcquireOptions options) {
        if (isEnded) return;
        maxHold = options.maxHold().toNanos();
        heldSince = backend.time().read();
        if (renewer != null) return;
        renewer = new Renewer(this, backend, grant.lease());
        renewer.start(options.limit() == 1);
    }

    void stopRenewing() {
        if (renewer != null) renewer.stop();
    }

    /** Returns the ns until a third of the lease has passed, or until the end if no renewal would add anything. */
    long renewalDueIn() {
        long left = left();
        ClockReading now = backend.time().read();
        return isAtMaxHold(now) ? left : grant.remaining(now) - grant.lease() * 2 / 3;
    }

    private long holdLeft(ClockReading now) {
        return maxHold - now.since(heldSince);
    }

    /** Returns whether the lease reaches a maximum hold. */
    private boolean isAtMaxHold(ClockReading now) {
        return isCapped || grant.endsIn(now) >= holdLeft(now);
    }

    /** Stops all that keeps or observes the lock, without releasing it. */
    void end() {
        isEnded = true;
        stopRenewing();
        if (leaseCheck != null) leaseCheck.cancel();
        for (CompletableFuture<?> renewal : List.copyOf(renewals)) renewal.cancel(false);
    }

    private void expire() {
        if (isEnded) return;
        // A test can end a lease in memory before the maximum hold.
        boolean isEarly = grant.expired().isDone() && holdLeft(backend.time().read()) > 0;
        lose(!isEarly && isAtMaxHold(backend.time().read()) ? Loss.MAX_HOLD : Loss.EXPIRED);
    }

    private void lose(Loss reason) {
        isEnded = true;
        loss.complete(reason);
        end();
    }

    private void checkLease() {
        long left = left();
        if (left > 0) leaseCheck = backend.time().after(Math.min(left, LEASE_CHECK_INTERVAL), this::checkLease);
    }
}
