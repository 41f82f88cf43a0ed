package ticketing;

import java.lang.System.Logger.Level;

/** What a {@link RunCall} logs, so that a job is not missed or repeated unnoticed. */
final class RunLog {
    /** The time without a leader after which a waiting call logs a warning. */
    private static final int LEADERLESS_SECONDS_MAX = 30;

    private final Backend backend;
    private final WarnedRuns warnedRuns;
    private final String key;
    private String id;
    private volatile String run;

    /** The backend's lock guards it. */
    private Time.Timer leaderCheck;

    RunLog(Backend backend, WarnedRuns warnedRuns, String key) {
        this.backend = backend;
        this.warnedRuns = warnedRuns;
        this.key = key;
        run = "a run of " + key;
    }

    void named(String id) {
        this.id = id;
        run = "the run " + key + "@" + id;
    }

    void waitStarted() {
        synchronized (backend) {
            scheduleLeaderCheck(0);
        }
    }

    void waitEnded() {
        synchronized (backend) {
            leaderCheck.cancel();
        }
    }

    private void scheduleLeaderCheck(int leaderlessSeconds) {
        leaderCheck = backend.time.after(1_000_000_000L, () -> {
            TicketingException outage = backend.outage();
            int seconds = outage == null ? 0 : leaderlessSeconds + 1;
            if (seconds < LEADERLESS_SECONDS_MAX) scheduleLeaderCheck(seconds);
            else Threads.warn(run + " is still waiting for a leader after " + seconds + " s: " + outage.getMessage());
        });
    }

    /** {@code warning} is the server's, or null. */
    void warned(String warning) {
        if (warning == null || !warnedRuns.add(key + "@" + id)) return;
        log(Level.WARNING, run + " is probably not what was meant: " + warning);
    }

    void skipped(String label, RunOutcome outcome) {
        Level level = outcome == RunOutcome.OK ? Level.DEBUG : Level.WARNING;
        log(level, "skipped " + run + ", which is recorded as \"" + label + "\"" + howToRepeat());
    }

    void unfinished(OnceOptions.Policy policy) {
        if (policy == OnceOptions.Policy.AT_MOST_ONCE) {
            log(Level.WARNING, run + " ended without recording its outcome, and stays recorded as started" + howToRepeat());
        } else {
            log(Level.WARNING, run + " ended without a record, and may be repeated");
        }
    }

    void recordIsOverdue() {
        log(Level.WARNING, run + " has ended, and its record is still waiting for a leader");
    }

    private String howToRepeat() {
        return "; to run it again: ticketing once --forget --id " + shellWord(id) + " " + shellWord(key);
    }

    private static String shellWord(String text) {
        return text.matches("[\\w./:@+-]+") ? text : "'" + text.replace("'", "'\\''") + "'";
    }

    /** Logs in the caller's thread, because the program may exit as soon as the call returns. */
    private static void log(Level level, String message) {
        // A pending interrupt would close the channel of a handler that writes to one.
        boolean wasInterrupted = Thread.interrupted();
        try {
            Connections.LOG.log(level, message);
        } finally {
            if (wasInterrupted) Thread.currentThread().interrupt();
        }
    }
}
