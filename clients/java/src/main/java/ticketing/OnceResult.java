package ticketing;

/**
 * The result of {@link Client#once}.
 *
 * @param ran true if this call did the work, false if it skipped a run that has a record
 * @param value what the work returned, or null if it was skipped
 * @param label the label of the run's record, which says who ran it and how it ended
 * @param outcome how the recorded run has ended, whether this call did it or skipped it
 */
public record OnceResult<T>(boolean ran, T value, String label, RunOutcome outcome) {}
