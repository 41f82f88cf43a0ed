package ticketing;

/**
 * The call needs protocol level 4, or a feature that the leader does not offer, as a single server offers no sticky locks and
 * runs. The request had no effect. Its reason is {@link TicketingException.Reason#PROTOCOL}.
 */
public final class UnsupportedException extends TicketingException {
    private static final long serialVersionUID = 1L;

    /** True if the server knows the feature, but refuses the value, as with an invalid schedule. */
    private final boolean isBadValue;

    UnsupportedException() {
        super(Reason.PROTOCOL, "the leader does not offer protocol level 4, which this call needs", null);
        isBadValue = false;
    }

    UnsupportedException(String cause, String message) {
        super(Reason.PROTOCOL, "the server refused the request (" + cause + ")", message);
        isBadValue = cause.equals("bad_attribute");
    }

    /**
     * Returns an {@link IllegalArgumentException} if the server refused the caller's own argument, and otherwise this.
     */
    RuntimeException forCaller() {
        return isBadValue ? new IllegalArgumentException(getMessage()) : this;
    }
}
