package ticketing;

/**
 * The call needs protocol level 2, which the leader does not offer. Nothing was sent. Its reason is {@link
 * TicketingException.Reason#PROTOCOL}.
 */
public final class UnsupportedException extends TicketingException {
    private static final long serialVersionUID = 1L;

    UnsupportedException() {
        super(Reason.PROTOCOL, "the leader does not offer protocol level 2, which this call needs", null);
    }
}
