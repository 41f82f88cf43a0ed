package ticketing;

/** The reason in a {@code b}. The ordinal is its number in the frame. */
enum Cause {
    UNKNOWN("a cause that this client does not know"),
    LIMIT("a limit or the identity's quota is reached"),
    QUARANTINE("the cluster is in quarantine after a recovery"),
    DISK_FULL("the leader's disk is full"),
    FORBIDDEN("the identity lacks the right for this key, or the lease exceeds its maximum hold"),
    REPEATED("the request was repeated"),
    SUPERSEDED("the request was replaced or withdrawn"),
    ENDED("the grant has ended"),
    SILENT("the client showed no sign of life");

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
        busy.busyCause = isPassing() ? BusyCause.valueOf(name()) : null;
        return busy;
    }
}
