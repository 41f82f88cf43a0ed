package ticketing;

import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/** What a {@link MemoryTable} knows of jobs besides their records. All methods need its lock. */
final class MemoryJobs {
    /** The seconds by which a call may come before its minute, as on a server. */
    private static final int EARLY_SECONDS_MAX = 15;

    private record Attempt(String id, int number) {}

    /** By key, the latest attempt if it has left no record. */
    private final Map<String, Attempt> unrecorded = new HashMap<>();

    private final Map<String, String> lastSuccesses = new HashMap<>();

    /** Names a run as if the schedule fired every minute. */
    static Attributes name(Attributes asked) {
        long now = asked.number("now", Long.MAX_VALUE);
        Instant named = Instant.ofEpochSecond(tick(Objects.requireNonNullElse(asked.number("at", Long.MAX_VALUE), now)));
        Attributes id = Attributes.NONE.with("id", named.toString().replace(":00Z", "Z"));
        return id.with("remember", RunNaming.REMEMBER_SECONDS_MIN).with("due", tick(now) + 60);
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
        if (RunOutcome.ofLabel(step.label()) == RunOutcome.OK) lastSuccesses.put(step.key(), step.name());
    }
}
