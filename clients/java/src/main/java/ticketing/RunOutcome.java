package ticketing;

/** How a recorded run has ended. */
public enum RunOutcome {
    /** The work succeeded. */
    OK,
    /** The work ended with an error. */
    FAILED,
    /** The run has begun, and no runner has reported its end. */
    STARTED,
}
