package ticketing;

/**
 * The cause that a server gives when it refuses a request ({@link Reply.Denied}). The ordinal is the cause's number in
 * the protocol, so the order must not change. Users see some of these as a {@link BusyCause}.
 */
enum Cause {
    UNKNOWN("a cause that this client does not know"),
    LIMIT("a limit or the identity's quota is reached"),
    QUARANTINE("the cluster is in quarantine after a recovery"),
    DISK_FULL("the leader's disk is full"),
    FORBIDDEN("the identity lacks a right for this key (sticky, for a lease or record above 250 s),"
            + " or the lease exceeds its maximum hold"),
    /** The same or a later attempt of this call, known by its {@link Claim}, already holds or awaits the key. */
    REPEATED("the request was repeated"),
    /** A later attempt of the same call, or its withdrawal, removed this attempt from the queue. */
    SUPERSEDED("the request was replaced or withdrawn"),
    ENDED("the grant has ended"),
    /** The client's pings stopped, so the server dropped its acquire from the queue. */
    SILENT("the client showed no sign of life"),
    /** The name in a request for a sticky lock already holds the key. */
    HELD_BY_NAME("the name holds the key"),
    STICKY_LIMIT("the limit of sticky locks and records of runs is reached (16,384 places and a reserve)");

    final String description;

    Cause(String description) {
        this.description = description;
    }

    /** Decodes a cause. A newer server may send one that this client does not know. */
    static Cause of(byte number) {
        return number > 0 && number < values().length ? values()[number] : UNKNOWN;
    }

    /** Returns whether the cause is temporary, so that a retry after a pause may succeed. */
    boolean isPassing() {
        return this == LIMIT || this == QUARANTINE || this == DISK_FULL;
    }

    /** Returns the error for the caller. Its reason is {@code BUSY}, whatever the cause. */
    TicketingException exception() {
        if (this == FORBIDDEN) return new ForbiddenException();
        TicketingException busy = new TicketingException(TicketingException.Reason.BUSY, description);
        busy.refusal = this;
        return busy;
    }
}
