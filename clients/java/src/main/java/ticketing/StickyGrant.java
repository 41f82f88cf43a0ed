package ticketing;

import java.time.Duration;
import java.util.Optional;

/**
 * A lock that belongs to a holder name, not to a process. Nothing renews or releases it automatically.
 *
 * @param token the fencing token, an unsigned number
 * @param remaining what was surely left of the lease when the call returned; empty if it has no end
 */
public record StickyGrant(long token, Optional<Duration> remaining) {}
