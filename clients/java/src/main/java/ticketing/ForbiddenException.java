package ticketing;

/**
 * The identity may not make this request, or a name already holds the key in a less strict mode. Its reason is {@link
 * TicketingException.Reason#BUSY}, but no retry helps.
 */
public final class ForbiddenException extends TicketingException {
    private static final long serialVersionUID = 1L;

    ForbiddenException() {
        this(Cause.FORBIDDEN.description);
    }

    ForbiddenException(String why) {
        super(Reason.BUSY, "forbidden", why);
    }
}
