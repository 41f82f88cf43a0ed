package ticketing;

/**
 * The call needs a protocol level that the leader does not offer. Nothing was sent. Its reason is {@link
 * TicketingException.Reason#PROTOCOL}.
 */
public final class UnsupportedException extends TicketingException {
    private static final long serialVersionUID = 1L;

    UnsupportedException(int level) {
        super(Reason.PROTOCOL, "the leader does not offer protocol level " + level + ", which this call needs", null);
    }
}
