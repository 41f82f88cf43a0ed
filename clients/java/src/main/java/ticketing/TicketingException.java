package ticketing;

import java.util.Optional;

/** A call did not do what was asked. Its subclasses single out special cases of a reason. */
public sealed class TicketingException extends RuntimeException
        permits ForbiddenException, LockLostException, NotRecordedException, UnsupportedException {
    private static final long serialVersionUID = 1L;

    /** The reasons, told apart by what a caller does about them. */
    public enum Reason {
        /**
         * The wait is over and the lock was not acquired, because others held it. A server that leads
         * said so, or had the request in its queue. {@link Client#once} also fails with it after waiting for longer
         * than a run is remembered.
         */
        TIMEOUT(true, "the wait is over"),
        /** The server is at a limit, or the request is {@linkplain ForbiddenException forbidden}. Nothing is held. */
        BUSY(true, "the server is busy"),
        /**
         * The request may have reached a server, and its outcome is unknown. An acquire may have been
         * granted; the lease ends the grant then. A release may have been done.
         */
        INDETERMINATE(false, "the outcome is unknown"),
        /** Less than the work budget was left of the lease when the grant came. It is given back. */
        INSUFFICIENT_LEASE(false, "too little was left of the lease"),
        /** The lock was lost while it was needed. Work under it was interrupted. The message names the {@link Loss}. */
        LEASE_OVER(false, "the lock was lost before the work was done"),
        /** The work was done, but another client may have held the lock before its end. */
        LOCK_LOST(false, "the lock was lost before the work was done"),
        /** No server could be reached in time. Nothing was sent. */
        NOT_CONNECTED(true, "no server could be reached"),
        /**
         * Servers were connected, but none that leads took the request in time. The lock was not
         * acquired. Others may hold it or not.
         */
        NO_LEADER(true, "no server that leads took the request"),
        /** No server accepts the auth token. */
        AUTH(true, "the auth token was refused"),
        /**
         * The other end does not speak the protocol, or {@linkplain UnsupportedException not the level that is
         * needed}, or its certificate is not accepted.
         */
        PROTOCOL(true, "the server does not speak the protocol"),
        /** This client has too many calls under way. Nothing was sent. */
        TOO_MANY_CALLS(true, "too many calls at once"),
        /** The client is closed. Nothing was sent. */
        CLOSED(true, "the client is closed");

        private final boolean isDefinitive;
        private final String message;

        Reason(boolean isDefinitive, String message) {
            this.isDefinitive = isDefinitive;
            this.message = message;
        }
    }

    /** The reason. */
    private final Reason reason;

    /** Null unless a server gave one. */
    Cause refusal;

    TicketingException(Reason reason) {
        this(reason, null);
    }

    /** {@code detail} is what a server or the system said about it, for people, or null. */
    TicketingException(Reason reason, String detail) {
        this(reason, reason.message, detail);
    }

    /** {@code message} replaces that of the reason. */
    TicketingException(Reason reason, String message, String detail) {
        super(detail == null ? message : message + ": " + detail);
        this.reason = reason;
    }

    /** Returns the timeout of a wait for {@code key}. {@code note} ends the message. */
    static TicketingException timeout(String key, String note) {
        return new TicketingException(Reason.TIMEOUT, "timed out waiting for " + key + note, null);
    }

    /** Returns the reason. */
    public Reason reason() {
        return reason;
    }

    /** Returns why the server was busy, if it reported that. */
    public Optional<BusyCause> busyCause() {
        return Optional.ofNullable(refusal)
                .filter(cause -> cause.isPassing() || cause == Cause.STICKY_LIMIT)
                .map(cause -> BusyCause.valueOf(cause.name()));
    }

    /**
     * Returns whether the call surely changed nothing that lasts, and never will. After any other
     * exception the lock may stay held until its lease ends, by a grant that no caller got.
     */
    public boolean isDefinitive() {
        return reason.isDefinitive;
    }
}
