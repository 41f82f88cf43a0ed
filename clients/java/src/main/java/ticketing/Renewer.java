package ticketing;

import java.util.List;

/**
 * Renews one ticket when that is due. It runs on the backend's timers and takes no thread, so users' callbacks
 * cannot delay it. All methods need the backend's lock.
 *
 * <p>For an exclusive lock it also watches the key, to learn of a forced release before the next renewal would. A
 * watch may be outdated, so a missing token only triggers a renewal, whose answer decides. If each of many holders
 * watched, each change would send all of them to all of them.
 */
final class Renewer {
    /** The ns before a renewal that failed without a refusal is tried again. */
    private static final long RETRY_PAUSE = 100_000_000L;

    /** The ns before the watch starts. Most tickets are released earlier, and a server cannot cancel a watch. */
    private static final long WATCH_DELAY = 1_000_000_000L;

    private final Lease lease;
    private final Backend backend;
    private final boolean hasDefaultMargin;
    private final long watchAt;
    private Time.Timer renewalTimer;
    private Time.Timer watchTimer;
    private KeyWatch watch;
    private boolean isStarted;
    private boolean isStopped;

    /** The start of the first renewal since the last one that succeeded, or null. */
    private ClockReading triedAt;

    Renewer(Lease lease, Backend backend, AcquireOptions options) {
        this.lease = lease;
        this.backend = backend;
        hasDefaultMargin = !options.hasChosenBudget();
        watchAt = backend.time.now() + WATCH_DELAY;
    }

    /** Sets its timers, unless it has done so. */
    void start() {
        if (isStarted || isStopped) return;
        isStarted = true;
        if (lease.isExclusive) {
            watchTimer = backend.time.after(Math.max(0, watchAt - backend.time.now()), this::startWatch);
        }
        renewIfDue();
    }

    void stop() {
        isStopped = true;
        if (watchTimer != null) watchTimer.cancel();
        if (renewalTimer != null) renewalTimer.cancel();
        if (watch != null) watch.stop();
    }

    /**
     * Returns the ns for which the lost signal waits for the first try to renew.
     *
     * <p>Handles: a process that was paused past the default margin, on a healthy cluster. That margin is for renewals that go
     * unanswered, so one is tried first. The try gets at most half of the time that is left, and the work keeps the rest to
     * stop. Without a pause this time is over one interval before the signal, and does not delay it.
     */
    long signalDelay(ClockReading now) {
        if (isStopped || !hasDefaultMargin) return 0;
        ClockReading start = triedAt == null ? now : triedAt;
        return Math.min(lease.grant.renewalInterval(), lease.grant.remaining(start) / 2) - now.since(start);
    }

    /** Returns whether it has tried to renew, and is still waiting for a success. */
    boolean isUnanswered() {
        return !isStopped && triedAt != null;
    }

    private void renewIfDue() {
        long dueIn = lease.renewalDueIn();
        if (isStopped) return;
        if (dueIn > 0) {
            checkAfter(Math.min(dueIn, Lease.LEASE_CHECK_INTERVAL));
        } else {
            if (triedAt == null) triedAt = backend.time.read();
            lease.renewOnce()
                    .whenComplete(
                            (remaining, failure) -> {
                                if (Answers.hasReason(failure, TicketingException.Reason.CLOSED)) stop();
                                if (failure == null) triedAt = null;
                                checkAfter(failure == null ? 0 : RETRY_PAUSE);
                            });
        }
    }

    private void checkAfter(long delay) {
        if (!isStopped) renewalTimer = backend.time.after(delay, this::renewIfDue);
    }

    private void startWatch() {
        watch = new KeyWatch(backend, lease.grant.key(), null, this::holdersChanged, this::watchEnded);
        watch.start();
    }

    private void holdersChanged(List<Holder> holders) {
        if (holders.stream().noneMatch(holder -> holder.token() == lease.grant.token())) lease.renewOnce();
    }

    private void watchEnded(Throwable failure) {
        // There may be room later. After a refusal the ticket does without.
        if (Answers.hasReason(failure, TicketingException.Reason.TOO_MANY_CALLS)) {
            watchTimer = backend.time.after(lease.grant.lease(), this::startWatch);
        }
    }
}
