package ticketing;

/** The reason in a {@code b}. The ordinal is its number in the frame. */
enum Cause {
    UNKNOWN("a cause that this client does not know"),
    LIMIT("a limit or the identity's quota is reached"),
    QUARANTINE("the cluster is in quarantine after a recovery"),
    DISK_FULL("the leader's disk is full"),
    FORBIDDEN("the identity lacks a right for this key (sticky, for a lease or record above 250 s),"
            + " or the lease exceeds its maximum hold"),
    REPEATED("the request was repeated"),
    SUPERSEDED("the request was replaced or withdrawn"),
    ENDED("the grant has ended"),
    SILENT("the client showed no sign of life"),
    HELD_BY_NAME("the name holds the key"),
    STICKY_LIMIT("the limit of sticky locks and records of runs is reached (16,384 places and a reserve)");

    final String description;

    Cause(String description) {
        this.description = description;
    }

    static Cause of(byte number) {
        return number > 0 && number < values().length ? values()[number] : UNKNOWN;
    }

    /** Returns whether a retry after a pause may succeed. */
    boolean isPassing() {
        return this == LIMIT || this == QUARANTINE || this == DISK_FULL;
    }

    TicketingException exception() {
        if (this == FORBIDDEN) return new ForbiddenException();
        TicketingException busy = new TicketingException(TicketingException.Reason.BUSY, description);
        busy.refusal = this;
        return busy;
    }
}
