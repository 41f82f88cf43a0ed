package ticketing;

import java.time.Duration;

/**
 * A request about a sticky grant or a run's record that is safe to repeat. {@code name} is the holder's name, or the
 * run's id. {@code seconds} is the lease of the sticky grant or record; 0 is the grant's own. {@code grant} is null if
 * the step goes by name. {@code limit} is 0 unless the step begins an acquire, which the name's grant must satisfy.
 */
record Step(Kind kind, String key, String name, String label, long seconds, Grant grant, int limit, Attributes attributes) {
    /** The seconds of a lease without an end. */
    static final long ENDLESS = 0xFFFF_FFFFL;

    static final Duration LEASE_MAX = Duration.ofDays(366);

    enum Kind {
        STICK(0, Call.Query.Kind.STICK),
        /** Asks which run a schedule names. It needs no grant, and changes nothing. */
        NAME_RUN(1, Call.Query.Kind.NAME_RUN),
        BEGIN(1, Call.Query.Kind.BEGIN),
        BEGIN_AT_MOST_ONCE(2, Call.Query.Kind.BEGIN),
        FINISH(3, Call.Query.Kind.FINISH),
        /** Reports a failure and releases the grant, but writes no record. */
        RETRY(3, Call.Query.Kind.RETRY);

        /** The step's number in a {@code u}. */
        final int number;

        final Call.Query.Kind query;

        Kind(int number, Call.Query.Kind query) {
            this.number = number;
            this.query = query;
        }
    }

    /** {@code held} answers a {@code STICK}. {@code record} is the label of a run's record, or null without one. */
    record Result(StickyGrant held, String record, Attributes attributes) {}

    /** Returns the step that makes a short grant what this acquire by name asks for. */
    Step converting(Grant shortGrant) {
        return new Step(kind, key, name, label, seconds, shortGrant, 0, attributes);
    }

    /** Returns a sticky lease in seconds, rounded up. */
    static long seconds(String what, Duration lease) {
        if (lease.isNegative() || lease.isZero() || lease.compareTo(LEASE_MAX) > 0) {
            throw new IllegalArgumentException(what + " must be 1 second to 366 days, not " + lease);
        }
        return AcquireOptions.wholeSeconds(lease);
    }
}
