package ticketing;

/** The reason why a lock was lost. */
public enum Loss {
    /** The lease ran out before a renewal was confirmed. */
    EXPIRED("its lease was not renewed in time"),
    /** The server refused a renewal, as after a forced release. */
    REFUSED("the server refused to renew it"),
    /** The maximum hold of the options, or that of the identity, was reached. */
    MAX_HOLD("its maximum hold was reached"),
    /** The leader resigned, or a call was interrupted while it waited for the futures of its work. */
    RELEASED("it was released");

    final String description;

    Loss(String description) {
        this.description = description;
    }
}
