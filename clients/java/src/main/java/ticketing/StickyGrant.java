package ticketing;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalInt;

/**
 * A lock that belongs to a holder name, not to a process. Nothing renews or releases it automatically.
 *
 * @param token the fencing token, an unsigned number
 * @param remaining what was surely left of the lease when the call returned; empty if it has no end
 * @param slot as in {@link Ticket#slot}. A renewal and a repeated acquire keep it
 */
public record StickyGrant(long token, Optional<Duration> remaining, OptionalInt slot) {}
