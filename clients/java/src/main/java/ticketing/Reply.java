package ticketing;

/** A server's frame. Numbers are unsigned. */
sealed interface Reply {
    /** {@code A}, or a {@code g} whose request waited so long. */
    record Granted(long token, long owner, String key, long waitedMs) implements Reply {}

    /** {@code T} if the wait is over, {@code B} if a limit is reached. */
    record NotGranted(boolean isBusy, long owner, String key) implements Reply {}

    /** {@code +}. It belongs to the next frame that is not an attribute. */
    record Attribute(String body) implements Reply {}

    /** {@code H}. */
    record Level(int level) implements Reply {}

    /** An answer at level 4 that is found by its owner. */
    sealed interface Answer extends Reply {
        long owner();

        String key();
    }

    /** {@code b}. */
    record Denied(long owner, Cause cause, String key) implements Answer {}

    /** {@code k}. */
    record Renewed(long owner, long leaseMs, String key) implements Answer {}

    /** {@code d}. */
    record Withdrawn(long owner, boolean wasCurrent, String key) implements Answer {}

    /** {@code S}. {@code leftMs} is -1 for no end. */
    record Stuck(long owner, long token, long leftMs, boolean isDurable, String key) implements Answer {}

    /** {@code U}. {@code label} is null if the run has no record. */
    record Recorded(long owner, boolean isDurable, String key, String label) implements Answer {}

    /** {@code h}. So many {@link Listed} follow. */
    record Holders(long owner, long version, int count, String key) implements Answer {}

    /** {@code e}. */
    record Listed(Holder holder) implements Reply {}

    /** {@code R} if the release ended the grant, {@code N} if it had ended before. */
    record Released(boolean wasCurrent, long token, String key) implements Reply {}

    /** {@code M}. */
    record Moved(String address) implements Reply {}

    /** {@code L}. */
    record Leader(String address) implements Reply {}

    /** {@code E}. */
    record Refused(String reason) implements Reply {}
}
