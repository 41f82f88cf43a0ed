package ticketing;

/** The identity may not make this request. Its reason is {@link TicketingException.Reason#BUSY}, but no retry helps. */
public final class ForbiddenException extends TicketingException {
    private static final long serialVersionUID = 1L;

    ForbiddenException() {
        super(Reason.BUSY, "forbidden", Cause.FORBIDDEN.description);
    }
}
