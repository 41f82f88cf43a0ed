package ticketing;

/**
 * {@link Client#once} did the work, but no server confirmed its record. Its reason is {@link
 * TicketingException.Reason#INDETERMINATE}.
 */
public final class NotRecordedException extends TicketingException {
    private static final long serialVersionUID = 1L;

    NotRecordedException(String why) {
        super(Reason.INDETERMINATE, "the work was done but not recorded, and may run again", why);
    }
}
