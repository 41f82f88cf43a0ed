package ticketing;

import java.time.Duration;

/**
 * How a lock is asked for. Fractions of a second are rounded up.
 *
 * @param maxWait the time limit of the whole call: 0 to 255 s. 0 is one immediate try, whose answer may
 *     take 5 s. The server counts whole seconds, so after a slow connect the call can end up to a second later
 * @param lease the longest duration of the grant: 1 to 250 s
 * @param workBudget the time that the work needs, its longest pauses and its commit or rollback included. A
 *     grant with less left of its lease is given back
 * @param askAgain whether to ask again, within the same wait, if the connection is lost before the answer
 *     came, as when the leader crashes. That never makes two holders. The lost request may have been
 *     granted: then the lock stays taken until that lease ends, and a call that gets no grant ends as {@link
 *     TicketingException.Reason#INDETERMINATE}
 */
public record AcquireOptions(Duration maxWait, Duration lease, Duration workBudget, boolean askAgain) {
    private static final int WAIT_SECONDS_MAX = 255;
    private static final int LEASE_SECONDS_MAX = 250;

    /** A wait of 10 s, a lease of 30 s, no work budget, and no second request. */
    public static final AcquireOptions DEFAULT =
            new AcquireOptions(Duration.ofSeconds(10), Duration.ofSeconds(30), Duration.ZERO, false);

    /** Checks the durations. */
    public AcquireOptions {
        check("maxWait", maxWait, 0, WAIT_SECONDS_MAX);
        check("lease", lease, 1, LEASE_SECONDS_MAX);
        if (workBudget.isNegative() || workBudget.compareTo(Duration.ofSeconds(wholeSeconds(lease))) > 0) {
            throw new IllegalArgumentException("workBudget must be 0 to the lease, not " + workBudget);
        }
    }

    /** Returns the same with another time limit. */
    public AcquireOptions withMaxWait(Duration maxWait) {
        return new AcquireOptions(maxWait, lease, workBudget, askAgain);
    }

    /** Returns the same with another lease. */
    public AcquireOptions withLease(Duration lease) {
        return new AcquireOptions(maxWait, lease, workBudget, askAgain);
    }

    /** Returns the same with another work budget. */
    public AcquireOptions withWorkBudget(Duration workBudget) {
        return new AcquireOptions(maxWait, lease, workBudget, askAgain);
    }

    /** Returns the same, asking again if a connection is lost. */
    public AcquireOptions withAskAgain() {
        return new AcquireOptions(maxWait, lease, workBudget, true);
    }

    /** Returns the duration in seconds, rounded up. */
    static long wholeSeconds(Duration duration) {
        return duration.getSeconds() + (duration.getNano() > 0 ? 1 : 0);
    }

    private static void check(String what, Duration duration, int min, int max) {
        long seconds = wholeSeconds(duration);
        if (duration.isNegative() || seconds < min || seconds > max) {
            throw new IllegalArgumentException(
                    what + " must be " + min + " to " + max + " seconds, not " + duration);
        }
    }
}
