package ticketing;

/** How a recorded run has ended. */
public enum RunOutcome {
    /** The work succeeded. */
    OK,
    /** The work ended with an error. */
    FAILED,
    /** The run has begun, and no runner has reported its end. */
    STARTED;

    /** Every runner ends a record's label with the outcome. The command line writes the exit code. */
    static RunOutcome ofLabel(String label) {
        String words = " " + label;
        if (words.endsWith(" ok") || words.endsWith(" exit 0")) return OK;
        return words.endsWith(" started") ? STARTED : FAILED;
    }
}
