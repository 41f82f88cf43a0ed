package ticketing;

import java.time.Duration;

/**
 * One request about a sticky lock or a run of {@link Client#once}. Every step is safe to repeat, so the backend resends
 * it after a failover. {@link Sticky} and {@link RunCall} show the order in which steps are sent.
 *
 * <p>A sticky lock starts as a <i>short grant</i>, an ordinary one of 10 s, which a step then converts. A run's
 * <i>record</i> is what the cluster keeps so that later callers skip that run.
 *
 * @param name the holder's name for a sticky lock, or the id of a run
 * @param seconds the lease of the sticky lock, or the lifetime of the run's record. 0 renews a sticky lock for its own
 *     lease
 * @param grant the caller's grant on the key, which the server checks, or null if the step needs none
 * @param limit 0, except in the first step of a sticky acquire. There it is the maximum number of holders that the
 *     caller accepts. The step is refused if the name already has a grant that admits more
 */
record Step(Kind kind, String key, String name, String label, long seconds, Grant grant, int limit, Attributes attributes) {
    /** The value of {@code seconds} for a lease without an end. */
    static final long ENDLESS = 0xFFFF_FFFFL;

    static final Duration LEASE_MAX = Duration.ofDays(366);

    enum Kind {
        /** Extends the sticky grant of a name, or converts the caller's short grant into one. */
        STICK(0, Call.Query.Kind.STICK),
        /** Asks which run a schedule names. It needs no grant, and changes nothing. */
        NAME_RUN(1, Call.Query.Kind.NAME_RUN),
        /** Asks whether the run has a record. If it has none, the run begins. */
        BEGIN(1, Call.Query.Kind.BEGIN),
        /** Begins the run as {@link #BEGIN} does, and writes its record at once. */
        BEGIN_AT_MOST_ONCE(2, Call.Query.Kind.BEGIN),
        /** Writes the run's record, and releases the grant. */
        FINISH(3, Call.Query.Kind.FINISH),
        /** Reports a failure and releases the grant, but writes no record. */
        RETRY(3, Call.Query.Kind.RETRY);

        /** The protocol's number for this step of a run. {@link #STICK} has a frame of its own, and needs none. */
        final int number;

        final Call.Query.Kind query;

        Kind(int number, Call.Query.Kind query) {
            this.number = number;
            this.query = query;
        }
    }

    /**
     * The reply to a step.
     *
     * @param held the name's grant after a {@code STICK}, and otherwise null
     * @param record the label of the run's record, or null if there is none
     */
    record Result(StickyGrant held, String record, Attributes attributes) {}

    /** Returns the step that converts {@code shortGrant} into the sticky lock that this step asks for. */
    Step converting(Grant shortGrant) {
        return new Step(kind, key, name, label, seconds, shortGrant, 0, attributes);
    }

    /** Checks a sticky lease, and returns it in seconds, rounded up. {@code what} names it in the error. */
    static long seconds(String what, Duration lease) {
        if (lease.isNegative() || lease.isZero() || lease.compareTo(LEASE_MAX) > 0) {
            throw new IllegalArgumentException(what + " must be 1 second to 366 days, not " + lease);
        }
        return AcquireOptions.wholeSeconds(lease);
    }
}
