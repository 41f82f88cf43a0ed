package ticketing;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;

/** Names a run for {@link Client#once}, by {@link #per} or {@link #id}, and says how it is done. It is immutable. */
public final class OnceOptions {
    /** Covers hosts whose clocks differ by more than a short period. */
    private static final long REMEMBER_SECONDS_MIN = 300;

    /** The maximum time by which a timer may fire early and still name the period that it was set for. */
    private static final Duration EARLY_CALL_MAX = Duration.ofSeconds(5);

    private static final AcquireOptions LOCK = AcquireOptions.DEFAULT.withRetry().withRenew();

    /** What happens to a run that does not succeed. */
    enum Policy {
        RECORD_FAILED,
        RETRY_FAILED,
        AT_MOST_ONCE,
    }

    /** 0 with an id. */
    final long periodSeconds;

    private final String id;
    final long rememberSeconds;
    final Policy policy;
    private final AcquireOptions lock;

    /** Null for the time of the call. */
    private final Instant at;

    /** Null for the default. It joins {@code lock} only at the call, so the options can be set in any order. */
    private final Duration workBudget;

    private OnceOptions(long periodSeconds, String id, long rememberSeconds, Policy policy, AcquireOptions lock,
            Instant at, Duration workBudget) {
        this.periodSeconds = periodSeconds;
        this.id = id;
        this.rememberSeconds = rememberSeconds;
        this.policy = policy;
        this.lock = lock;
        this.at = at;
        this.workBudget = workBudget;
    }

    /**
     * Returns the options for one run in each period. Periods count from 1970 in UTC, by this host's clock. A caller
     * waits for up to one period, and a run is remembered for two, but at least for 5 minutes. A call up to 5 s before a
     * boundary, and at most a tenth of the period, belongs to the next period.
     */
    public static OnceOptions per(Duration period) {
        if (period.getSeconds() < 1 || period.getNano() != 0) {
            throw new IllegalArgumentException("a period must be whole seconds, not " + period);
        }
        long twice = 2 * Math.min(period.getSeconds(), Step.LEASE_MAX.getSeconds() / 2);
        long remember = Math.max(twice, REMEMBER_SECONDS_MIN);
        return new OnceOptions(period.getSeconds(), null, remember, Policy.RECORD_FAILED, LOCK.withMaxWait(period), null, null);
    }

    /**
     * Returns the options for the run with this id, such as a release. It has no space or {@code @}, and {@code key@id}
     * has at most 128 bytes. A caller waits without a limit, and the run is remembered for a day.
     */
    public static OnceOptions id(String id) {
        if (id.isEmpty() || id.contains("@")) throw new IllegalArgumentException("an id must not be empty or contain @");
        long day = Duration.ofDays(1).getSeconds();
        return new OnceOptions(0, id, day, Policy.RECORD_FAILED, LOCK.withMaxWait(AcquireOptions.FOREVER), null, null);
    }

    /**
     * Returns the same for the period that contains this time, instead of the current one. Pass the time that a queued or
     * retried task was scheduled for, and make {@link #withRemember} cover the longest backlog. It has no effect with an id.
     */
    public OnceOptions withAt(Instant at) {
        if (at.isBefore(Instant.EPOCH) && id == null) throw new IllegalArgumentException("at must not be before 1970: " + at);
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock, at, workBudget);
    }

    /**
     * Returns the same with another time for which the record is kept, up to 366 days. A call that has waited this long and
     * finds no record fails with {@code TIMEOUT}, because one may have expired.
     */
    public OnceOptions withRemember(Duration remember) {
        return new OnceOptions(periodSeconds, id, Step.seconds("remember", remember), policy, lock, at, workBudget);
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
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withMaxWait(maxWait), at, workBudget);
    }

    /** Returns the same with another time than 30 s after which a waiting caller takes over from a runner that died. */
    public OnceOptions withLease(Duration lease) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withLease(lease), at, workBudget);
    }

    /** Returns the same with another name for the runner than the host name and the process id. */
    public OnceOptions withLabel(String label) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withLabel(label), at, workBudget);
    }

    /**
     * Returns the same with another {@linkplain AcquireOptions#workBudget time to stop}: the work is interrupted this long
     * before its lease ends. The default is a third of the lease, but at most half the maximum hold.
     */
    public OnceOptions withWorkBudget(Duration workBudget) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock, at, Objects.requireNonNull(workBudget));
    }

    /**
     * Returns the same with a {@linkplain AcquireOptions#maxHold maximum hold}. A run that reaches it is lost and not
     * recorded, and its lease expires even if the work hangs.
     */
    public OnceOptions withMaxHold(Duration maxHold) {
        return new OnceOptions(periodSeconds, id, rememberSeconds, policy, lock.withRenew(maxHold), at, workBudget);
    }

    /** Returns the id of the run for a call that begins now. */
    String runId(Instant now) {
        if (id != null) return id;
        Duration tolerance = shorter(EARLY_CALL_MAX, Duration.ofSeconds(periodSeconds).dividedBy(10));
        return Long.toString((at != null ? at : now.plus(tolerance)).getEpochSecond() / periodSeconds);
    }

    /** Returns the options for the job's key. */
    AcquireOptions lock() {
        if (workBudget != null) return lock.withWorkBudget(workBudget);
        Duration lease = Duration.ofSeconds(AcquireOptions.wholeSeconds(lock.lease()));
        return lock.withWorkBudget(shorter(lease.dividedBy(3), lock.maxHold().dividedBy(2)));
    }

    private static Duration shorter(Duration one, Duration other) {
        return one.compareTo(other) < 0 ? one : other;
    }

    private OnceOptions with(Policy chosen) {
        if (policy != Policy.RECORD_FAILED && policy != chosen) {
            throw new IllegalArgumentException("withAtMostOnce() and withRetryFailed() exclude each other");
        }
        return new OnceOptions(periodSeconds, id, rememberSeconds, chosen, lock, at, workBudget);
    }
}
