package ticketing;

import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;

/** What a {@link MemoryTable} knows of jobs besides their records. All methods need its lock. */
final class MemoryJobs {
    /** The seconds by which a call may come before its minute, as on a server. */
    private static final int EARLY_SECONDS_MAX = 15;

    /** The schedules that a server accepts in place of five fields. */
    private static final List<String> MACROS =
            List.of("@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually");

    private static final Pattern FIELD = Pattern.compile("\\P{IsWhite_Space}+");

    private record Attempt(String id, int number) {}

    /** By key, the latest attempt if it has left no record. */
    private final Map<String, Attempt> unrecorded = new HashMap<>();

    private final Map<String, String> lastSuccesses = new HashMap<>();

    /**
     * Names a run as if the schedule fired every minute. That tick is made up, so no call sleeps until it.
     *
     * @throws UnsupportedException a server's refusal of a schedule that is neither five fields nor a macro
     */
    static Attributes nameRun(Attributes asked) {
        String schedule = asked.get("schedule").toLowerCase(Locale.ROOT);
        List<String> fields = FIELD.matcher(schedule).results().map(MatchResult::group).toList();
        if (fields.size() != 5 && !MACROS.contains(String.join(" ", fields))) {
            String expected = "five fields (minute, hour, day, month, weekday), or one of " + String.join(", ", MACROS);
            throw new UnsupportedException("bad_attribute", "schedule: expected " + expected);
        }
        long now = asked.number("now", Long.MAX_VALUE);
        long named = tick(Objects.requireNonNullElse(asked.number("at", Long.MAX_VALUE), now));
        Attributes id = Attributes.NONE.with("id", Instant.ofEpochSecond(named).toString().replace(":00Z", "Z"));
        Attributes ticks = id.with("tick", named).with("next", named + 60);
        return ticks.with("remember", RunNaming.REMEMBER_SECONDS_MIN).with("due", tick(now) + 60);
    }

    private static long tick(long seconds) {
        return (seconds + EARLY_SECONDS_MAX) / 60 * 60;
    }

    /** Counts an attempt, and returns the attributes of the reply. */
    Attributes begin(Step step) {
        Attempt last = unrecorded.remove(step.key());
        int number = 1;
        if (step.kind() == Step.Kind.BEGIN) {
            if (last != null && last.id.equals(step.name())) number += last.number;
            unrecorded.put(step.key(), new Attempt(step.name(), number));
        }
        return Attributes.NONE.with("attempt", number).with("last_success", lastSuccesses.get(step.key()));
    }

    void finish(Step step) {
        unrecorded.remove(step.key());
        if (step.attributes().outcome() == RunOutcome.OK) lastSuccesses.put(step.key(), step.name());
    }
}
