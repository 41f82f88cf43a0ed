package ticketing;

import java.time.Duration;

/**
 * A request about a sticky grant or a run's record that is safe to repeat. {@code name} is the holder's name, or the
 * run's id. {@code seconds} is the lease of the sticky grant or record; 0 is the grant's own. {@code grant} is null if
 * the step goes by name. {@code limit} is 0 unless the step begins an acquire, which the name's grant must satisfy.
 */
record Step(Kind kind, String key, String name, String label, long seconds, Grant grant, int limit) {
    /** The seconds of a lease without an end. */
    static final long ENDLESS = 0xFFFF_FFFFL;

    static final Duration LEASE_MAX = Duration.ofDays(366);

    /** An ordinal above 0 is the step's number in a {@code u}. */
    enum Kind {
        STICK,
        BEGIN,
        BEGIN_AT_MOST_ONCE,
        FINISH,
    }

    /** {@code held} answers a {@code STICK}. {@code record} is the label of a run's record, or null without one. */
    record Result(StickyGrant held, String record) {}

    Step(Kind kind, String key, String name, String label, long seconds, Grant grant) {
        this(kind, key, name, label, seconds, grant, 0);
    }

    /** Returns a sticky lease in seconds, rounded up. */
    static long seconds(String what, Duration lease) {
        if (lease.isNegative() || lease.isZero() || lease.compareTo(LEASE_MAX) > 0) {
            throw new IllegalArgumentException(what + " must be 1 second to 366 days, not " + lease);
        }
        return AcquireOptions.wholeSeconds(lease);
    }
}
