package ticketing;

import java.lang.System.Logger.Level;

/**
 * Writes the log messages of one call of {@link Client#once}, so that a job is not missed or repeated unnoticed.
 * {@link RunCall} calls each method when its event happens.
 */
final class RunLog {
    /** The seconds without a leader after which a waiting call logs a warning. */
    private static final int LEADERLESS_SECONDS_MAX = 30;

    private final Backend backend;
    private final WarnedRuns warnedRuns;
    private final String key;
    /** The run's id, or null until the run is named. */
    private String id;
    /** How messages refer to the run. The timer's thread reads it too. */
    private volatile String run;

    /** The timer for the next check for a leader. The backend's lock guards it. */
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

    /** Starts to check for a leader, while the call names its run and waits for the job's key. */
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

    /** Checks once a second, and warns once if 30 checks in a row have found no leader. */
    private void scheduleLeaderCheck(int leaderlessSeconds) {
        leaderCheck = backend.time.after(1_000_000_000L, () -> {
            // This is null while a leader serves the client, and otherwise explains why none does.
            TicketingException outage = backend.outage();
            int seconds = outage == null ? 0 : leaderlessSeconds + 1;
            if (seconds < LEADERLESS_SECONDS_MAX) scheduleLeaderCheck(seconds);
            else Threads.warn(run + " is still waiting for a leader after " + seconds + " s: " + outage.getMessage());
        });
    }

    /** Logs the server's warning about this run, if there is one and this client has not logged it already. */
    void warned(String warning) {
        if (warning == null || !warnedRuns.add(key + "@" + id)) return;
        log(Level.WARNING, run + " is probably not what was meant: " + warning);
    }

    /** Logs that the run was skipped because it has a record. That is a warning unless the recorded run succeeded. */
    void skipped(String label, RunOutcome outcome) {
        Level level = outcome == RunOutcome.OK ? Level.DEBUG : Level.WARNING;
        log(level, "skipped " + run + ", which is recorded as \"" + label + "\"" + howToRepeat());
    }

    /** Warns that the run began, but its outcome was not recorded. */
    void unfinished(OnceOptions.Policy policy) {
        if (policy == OnceOptions.Policy.AT_MOST_ONCE) {
            log(Level.WARNING, run + " ended without recording its outcome, and stays recorded as started" + howToRepeat());
        } else {
            log(Level.WARNING, run + " ended without a record, and may be repeated");
        }
    }

    /** Warns that the work has ended, and no leader has confirmed its record yet. */
    void recordIsOverdue() {
        log(Level.WARNING, run + " has ended, and its record is still waiting for a leader");
    }

    private String howToRepeat() {
        return "; to run it again: ticketing once --forget --id " + shellWord(id) + " " + shellWord(key);
    }

    /** Quotes text if necessary, so that the suggested command can be pasted into a shell. */
    private static String shellWord(String text) {
        return text.matches("[\\w./:@+-]+") ? text : "'" + text.replace("'", "'\\''") + "'";
    }

    /** Logs in the caller's thread, because the program may exit as soon as the call returns. */
    private static void log(Level level, String message) {
        // Clear the interrupt flag meanwhile. If a log handler writes to an NIO channel, the flag would close that.
        boolean wasInterrupted = Thread.interrupted();
        try {
            Connections.LOG.log(level, message);
        } finally {
            if (wasInterrupted) Thread.currentThread().interrupt();
        }
    }
}
