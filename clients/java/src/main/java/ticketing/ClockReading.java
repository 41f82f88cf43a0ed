package ticketing;

/**
 * A reading of the two clocks that count leases, in ns. {@code awake} stops while the machine sleeps,
 * {@code always} goes on.
 */
record ClockReading(long awake, long always) {
    /** The precision of the clock that goes on. A shorter sleep is none. */
    private static final long PRECISION = 10_000_000;

    /** Returns the ns since {@code earlier}, the sleep of the machine included. */
    long since(ClockReading earlier) {
        long awakeSince = awake - earlier.awake;
        long alwaysSince = always - earlier.always;
        return alwaysSince > awakeSince + PRECISION ? alwaysSince + PRECISION : awakeSince;
    }

    ClockReading plus(long duration) {
        return new ClockReading(awake + duration, always + duration);
    }

    boolean isAfter(ClockReading other) {
        return awake > other.awake;
    }
}
