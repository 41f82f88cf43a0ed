package ticketing;

/**
 * The reason why there is no connection to an address: it could not be made, or it ended. {@code
 * detail} is what a server or the system said, for people, or null.
 */
record DisconnectReason(Kind kind, String detail) {
    static final DisconnectReason OVERDUE = new DisconnectReason(Kind.LOST, "no answer in time");

    enum Kind {
        /** The connection was lost or can't be made. What was sent may have been done. */
        LOST,
        /** As LOST: it was found dead, or was idle beside one that was. */
        REPLACED,
        /** The server refused the whole session: it granted nothing that is unanswered, and never will. */
        REFUSED,
        /** As REFUSED, by a node that did not lead during this connection. So it released nothing. */
        NOT_LEADING,
        /** The server refused the auth token, and so all that was sent behind it. */
        AUTH,
        /** The other end broke the protocol, or does not speak it. */
        PROTOCOL,
        /** The certificate is not trusted, or the other end does not use TLS. */
        TLS,
        /** The client was closed. */
        CLOSED,
    }

    DisconnectReason(Kind kind) {
        this(kind, null);
    }

    /** Returns the exception of a call of which nothing was sent, for this reason. */
    TicketingException unsentException() {
        if (kind == Kind.TLS) {
            return new TicketingException(TicketingException.Reason.PROTOCOL, "the TLS handshake failed", detail);
        }
        return new TicketingException(
                switch (kind) {
                    case AUTH -> TicketingException.Reason.AUTH;
                    case PROTOCOL -> TicketingException.Reason.PROTOCOL;
                    default -> TicketingException.Reason.NOT_CONNECTED;
                },
                detail);
    }

    /** Returns whether another token or other authorities may fix it. */
    boolean isCredentialFault() {
        return kind == Kind.AUTH || kind == Kind.TLS;
    }

    /** Returns whether the node was reached, and refused to serve. */
    boolean isRefusal() {
        return event() == AcquireState.Event.SESSION_REFUSED;
    }

    /** Returns what this means for the acquires that have no answer. */
    AcquireState.Event event() {
        return switch (kind) {
            case REFUSED, NOT_LEADING -> AcquireState.Event.SESSION_REFUSED;
            case AUTH -> AcquireState.Event.AUTH_REFUSED;
            case LOST, REPLACED, PROTOCOL, TLS, CLOSED -> AcquireState.Event.SESSION_LOST;
        };
    }
}
