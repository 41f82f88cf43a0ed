package ticketing;

import java.time.Instant;
import java.util.Optional;
import java.util.OptionalInt;

/** The run that the work of {@link Client#once} is doing. */
public final class Run {
    private final RunNaming.Name name;
    /** The attributes of the server's reply when the run began. */
    private final Attributes begun;

    Run(RunNaming.Name name, Attributes begun) {
        this.name = name;
        this.begun = begun;
    }

    /** Returns the given id, the number of the period, or the schedule's tick, such as {@code 2027-03-28T23:30Z}. */
    public String id() {
        return name.id();
    }

    /** Returns the number of this attempt, from 1. */
    public OptionalInt attempt() {
        return begun.integer("attempt");
    }

    /** Returns the id of the job's last successful run, if the cluster knows one. */
    public Optional<String> lastSuccess() {
        return Optional.ofNullable(begun.get("last_success"));
    }

    /**
     * Returns when the job's next run is due: the next tick, or the end of the next period. "Next" counts from the time of the
     * call, and not from {@link OnceOptions#withAt}. So if Monday's daily run is made up on Wednesday, the result is Thursday's
     * tick. A run with an id has no due time.
     */
    public Optional<Instant> due() {
        return Optional.ofNullable(name.due()).map(Instant::ofEpochSecond);
    }

    @Override
    public String toString() {
        return "Run[" + id() + "]";
    }
}
