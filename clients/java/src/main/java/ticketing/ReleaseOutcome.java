package ticketing;

/** The result of a release. */
public enum ReleaseOutcome {
    /** The release ended the grant: the lock was held until then. */
    RELEASED,
    /** The grant had ended before: its lease was over, or its token had been released. */
    NOT_CURRENT,
    /**
     * The grant has ended, but it is unknown whether the lock was held until now. This is not a loss.
     *
     * <p>It happens if an earlier try of this release got no reply, because that try may have ended the grant. It also
     * happens if a ticket's release began before any loss, and the server's "not current" arrived only after the end of
     * the lease, as the client counts it.
     */
    OVER,
}
