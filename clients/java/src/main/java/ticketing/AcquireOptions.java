package ticketing;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;

/**
 * How a lock is acquired and held. Start from {@link #DEFAULT}. Options are immutable, so each {@code with} method
 * returns a copy. Fractions of a second in the wait and the lease are rounded up.
 *
 * <p>A cluster that has not finished its upgrade may serve only plain locks. There {@link #withRenew}, {@link #withMaxHold},
 * {@link #withShared} and {@link #withPermits} make the call fail with an {@link UnsupportedException}.
 */
public final class AcquireOptions {
    private static final int LEASE_SECONDS_MAX = 250;
    private static final Duration DEFAULT_LEASE = Duration.ofSeconds(30);

    /** A wait, a hold or a sticky lease without end. Longer ones count as this, so sums cannot overflow. */
    public static final Duration FOREVER = Duration.ofDays(36_500);

    /**
     * An exclusive lock with a wait of 10 s, for which {@link Locker#withLock} renews a lease of 30 s. {@code acquire},
     * {@code tryAcquire} and {@code lockAll} also need {@link #withWorkBudget}, {@link #withLease} or {@link #withRenew}.
     */
    public static final AcquireOptions DEFAULT =
            new AcquireOptions(Duration.ofSeconds(10), null, null, false, "", 1, false, FOREVER);

    private final Duration maxWait;
    private final boolean retry;
    private final String label;
    private final int limit;
    private final boolean renew;
    private final Duration maxHold;

    // These are null unless the caller has chosen them.
    private final Duration lease;
    private final Duration workBudget;

    /** Checks the options, which the accessors describe. {@code lease} and {@code workBudget} are null for their defaults. */
    private AcquireOptions(Duration maxWait, Duration lease, Duration workBudget, boolean retry, String label,
            int limit, boolean renew, Duration maxHold) {
        this.maxWait = shorter(maxWait, FOREVER);
        this.lease = lease;
        this.workBudget = workBudget;
        this.retry = retry;
        this.label = label;
        this.limit = limit;
        this.renew = renew;
        this.maxHold = shorter(maxHold, FOREVER);
        check();
    }

    private void check() {
        if (maxWait.isNegative() || !retry && wholeSeconds(maxWait) > Frames.WAIT_SECONDS_MAX) {
            throw new IllegalArgumentException(
                    "maxWait must be 0 to 255 seconds, or longer after withRetry(), not " + maxWait);
        }
        if (lease().isNegative() || lease().isZero() || lease().compareTo(Duration.ofSeconds(LEASE_SECONDS_MAX)) > 0) {
            throw new IllegalArgumentException("lease must be 1 to " + LEASE_SECONDS_MAX + " seconds, not " + lease
                    + ". Long work needs no long lease: withLock, once and elect renew it, and so does acquire after"
                    + " withRenew(). To limit the work, use withMaxHold. For a lock that outlives the process, use acquireSticky");
        }
        if (workBudget().isNegative() || workBudget().compareTo(Duration.ofSeconds(wholeSeconds(lease()))) > 0) {
            throw new IllegalArgumentException("workBudget must be 0 to the lease, not " + workBudget);
        }
        Frames.labelBytes(label);
        if (limit < 1 || limit > Frames.HOLDERS_MAX) {
            throw new IllegalArgumentException("there can be 1 to " + Frames.HOLDERS_MAX + " permits, not " + limit);
        }
        if (maxHold.isNegative() || maxHold.isZero()) {
            throw new IllegalArgumentException("maxHold must be positive, not " + maxHold);
        }
        if (maxHold.compareTo(workBudget()) < 0) {
            throw new IllegalArgumentException("maxHold must cover the work budget, and is " + maxHold);
        }
    }

    /**
     * Returns the time limit of the whole call: 0 to 255 s, or any time with retries. 0 is one immediate try, whose answer
     * may take 5 s. The server counts whole seconds, so after a slow connect the call can end up to a second later.
     */
    public Duration maxWait() {
        return maxWait;
    }

    /**
     * Returns the duration of the grant, and of each renewal: 1 to 250 s, and 30 s by default. If the holder dies, its key is
     * free when the last lease ends.
     */
    public Duration lease() {
        return Objects.requireNonNullElse(lease, DEFAULT_LEASE);
    }

    /**
     * Returns the work budget, or zero if none was given. The budget is the time that the work needs to finish a step or to
     * stop, including its longest pause and its commit or rollback. If a grant arrives with less than the budget left of its
     * lease, the client gives it back, and the call fails.
     *
     * <p>A renewed lock counts as lost one budget before its lease or its maximum hold ends. With a lease of 30 s and a budget
     * of 5 s, the lost signal comes 25 s after the last renewal that succeeded. Without a budget the client uses a third of the
     * lease. The signal is never early by more than half the lease, or half the maximum hold. A budget of zero leaves the work
     * no time after the signal.
     *
     * <p>The work of {@code withLock} or {@code once} always gets one full budget before the signal, and so does any ticket
     * that reaches its maximum hold. With a budget of 6 s and a maximum hold of 8 s, the signal comes after 6 s.
     *
     * <p>Giving a budget also changes what happens after a pause: see {@link Ticket#isLost}.
     */
    public Duration workBudget() {
        return Objects.requireNonNullElse(workBudget, Duration.ZERO);
    }

    /**
     * Returns whether the call retries, within the same wait, after a failover and while the server is busy. That never
     * makes two holders. At protocol level 1 a lost request cannot be withdrawn: then the lock stays taken until that lease
     * ends, and a call that gets no grant ends as {@link TicketingException.Reason#INDETERMINATE}.
     */
    public boolean retry() {
        return retry;
    }

    /**
     * Returns what describes the holder to those who watch the key: up to 128 bytes of UTF-8 without a newline. A leader at
     * protocol level 1 does not get it.
     */
    public String label() {
        return label;
    }

    /** Returns the number of holders that the call accepts, itself included: 1 to 1,024. */
    public int limit() {
        return limit;
    }

    /** Returns whether {@link #withRenew} was called. {@link Locker#withLock} renews its lock either way. */
    public boolean renew() {
        return renew;
    }

    /**
     * Returns the limit on the work under a renewed lock, which counts from the grant. The lost signal comes one work
     * budget earlier. By default there is no limit. Outside {@link Locker#withLock}, a maximum hold needs
     * {@link #withRenew}.
     *
     * <p>If the work ignores the signal, its key is free when the last lease ends. That is normally within a second
     * of the maximum hold, unless the first lease is longer. With a maximum hold of 6 s and the default lease, the work
     * is signalled after 3 s, but the key is free only after 30 s. To free it sooner, choose a shorter lease.
     */
    public Duration maxHold() {
        return maxHold;
    }

    /** Returns the same with another time limit. For more than 255 s, call {@link #withRetry} first. */
    public AcquireOptions withMaxWait(Duration maxWait) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    /**
     * Returns the same with this lease. {@link Locker#withLock} renews the lease, so use {@link #withMaxHold} to limit its
     * work. Any other lock ends with this lease, unless the options also have {@link #withRenew}.
     */
    public AcquireOptions withLease(Duration lease) {
        return new AcquireOptions(maxWait, Objects.requireNonNull(lease), workBudget, retry, label, limit, renew, maxHold);
    }

    /** Returns the same with this work budget. */
    public AcquireOptions withWorkBudget(Duration workBudget) {
        return new AcquireOptions(maxWait, lease, Objects.requireNonNull(workBudget), retry, label, limit, renew, maxHold);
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

    /**
     * Returns the same with renewal in the background, until the ticket is released or the client is closed.
     * {@link Locker#withLock} does not need this option.
     */
    public AcquireOptions withRenew() {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, true, maxHold);
    }

    /** Returns the same with a {@linkplain #maxHold maximum hold}, which limits the work. */
    public AcquireOptions withMaxHold(Duration maxHold) {
        return new AcquireOptions(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof AcquireOptions options && values().equals(options.values());
    }

    @Override
    public int hashCode() {
        return values().hashCode();
    }

    @Override
    public String toString() {
        return "AcquireOptions[maxWait=%s, lease=%s, workBudget=%s, retry=%s, label=%s, limit=%s, renew=%s, maxHold=%s]"
                .formatted(values().toArray());
    }

    private List<?> values() {
        return Arrays.asList(maxWait, lease, workBudget, retry, label, limit, renew, maxHold);
    }

    boolean hasMaxHold() {
        return !maxHold.equals(FOREVER);
    }

    boolean hasChosenBudget() {
        return workBudget != null;
    }

    /** Returns these options for a call outside a block, whose lease would otherwise end unnoticed after 30 s. */
    AcquireOptions forBareCall() {
        if (hasMaxHold() && !renew) {
            throw new IllegalArgumentException("outside withLock, withMaxHold needs withRenew()");
        }
        if (lease != null || hasChosenBudget() || renew) return this;
        throw new IllegalArgumentException("nothing renews this lock, so say how long it is needed: add"
                + " withWorkBudget(Duration.ofSeconds(10)), withLease(Duration.ofSeconds(30)) or withRenew() to the options,"
                + " or use withLock");
    }

    /** Returns the ns by which the lost signal precedes the end of a renewed lease. */
    long margin() {
        long whole = wholeSeconds(lease()) * 1_000_000_000L;
        return Math.min(workBudget == null ? whole / 3 : workBudget.toNanos(), Math.min(whole, maxHold.toNanos()) / 2);
    }

    /** Returns the duration in seconds, rounded up. */
    static long wholeSeconds(Duration duration) {
        return duration.getSeconds() + (duration.getNano() > 0 ? 1 : 0);
    }

    static Duration shorter(Duration one, Duration other) {
        return one.compareTo(other) < 0 ? one : other;
    }
}
