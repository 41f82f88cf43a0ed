package ticketing;

import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;

/**
 * The in-memory client's stand-in for what a cluster knows about jobs: which run a schedule names, how many attempts a
 * run has had, and each job's last success. A <i>run</i> is one occurrence of a job, and a <i>tick</i> is a time at
 * which a schedule fires. The records of runs are sticky locks, so {@link MemoryTable} keeps those. Results are the
 * attributes that a server would reply with. All methods need the table's lock.
 */
final class MemoryJobs {
    /** A call up to this many seconds before a full minute already belongs to that minute, as on a server. */
    private static final int EARLY_SECONDS_MAX = 15;

    /** The schedules that a server accepts in place of five fields. */
    private static final List<String> MACROS =
            List.of("@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually");

    private static final Pattern FIELD = Pattern.compile("\\P{IsWhite_Space}+");

    /** The id of a run, and how many times it has begun. */
    private record Attempt(String id, int number) {}

    /** Each job's latest run, by the job's key, if it has begun and has left no record. */
    private final Map<String, Attempt> unrecorded = new HashMap<>();

    /** The id of each job's last successful run, by the job's key. */
    private final Map<String, String> lastSuccesses = new HashMap<>();

    /**
     * Replies to a request for the run that a schedule names, as if the schedule fired every minute. That tick is made
     * up, so the reply never makes a call sleep until it.
     *
     * @throws UnsupportedException as from a server, if the schedule is neither five fields nor a macro
     */
    static Attributes nameRun(Attributes asked) {
        String schedule = asked.get("schedule").toLowerCase(Locale.ROOT);
        List<String> fields = FIELD.matcher(schedule).results().map(MatchResult::group).toList();
        if (fields.size() != 5 && !MACROS.contains(String.join(" ", fields))) {
            String expected = "five fields (minute, hour, day, month, weekday), or one of " + String.join(", ", MACROS);
            throw new UnsupportedException("bad_attribute", "schedule: expected " + expected);
        }
        long now = asked.number("now", Long.MAX_VALUE);
        // A queued task gives the time that it was scheduled for in "at". That selects the run, while the due time
        // still follows from "now".
        long named = tick(Objects.requireNonNullElse(asked.number("at", Long.MAX_VALUE), now));
        Attributes id = Attributes.NONE.with("id", Instant.ofEpochSecond(named).toString().replace(":00Z", "Z"));
        Attributes ticks = id.with("tick", named).with("next", named + 60);
        return ticks.with("remember", RunNaming.REMEMBER_SECONDS_MIN).with("due", tick(now) + 60);
    }

    /** Returns the full minute that a time belongs to. Both are in seconds since 1970. */
    private static long tick(long seconds) {
        return (seconds + EARLY_SECONDS_MAX) / 60 * 60;
    }

    /** Notes that a run begins, and returns its attempt number and the job's last success. */
    Attributes begin(Step step) {
        Attempt last = unrecorded.remove(step.key());
        int number = 1;
        // An at-most-once run is recorded as it begins, so it never has a second attempt.
        if (step.kind() == Step.Kind.BEGIN) {
            if (last != null && last.id.equals(step.name())) number += last.number;
            unrecorded.put(step.key(), new Attempt(step.name(), number));
        }
        return Attributes.NONE.with("attempt", number).with("last_success", lastSuccesses.get(step.key()));
    }

    /** Notes that a run has been recorded. */
    void finish(Step step) {
        unrecorded.remove(step.key());
        if (step.attributes().outcome() == RunOutcome.OK) lastSuccesses.put(step.key(), step.name());
    }
}
