package ticketing;

import java.time.Duration;

/** Names a run for {@link Client#once}, by {@link #per} or {@link #id}, and says how it is done. It is immutable. */
public final class OnceOptions {
    /** Covers hosts whose clocks differ by more than a short period. */
    private static final long REMEMBER_SECONDS_MIN = 300;

    private static final AcquireOptions LOCK = AcquireOptions.DEFAULT.withRetry().withRenew();

    /** What happens to a run that does not succeed. */
    enum Policy {
        RECORD_FAILED,
        RETRY_FAILED,
        AT_MOST_ONCE,
    }

    /** 0 with an id. */
    final long periodSeconds;

    final String id;
    final long rememberSeconds;
    final Policy policy;
    final AcquireOptions lock;

    private OnceOptions(long periodSeconds, String id, long rememberSeconds, Policy policy, AcquireOptions lock) {
        this.periodSeconds = periodSeconds;
        this.id = id;
        this.rememberSeconds = rememberSeconds;
        this.policy = policy;
        this.lock = lock;
    }

    /**
     * Returns the options for one run in each period. Periods count from 1970 in UTC, by this host's clock. A caller
     * waits for up to one period, and a run is remembered for two, but at least for 5 minutes.
     */
    public static OnceOptions per(Duration period) {
        if (period.getSeconds() < 1 || period.getNano() != 0) {
            throw new IllegalArgumentException("a period must be whole seconds, not " + period);
        }
        long twice = 2 * Math.min(period.getSeconds(), Step.LEASE_MAX.getSeconds() / 2);
        long remember = Math.max(twice, REMEMBER_SECONDS_MIN);
        return new OnceOptions(period.getSeconds(), null, remember, Policy.RECORD_FAILED, LOCK.withMaxWait(period));
    }

    /**
     * Returns the options for the run with this id, such as a release. It has no space or {@code @}, and {@code key@id}
     * has at most 128 bytes. A caller waits without a limit, and the run is remembered for a day.
     */
    public static OnceOptions id(String id) {
        if (id.isEmpty() || id.contains("@")) throw new IllegalArgumentException("an id must not be empty or contain @");
        long day = Duration.ofDays(1).getSeconds();
        return new OnceOptions(0, id, day, Policy.RECORD_FAILED, LOCK.withMaxWait(AcquireOptions.FOREVER));
    }

    /** Returns the same with another time for which the record is kept, up to 366 days. */
    public OnceOptions withRemember(Duration remember) {
        return new OnceOptions(periodSeconds, id, Step.seconds("remember", remember), policy, lock);
    }

    /** Returns the same, but the record is written before the work starts, so a run that crashes is not repeated. */
    public OnceOptions withAtMostOnce() {
        return with(Policy.AT_MOST_ONCE);
    }

    /** Returns the same, but a run whose work throws is left to the next caller. */
    public OnceOptions withRetryFailed() {
        return with(Policy.RETRY_FAILED);
    }

    /** Returns the same with another limit on the wait for another runner. 0 is one try. */
    public OnceOptions withMaxWait(Duration maxWait) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withMaxWait(maxWait));
    }

    /** Returns the same with another time than 30 s after which a waiting caller takes over from a runner that died. */
    public OnceOptions withLease(Duration lease) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withLease(lease));
    }

    /** Returns the same with another name for the runner than the host name and the process id. */
    public OnceOptions withLabel(String label) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withLabel(label));
    }

    private OnceOptions with(Policy chosen) {
        if (policy != Policy.RECORD_FAILED && policy != chosen) {
            throw new IllegalArgumentException("withAtMostOnce() and withRetryFailed() exclude each other");
        }
        return new OnceOptions(periodSeconds, id, rememberSeconds, chosen, lock);
    }
}
