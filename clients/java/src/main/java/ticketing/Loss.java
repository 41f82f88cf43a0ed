package ticketing;

/** The reason why a lock was lost. */
public enum Loss {
    /** The lease ran out before a renewal was confirmed. */
    EXPIRED("its lease expired"),
    /** The server refused a renewal, as after a forced release. */
    REFUSED("the server refused to renew it"),
    /** The maximum hold of the options, or that of the identity, was reached. */
    MAX_HOLD("its maximum hold was reached"),
    /** The program gave it up: it resigned, or released the ticket of {@link Locker#withLock} in another thread. */
    RELEASED("it was released");

    final String description;

    Loss(String description) {
        this.description = description;
    }
}
