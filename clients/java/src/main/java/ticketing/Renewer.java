package ticketing;

import java.util.List;

/**
 * Renews one {@link Lease} automatically, whenever a renewal is due. It runs on the backend's timers and has no thread
 * of its own, so users' callbacks cannot delay it. All methods need the backend's lock.
 *
 * <p>If renewals fail, the lease gives the <i>lost signal</i>, which tells the work to stop. That comes one
 * <i>margin</i> before the lease ends. The caller sets the margin by giving a work budget, and the default is a third
 * of the lease.
 *
 * <p>For an exclusive lock the renewer also watches the key, to notice a release by force before the next renewal
 * would. The watch is only a hint, because a deposed leader may have answered it. So a missing token triggers a
 * renewal, whose reply decides. Shared locks are not watched, because each change would send the whole list of holders
 * to every holder.
 */
final class Renewer {
    /** The ns before a renewal is retried, if it failed without being refused. */
    private static final long RETRY_PAUSE = 100_000_000L;

    /** The ns before the watch starts. Most tickets are released earlier, and a server cannot cancel a watch. */
    private static final long WATCH_DELAY = 1_000_000_000L;

    private final Lease lease;
    private final Backend backend;
    /** True if the caller gave no work budget, so the client chose how early the lost signal comes. */
    private final boolean hasDefaultMargin;
    private final long watchAt;
    private Time.Timer renewalTimer;
    private Time.Timer watchTimer;
    private KeyWatch watch;
    private boolean isStarted;
    private boolean isStopped;

    /** When the first renewal since the last success started, or null if none has. */
    private ClockReading triedAt;

    Renewer(Lease lease, Backend backend, AcquireOptions options) {
        this.lease = lease;
        this.backend = backend;
        hasDefaultMargin = !options.hasChosenBudget();
        watchAt = backend.time.now() + WATCH_DELAY;
    }

    /** Starts the timers for the renewal and the watch. Further calls do nothing. */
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
     * Returns the ns from {@code now} for which the lost signal must wait, so that one renewal can be tried. The result
     * is zero or negative if the signal need not wait.
     *
     * <p>Handles: a process that was paused past the time of its lost signal, on a healthy cluster. The default margin
     * is meant for renewals that get no reply, and none has been tried yet. Suppose that the process resumes 24 s into
     * a lease of 30 s, whose signal was due at 20 s. The renewal gets half of the 6 s that are left, and the work keeps
     * the other half to stop. A renewal never gets more than one renewal interval, which is 6.7 s for that lease.
     *
     * <p>Without a pause this delays nothing: the renewal starts at 6.7 s, so its interval is up at 13.3 s, well before
     * the signal at 20 s.
     */
    long signalDelay(ClockReading now) {
        // A caller that gave a work budget needs all of it to stop.
        if (isStopped || !hasDefaultMargin) return 0;
        ClockReading start = triedAt == null ? now : triedAt;
        return Math.min(lease.grant.renewalInterval(), lease.grant.remaining(start) / 2) - now.since(start);
    }

    /** Returns whether a renewal has been tried, and none has succeeded since. It is false after {@link #stop}. */
    boolean isUnanswered() {
        return !isStopped && triedAt != null;
    }

    /** Sends a renewal if one is due, and schedules the next check. */
    private void renewIfDue() {
        long dueIn = lease.renewalDueIn();
        // Computing the due time may have found the lock lost, which stops this renewer.
        if (isStopped) return;
        if (dueIn > 0) {
            // Check at least once a second, because timers stop while the machine sleeps.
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
        // The null makes this a ticket's watch, which ends at its first failed poll.
        watch = new KeyWatch(backend, lease.grant.key(), null, this::holdersChanged, this::watchEnded);
        watch.start();
    }

    /** Renews at once if this lease's token is missing from the holders. A refusal then confirms the loss. */
    private void holdersChanged(List<Holder> holders) {
        if (holders.stream().noneMatch(holder -> holder.token() == lease.grant.token())) lease.renewOnce();
    }

    private void watchEnded(Throwable failure) {
        // The client has too many watches now, but there may be room later. After any other failure the lease does
        // without a watch, and relies on its renewals.
        if (Answers.hasReason(failure, TicketingException.Reason.TOO_MANY_CALLS)) {
            watchTimer = backend.time.after(lease.grant.lease(), this::startWatch);
        }
    }
}
