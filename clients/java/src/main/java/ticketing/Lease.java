package ticketing;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * The state behind a {@link Ticket}, from the grant until its release or loss. It counts the lease on the client's
 * clock, sends renewals and the release, and gives the <i>lost signal</i>, which tells the work to stop. A loss is
 * final, because the work may already have acted on it.
 *
 * <p>A renewed lock counts as lost one <i>margin</i> before its lease ends, so that the work has time to stop. The
 * margin is the caller's <i>work budget</i>, the time that its work needs to finish a step or to stop, or else a third
 * of the lease. It is at most half the lease, and half the caller's maximum hold. With the default lease of 30 s, the
 * signal comes after 20 s unless a renewal succeeds, and a renewal is due after a third of that, 6.7 s. A lock without
 * automatic renewal has no margin.
 *
 * <p>A <i>maximum hold</i>, set by the caller or by the server for the client's identity, limits the lock however often
 * it is renewed.
 *
 * <p>{@link #left} decides when the signal is due, and {@link Renewer} decides when to renew. The backend's lock
 * guards the fields that are not volatile. Times are in ns.
 */
final class Lease {
    /** The maximum time between two readings of the clock. Timers stop while the machine sleeps, but leases do not. */
    static final long LEASE_CHECK_INTERVAL = 1_000_000_000L;

    private final Backend backend;

    /** The grant, with the start of its current lease. Each renewal replaces it. */
    volatile Grant grant;

    /**
     * The lost signal. It is completed once, and never after a release. Its callbacks run under the lock, and must not
     * block.
     */
    final CompletableFuture<Loss> loss = new CompletableFuture<>();

    /** The lost signal as the program sees it. */
    final Signal lost = new Signal(loss, this::check);

    /**
     * Reports the loss to a set of keys that this lease belongs to. Unlike a callback on {@link #loss}, it can be
     * replaced, so the lease does not keep a former listener reachable.
     */
    Consumer<Loss> lossListener = reason -> {};

    /** When the lost signal is due, as last computed by {@link #left}. */
    private long lostAt;

    /**
     * When the margin begins. This is normally {@code lostAt}. It is earlier only while the signal waits for a <i>late
     * renewal</i>, one that could not start on time, as after a pause of the process.
     */
    private volatile long marginAt;

    /** The explanation for logs and errors. Its first value is for a loss that only the release's reply reveals. */
    private volatile String whyLost = "the server no longer had it";

    private Time.Timer pollTimer;

    /** Null unless the lease is renewed automatically. */
    private Renewer renewer;

    /** True once the program has asked for a renewal while it held the lock, whatever the reply. */
    private boolean isRenewedByHand;

    /** True if the last renewal was shorter than requested, which means that the identity's maximum hold is reached. */
    private boolean isCapped;

    /** The caller's maximum hold, which counts from {@code heldSince}. */
    private long maxHold = AcquireOptions.FOREVER.toNanos();

    private ClockReading heldSince;

    /** The time after {@code heldSince} at which the work has had one full work budget. See {@link #left}. */
    private long firstBudgetEnd;

    /** The renewals in flight. */
    private final Set<CompletableFuture<?>> renewals = new HashSet<>();

    /** True once the lock is lost, or the client has stopped keeping it. */
    private volatile boolean isEnded;

    /** True unless the lock is shared, or is one of several permits. */
    boolean isExclusive;

    private boolean hasWarnedOfWaiter;

    /** The outcome of the release, or null until one has started. */
    volatile CompletableFuture<ReleaseOutcome> released;

    /** True if a release gives the lost signal first, because work would otherwise continue beside the next holder. */
    volatile boolean signalsRelease;

    /** True once the work of {@code withLock} or {@code once} has started under this lease. */
    volatile boolean isBlock;

    /** Starts to count the lease. This needs the backend's lock. */
    Lease(Grant grant, Backend backend) {
        this.grant = grant;
        this.backend = backend;
        heldSince = grant.since();
        backend.holdings.add(this);
        // The in-memory backend ends a lease in this way.
        grant.expired().thenRun(this::expire);
        pollClock();
    }

    Duration remaining() {
        synchronized (backend) {
            return Duration.ofNanos(left());
        }
    }

    /**
     * Returns whether the lock is lost, for the client's own use. Unlike {@link #check}, it lets the signal wait for a
     * late renewal.
     */
    boolean isLost() {
        // remaining() gives the signal if that is due. It is also zero after a release, so the signal decides.
        return remaining().isZero() && loss.isDone();
    }

    /**
     * Returns whether the lock is lost, to a program that is about to act on the result. Inside the margin it always
     * is, even if a late renewal is in flight, because the program's next step could outlast the lease.
     */
    boolean check() {
        // Programs check before every step, so the usual case takes no lock.
        if (backend.time.now() >= marginAt) {
            synchronized (backend) {
                // left() recomputes marginAt, which a renewal may have moved.
                if (left() > 0 && backend.time.now() >= marginAt) expire();
            }
        }
        return loss.isDone();
    }

    /** Returns whether the lost signal came for another reason than a release. */
    boolean isLostBeforeRelease() {
        return loss.isDone() && loss.join() != Loss.RELEASED;
    }

    /** Runs when the ticket is garbage collected. */
    void warnIfHeld() {
        if (!isEnded) Threads.warn("the ticket of " + grant.key() + " was garbage collected without a release");
    }

    LockLostException lossException(TicketingException.Reason reason) {
        return new LockLostException(reason, grant.key(), whyLost);
    }

    /** Returns the error for a renewal after the lock was lost or released. */
    private TicketingException notHeldException() {
        if (isLostBeforeRelease()) return lossException(TicketingException.Reason.LEASE_OVER);
        String message = "the lock " + grant.key() + " is not held";
        return new TicketingException(TicketingException.Reason.LEASE_OVER, message, "it was released");
    }

    /**
     * Starts the release, or returns the one that has already started. After a loss the outcome is {@code NOT_CURRENT},
     * whatever the server replies.
     */
    CompletableFuture<ReleaseOutcome> startRelease() {
        synchronized (backend) {
            if (released != null) return released;
            // An expiry before this moment is a loss, and no reply may hide it.
            boolean isLost = left() == 0;
            // left() may have just signalled a loss to an unfinished lockAll, which then released this key too.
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
     * Returns the outcome of a release that began while the lock was held, and logs a loss. A reply of "not current"
     * counts as a loss if it arrives before the lease ends, and otherwise becomes {@code OVER}.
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

    /** Starts a renewal that the program has asked for, and notes that for {@link #explainExpiry}. */
    CompletableFuture<Duration> renewByHand() {
        synchronized (backend) {
            // A first renewal that comes after the expiry does not count.
            if (left() > 0) isRenewedByHand = true;
            return renewOnce();
        }
    }

    /**
     * Sends one renewal, which is retried for as long as the lock is held. The result is the time that then remains.
     */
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
                        // A lock that was lost or released stays so, whatever the reply.
                        if (left() > 0) applyRenewal(renewed, seconds, failure);
                        if (isEnded) result.completeExceptionally(notHeldException());
                        else if (failure != null) result.completeExceptionally(failure);
                        else result.complete(remaining());
                    });
            return result;
        }
    }

    /** Extends the lease after a success, and loses the lock after a refusal. Any other failure changes nothing. */
    private void applyRenewal(Backend.Renewal renewed, int askedSeconds, Throwable failure) {
        // A failure with the reason BUSY means that the server refused the renewal.
        if (failure == null) {
            grant = grant.renewed(renewed);
            isCapped = renewed.lasts() < askedSeconds * 1_000_000_000L;
        } else if (Answers.hasReason(failure, TicketingException.Reason.BUSY)) {
            lose(Loss.REFUSED);
        }
    }

    // All below needs the backend's lock.

    /**
     * Returns the time until the lease or the maximum hold ends, including the margin, or 0 if the lock is lost or
     * released. It also updates {@code lostAt} and {@code marginAt}, and gives the lost signal if that is due. So a
     * renewal's reply that arrives later cannot revive the lock.
     */
    long left() {
        if (isEnded) return 0;
        ClockReading now = backend.time.read();
        long left = Math.min(grant.remaining(now), maxHoldLeft(now));
        long lostIn = left - grant.margin();
        boolean isAtMaxHold = isAtMaxHold(now);
        // The grant promised one full work budget. So the margin must not cut into that budget in withLock or once
        // (isBlock), or at a maximum hold. Take a budget of 6 s and a maximum hold of 8 s. The margin is capped at half
        // the hold, 4 s, which would put the signal at 4 s. This moves it to 6 s.
        if (isBlock || isAtMaxHold) lostIn = Math.max(lostIn, firstBudgetEnd - now.since(heldSince));
        marginAt = now.awake() + Math.min(left, lostIn);
        // After a pause of the process, let the signal wait for one renewal. At a maximum hold that would add nothing.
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
        // The next poll of the clock starts the renewer, so a ticket that is released within a second needs no timer
        // for renewal. Poll now only if a renewal or the signal is due before then.
        if (Math.min(renewalDueIn(), lostAt - backend.time.now()) <= LEASE_CHECK_INTERVAL) pollClock();
    }

    /** Counts the first work budget from now, when the work starts. It lasts at least as long as the margin. */
    void startFirstBudget(AcquireOptions options) {
        firstBudgetEnd = backend.time.read().since(heldSince) + Math.max(options.workBudget().toNanos(), grant.margin());
    }

    void stopAutoRenewal() {
        if (renewer != null) renewer.stop();
    }

    /** Returns the time until a renewal is due. At a maximum hold none is, and it returns the time that is left. */
    long renewalDueIn() {
        long left = left();
        ClockReading now = backend.time.read();
        // A renewal is due one interval after the start of the current lease. So this is the interval, less the part of
        // the lease that is used up.
        return isAtMaxHold(now) ? left : grant.remaining(now) - grant.lease() + grant.renewalInterval();
    }

    private long maxHoldLeft(ClockReading now) {
        return maxHold - now.since(heldSince);
    }

    /** Returns whether the current lease already reaches a maximum hold, so that a renewal would add nothing. */
    private boolean isAtMaxHold(ClockReading now) {
        return isCapped || grant.endsIn(now) >= maxHoldLeft(now);
    }

    /** Stops this lease's timers, renewals and watch. It sends no release, and gives no lost signal. */
    void endLocally() {
        isEnded = true;
        backend.holdings.remove(this);
        stopAutoRenewal();
        if (pollTimer != null) pollTimer.cancel();
        for (CompletableFuture<?> renewal : List.copyOf(renewals)) renewal.cancel(false);
    }

    /** Loses the lock because its time has run out, and reports whether the lease or a maximum hold was the limit. */
    private void expire() {
        if (isEnded) return;
        // The reason is MAX_HOLD if the lease reaches a maximum hold. The exception is a lease that the in-memory
        // backend has ended while the hold had time left, as MemoryClient.expire does.
        boolean isEarly = grant.expired().isDone() && maxHoldLeft(backend.time.read()) > 0;
        lose(!isEarly && isAtMaxHold(backend.time.read()) ? Loss.MAX_HOLD : Loss.EXPIRED);
    }

    /** Logs the loss, gives the lost signal, and ends the lease. */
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
        // withLock always asks for renewal, so it lacks a renewer only if the leader is below protocol level 4.
        if (renewer == null && isBlock) return "the leader cannot renew a lease: finish upgrading the servers";
        // A program may renew by hand so that a stall frees the key. So do not advise automatic renewal, which would
        // defeat that.
        if (renewer == null && isRenewedByHand) return null;
        if (renewer == null) return "use AcquireOptions.withRenew() for work that can outlast its lease";
        // The obstacle is a fault in reaching the cluster, such as refused credentials. Report it only if a renewal was
        // tried and has not succeeded. After a pause of the process, or after the client was closed, a node that
        // happens to be down is not the cause.
        TicketingException obstacle = renewer.isUnanswered() ? backend.obstacle() : null;
        return obstacle == null ? null : obstacle.getMessage();
    }

    /** Logs, at most once, that a call of the same client is waiting for this lease. See {@link Holdings}. */
    void warnOfWaiter(String warning) {
        if (!isEnded && !hasWarnedOfWaiter) Threads.warn(warning);
        hasWarnedOfWaiter = true;
    }

    private void warnOfLoss() {
        String token = Long.toUnsignedString(grant.token());
        Threads.warn("the lock " + grant.key() + " was lost under token " + token + ": " + whyLost);
    }

    /** Gives the lost signal if it is due. Otherwise it schedules the next poll, and starts the renewer. */
    private void pollClock() {
        if (pollTimer != null) pollTimer.cancel();
        if (left() == 0) return;
        long delay = Math.min(lostAt - backend.time.now(), LEASE_CHECK_INTERVAL);
        pollTimer = backend.time.after(delay, this::pollClock);
        if (renewer != null) renewer.start();
    }
}
