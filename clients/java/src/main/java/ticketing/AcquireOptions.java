package ticketing;

import java.time.Duration;

/**
 * How a lock is acquired and held. Fractions of a second in the wait and the lease are rounded up.
 *
 * <p>Renewal and a limit above 1 need protocol level 2. An older leader makes the call fail with {@link
 * UnsupportedException}.
 *
 * @param maxWait the time limit of the whole call: 0 to 255 s, or any time with retries. 0 is one immediate
 *     try, whose answer may take 5 s. The server counts whole seconds, so after a slow connect the call can end up to
 *     a second later
 * @param lease the duration of the grant, and of each renewal: 1 to 250 s
 * @param workBudget the time that the work needs, its longest pauses and its commit or rollback included. A
 *     grant with less left of its lease is given back. With {@code renew} it is also the time to stop: the lock
 *     counts as lost this long before the lease ends, at most half a lease. A maximum hold never signals the loss
 *     before one work budget has passed since the grant. The default of 0 leaves no time to stop: when the work
 *     learns of the loss, another client may hold the lock already
 * @param retry whether to retry, within the same wait, after a failover and while
 *     the server is busy. That never makes two holders. An old server cannot withdraw a lost request: then the lock
 *     stays taken until that lease ends, and a call that gets no grant ends as
 *     {@link TicketingException.Reason#INDETERMINATE}
 * @param label describes the holder to those who watch the key: up to 128 bytes of UTF-8 without a newline. An old
 *     leader does not get it
 * @param limit the number of holders that the call accepts, itself included: 1 to 1,024
 * @param renew whether to renew the lease until the ticket is released or the client is
 *     closed
 * @param maxHold the time after the grant at which the lease ends. It needs {@code renew}
 */
public record AcquireOptions(
        Duration maxWait,
        Duration lease,
        Duration workBudget,
        boolean retry,
        String label,
        int limit,
        boolean renew,
        Duration maxHold) {
    private static final int LEASE_SECONDS_MAX = 250;

    /** A wait, a hold or a sticky lease without end. Longer ones count as this, so sums cannot overflow. */
    public static final Duration FOREVER = Duration.ofDays(36_500);

    /** An exclusive lock with a wait of 10 s and a lease of 30 s, and nothing else. */
    public static final AcquireOptions DEFAULT =
            new AcquireOptions(Duration.ofSeconds(10), Duration.ofSeconds(30), Duration.ZERO, false);

    /** Checks the options. */
    public AcquireOptions {
        if (maxWait.compareTo(FOREVER) > 0) maxWait = FOREVER;
        if (maxHold.compareTo(FOREVER) > 0) maxHold = FOREVER;
        if (maxWait.isNegative() || !retry && wholeSeconds(maxWait) > Frames.WAIT_SECONDS_MAX) {
            throw new IllegalArgumentException(
                    "maxWait must be 0 to 255 seconds, or longer after withRetry(), not " + maxWait);
        }
        if (lease.isNegative() || lease.isZero() || lease.compareTo(Duration.ofSeconds(LEASE_SECONDS_MAX)) > 0) {
            throw new IllegalArgumentException(
                    "lease must be 1 to " + LEASE_SECONDS_MAX + " seconds, or longer with acquireSticky, not " + lease
                            + "; for longer work, use withRenew() (once and elect always renew)");
        }
        if (workBudget.isNegative() || workBudget.compareTo(Duration.ofSeconds(wholeSeconds(lease))) > 0) {
            throw new IllegalArgumentException("workBudget must be 0 to the lease, not " + workBudget);
        }
        Frames.labelBytes(label);
        if (limit < 1 || limit > Frames.HOLDERS_MAX) {
            throw new IllegalArgumentException("there can be 1 to " + Frames.HOLDERS_MAX + " permits, not " + limit);
        }
        if (maxHold.isNegative() || maxHold.isZero() || !renew && !maxHold.equals(FOREVER)) {
            throw new IllegalArgumentException("maxHold must be positive, and needs renew: " + maxHold);
        }
        if (maxHold.compareTo(workBudget) < 0) {
            throw new IllegalArgumentException("maxHold must cover the work budget, and is " + maxHold);
        }
    }

    /** Creates the options of an exclusive lock without a label, which is not renewed automatically. */
    public AcquireOptions(Duration maxWait, Duration lease, Duration workBudget, boolean retry) {
        this(maxWait, lease, workBudget, retry, "", 1, false, FOREVER);
    }

    /** Returns the same with another time limit. For more than 255 s, call {@link #withRetry} first. */
    public AcquireOptions withMaxWait(Duration maxWait) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    /** Returns the same with another lease. */
    public AcquireOptions withLease(Duration lease) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    /** Returns the same with another work budget. */
    public AcquireOptions withWorkBudget(Duration workBudget) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    /** Returns the same, retrying after a failover and while the server is busy. */
    public AcquireOptions withRetry() {
        return new AcquireOptions(maxWait, lease, workBudget, true, label, limit, renew, maxHold);
    }

    /** Returns the same with a label. */
    public AcquireOptions withLabel(String label) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    /** Returns the same for one of so many holders of a semaphore. */
    public AcquireOptions withPermits(int permits) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, permits, renew, maxHold);
    }

    /** Returns the same for a reader, which holds the key together with other readers. */
    public AcquireOptions withShared() {
        return withPermits(Frames.HOLDERS_MAX);
    }

    /** Returns the same with automatic renewal. */
    public AcquireOptions withRenew() {
        return withRenew(FOREVER);
    }

    /** Returns the same with automatic renewal, under which the lease ends {@code maxHold} after the grant. */
    public AcquireOptions withRenew(Duration maxHold) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, true, maxHold);
    }

    /** Returns the duration in seconds, rounded up. */
    static long wholeSeconds(Duration duration) {
        return duration.getSeconds() + (duration.getNano() > 0 ? 1 : 0);
    }
}
