package ticketing;

import java.util.OptionalInt;

/**
 * A sticky lock with its slot.
 *
 * @param grant its token and its remaining time
 * @param slot as in {@link Ticket#slot}. A renewal and a repeated acquire keep it
 */
public record StickyPermit(StickyGrant grant, OptionalInt slot) {}
