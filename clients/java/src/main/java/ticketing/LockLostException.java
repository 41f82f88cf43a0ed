package ticketing;

/**
 * A lock was lost before its release. Its reason is {@link TicketingException.Reason#LEASE_OVER} if that stopped the
 * work, and {@link TicketingException.Reason#LOCK_LOST} if the work was done.
 */
public final class LockLostException extends TicketingException {
    private static final long serialVersionUID = 1L;

    LockLostException(Reason reason, String key, String why) {
        super(reason, "the lock " + key + " was lost", why);
    }
}
