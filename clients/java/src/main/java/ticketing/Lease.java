package ticketing;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** A grant from its delivery until its release or loss: the deadline, renewal and the lost signal. */
final class Lease {
    /** The interval in ns at which the clock is read. Timers stop while the machine sleeps, it doesn't. */
    static final long LEASE_CHECK_INTERVAL = 1_000_000_000L;

    private final Backend backend;

    /** Is replaced by each renewal. The backend's lock guards it, and all below. */
    volatile Grant grant;

    /** Is completed once, and never after a release. What depends on it runs under the lock, and must not wait. */
    final CompletableFuture<Loss> loss = new CompletableFuture<>();

    final Signal lost = new Signal(loss, this::check);

    /** Is told of the loss too. It can be replaced, so that the lease does not keep a former owner reachable. */
    Consumer<Loss> lossListener = reason -> {};

    /** The time of the lost signal, as of the last reading of the clocks. */
    private long lostAt;

    /** The start of the margin, likewise. It is before {@code lostAt} only while the signal waits for a renewal. */
    private volatile long marginAt;

    private volatile String whyLost = "the server no longer had it";

    private Time.Timer pollTimer;

    /** Null unless it is renewed automatically. */
    private Renewer renewer;

    /** True once the program has asked for a renewal while it held the lock, whatever the reply. */
    private boolean isRenewedByHand;

    /** True once the server reported the identity's maximum hold. */
    private boolean isCapped;

    /** The caller's maximum hold in ns, which counts from {@code heldSince}. */
    private long maxHold = AcquireOptions.FOREVER.toNanos();

    private ClockReading heldSince;

    /** The ns after {@code heldSince} at which the first work budget has passed. */
    private long firstBudgetEnd;

    /** The renewals that have no answer. */
    private final Set<CompletableFuture<?>> renewals = new HashSet<>();

    /** True once it is lost or given up. */
    private volatile boolean isEnded;

    boolean isExclusive;

    private boolean hasWarnedOfWaiter;

    volatile CompletableFuture<ReleaseOutcome> released;

    /** True if a release gives the lost signal first, because work would otherwise continue beside the next holder. */
    volatile boolean signalsRelease;

    /** True once the work of {@code withLock} or {@code once} has started under it. */
    volatile boolean isBlock;

    /** This needs the backend's lock. */
    Lease(Grant grant, Backend backend) {
        this.grant = grant;
        this.backend = backend;
        heldSince = grant.since();
        backend.holdings.add(this);
        grant.expired().thenRun(this::expire);
        pollClock();
    }

    Duration remaining() {
        synchronized (backend) {
            return Duration.ofNanos(left());
        }
    }

    /** Returns whether the lost signal is due. This is for the client's own use, and lets a renewal's try continue. */
    boolean isLost() {
        return remaining().isZero() && loss.isDone();
    }

    /** Returns whether it is lost, to a program that is about to act on the answer. Inside the margin it always is. */
    boolean check() {
        if (backend.time.now() >= marginAt) {
            synchronized (backend) {
                // A renewal may have moved the margin since the last reading.
                if (left() > 0 && backend.time.now() >= marginAt) expire();
            }
        }
        return loss.isDone();
    }

    /** Returns whether the lost signal came for another reason than a release. */
    boolean isLostBeforeRelease() {
        return loss.isDone() && loss.join() != Loss.RELEASED;
    }

    void warnIfHeld() {
        if (!isEnded) Threads.warn("the ticket of " + grant.key() + " was garbage collected without a release");
    }

    LockLostException lossException(TicketingException.Reason reason) {
        return new LockLostException(reason, grant.key(), whyLost);
    }

    private TicketingException notHeldException() {
        if (isLostBeforeRelease()) return lossException(TicketingException.Reason.LEASE_OVER);
        String message = "the lock " + grant.key() + " is not held";
        return new TicketingException(TicketingException.Reason.LEASE_OVER, message, "it was released");
    }

    CompletableFuture<ReleaseOutcome> startRelease() {
        synchronized (backend) {
            if (released != null) return released;
            // An expiry before this moment is a loss, which no answer may hide.
            boolean isLost = left() == 0;
            // The loss may have released it, as one of several keys.
            if (released != null) return released;
            endLocally();
            if (!isLost && signalsRelease) loss.complete(Loss.RELEASED);
            CompletableFuture<ReleaseOutcome> answer = backend.release(grant, isLost);
            if (isLost) released = answer.handle((outcome, failure) -> ReleaseOutcome.NOT_CURRENT);
            else released = answer.thenApply(this::judgeRelease);
            return released;
        }
    }

    /**
     * Returns the outcome of a release that began while the lock was held, and logs a loss.
     *
     * <p>Handles: work that ends in time, during an outage that delays its release until the lease has expired. The
     * reply is then "not current" whether or not the lock was held while the work ran, and a caller that took it for a
     * loss would repeat finished work. The lost signal and the caller's maximum hold do not end a grant on the server,
     * so only the end of the lease counts.
     */
    private ReleaseOutcome judgeRelease(ReleaseOutcome reply) {
        if (reply != ReleaseOutcome.NOT_CURRENT) return reply;
        if (grant.endsIn(backend.time.read()) <= 0) return ReleaseOutcome.OVER;
        warnOfLoss();
        return reply;
    }

    /** Starts a renewal that the program has asked for. */
    CompletableFuture<Duration> renewByHand() {
        synchronized (backend) {
            // A first renewal that comes after the expiry does not count.
            if (left() > 0) isRenewedByHand = true;
            return renewOnce();
        }
    }

    CompletableFuture<Duration> renewOnce() {
        synchronized (backend) {
            long left = left();
            if (left == 0) return CompletableFuture.failedFuture(notHeldException());
            CompletableFuture<Duration> result = new CompletableFuture<>();
            // The server need not keep the lock beyond the maximum hold.
            long lease = Math.max(1, Math.min(grant.lease(), maxHoldLeft(backend.time.read())));
            int seconds = (int) AcquireOptions.wholeSeconds(Duration.ofNanos(lease));
            CompletableFuture<Backend.Renewal> renewal = backend.renew(grant, seconds, left);
            renewals.add(renewal);
            renewal.whenComplete(
                    (renewed, failure) -> {
                        renewals.remove(renewal);
                        // A ticket that has ended stays so, whatever the answer.
                        if (left() > 0) applyRenewal(renewed, seconds, failure);
                        if (isEnded) result.completeExceptionally(notHeldException());
                        else if (failure != null) result.completeExceptionally(failure);
                        else result.complete(remaining());
                    });
            return result;
        }
    }

    private void applyRenewal(Backend.Renewal renewed, int askedSeconds, Throwable failure) {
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
        if (isEnded) return 0;
        ClockReading now = backend.time.read();
        long left = Math.min(grant.remaining(now), maxHoldLeft(now));
        long lostIn = left - grant.margin();
        boolean isAtMaxHold = isAtMaxHold(now);
        // The grant promised time for one work budget, so the margin must not cut into that in a block, or at a maximum hold.
        if (isBlock || isAtMaxHold) lostIn = Math.max(lostIn, firstBudgetEnd - now.since(heldSince));
        marginAt = now.awake() + Math.min(left, lostIn);
        if (renewer != null && !isAtMaxHold) lostIn = Math.max(lostIn, renewer.signalDelay(now));
        lostIn = Math.min(left, lostIn);
        lostAt = now.awake() + lostIn;
        if (lostIn > 0) return left;
        expire();
        return 0;
    }

    /** Starts automatic renewal. The maximum hold counts from now. */
    void startAutoRenewal(AcquireOptions options) {
        if (isEnded) return;
        maxHold = options.maxHold().toNanos();
        heldSince = backend.time.read();
        startFirstBudget(options);
        renewer = new Renewer(this, backend, options);
        // The next check starts it, so a ticket that is released before then needs no timer for renewal.
        if (Math.min(renewalDueIn(), lostAt - backend.time.now()) <= LEASE_CHECK_INTERVAL) pollClock();
    }

    /** Counts the first work budget from now. */
    void startFirstBudget(AcquireOptions options) {
        firstBudgetEnd = backend.time.read().since(heldSince) + Math.max(options.workBudget().toNanos(), grant.margin());
    }

    void stopAutoRenewal() {
        if (renewer != null) renewer.stop();
    }

    /** Returns the ns until a renewal is due, or until the end if no renewal would add anything. */
    long renewalDueIn() {
        long left = left();
        ClockReading now = backend.time.read();
        return isAtMaxHold(now) ? left : grant.remaining(now) - grant.lease() + grant.renewalInterval();
    }

    private long maxHoldLeft(ClockReading now) {
        return maxHold - now.since(heldSince);
    }

    /** Returns whether the lease reaches a maximum hold. */
    private boolean isAtMaxHold(ClockReading now) {
        return isCapped || grant.endsIn(now) >= maxHoldLeft(now);
    }

    /** Stops all that keeps or observes the lock, without releasing it. */
    void endLocally() {
        isEnded = true;
        backend.holdings.remove(this);
        stopAutoRenewal();
        if (pollTimer != null) pollTimer.cancel();
        for (CompletableFuture<?> renewal : List.copyOf(renewals)) renewal.cancel(false);
    }

    private void expire() {
        if (isEnded) return;
        // A test can end a lease in memory before the maximum hold.
        boolean isEarly = grant.expired().isDone() && maxHoldLeft(backend.time.read()) > 0;
        lose(!isEarly && isAtMaxHold(backend.time.read()) ? Loss.MAX_HOLD : Loss.EXPIRED);
    }

    private void lose(Loss reason) {
        isEnded = true;
        String detail = reason == Loss.EXPIRED ? explainExpiry() : null;
        whyLost = reason.description + (detail == null ? "" : ": " + detail);
        warnOfLoss();
        loss.complete(reason);
        lossListener.accept(reason);
        endLocally();
    }

    /** Returns the cause of an expiry or its remedy, or null if neither is known. */
    private String explainExpiry() {
        if (renewer == null && isBlock) return "the leader cannot renew a lease: finish upgrading the servers";
        // A program may renew by hand so that a stall frees the key. Automatic renewal would defeat that.
        if (renewer == null && isRenewedByHand) return null;
        if (renewer == null) return "use AcquireOptions.withRenew() for work that can outlast its lease";
        // After a pause or a close, a node that happens to be down is not the cause.
        TicketingException obstacle = renewer.isUnanswered() ? backend.obstacle() : null;
        return obstacle == null ? null : obstacle.getMessage();
    }

    void warnOfWaiter(String warning) {
        if (!isEnded && !hasWarnedOfWaiter) Threads.warn(warning);
        hasWarnedOfWaiter = true;
    }

    private void warnOfLoss() {
        String token = Long.toUnsignedString(grant.token());
        Threads.warn("the lock " + grant.key() + " was lost under token " + token + ": " + whyLost);
    }

    private void pollClock() {
        if (pollTimer != null) pollTimer.cancel();
        if (left() == 0) return;
        long delay = Math.min(lostAt - backend.time.now(), LEASE_CHECK_INTERVAL);
        pollTimer = backend.time.after(delay, this::pollClock);
        if (renewer != null) renewer.start();
    }
}
