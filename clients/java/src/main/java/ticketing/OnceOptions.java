package ticketing;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;

/**
 * Names a run for {@link Client#once}, by {@link #schedule}, {@link #per} or {@link #id}, and says how it is done. It is
 * immutable.
 */
public final class OnceOptions {
    /** The limit for a schedule, and for its zone. With it, all attributes fit into one request. */
    private static final int SCHEDULE_BYTES_MAX = 480;

    static final AcquireOptions LOCK = AcquireOptions.DEFAULT.withRetry().withRenew();

    /** What happens to a run that does not succeed. */
    enum Policy {
        RECORD_FAILED,
        RETRY_FAILED,
        AT_MOST_ONCE,
    }

    final RunNaming naming;
    final Policy policy;
    private final AcquireOptions lock;

    // These are null for their defaults. The last two join the lock only at the call, so options can be set in any order.
    final Long rememberSeconds;
    final Long graceSeconds;
    final Duration maxWait;
    private final Duration workBudget;

    private OnceOptions(RunNaming naming) {
        this(naming, Policy.RECORD_FAILED, LOCK, null, null, null, null);
    }

    private OnceOptions(RunNaming naming, Policy policy, AcquireOptions lock, Long rememberSeconds, Long graceSeconds,
            Duration maxWait, Duration workBudget) {
        this.naming = naming;
        this.policy = policy;
        this.lock = lock;
        this.rememberSeconds = rememberSeconds;
        this.graceSeconds = graceSeconds;
        this.maxWait = maxWait;
        this.workBudget = workBudget;
    }

    /**
     * Returns the options for the latest tick of a cron schedule, by this host's clock. A call up to 30 s before a tick sleeps
     * until that tick. By default a standby waits until the next tick, and a run's record is kept for two ticks, but at least
     * for 5 minutes.
     *
     * <p>The leader evaluates the schedule, so {@code once} is the call that throws an {@link IllegalArgumentException} if the
     * schedule or the zone is invalid. During an outage the client retries that request for the time in {@link #withMaxWait},
     * or else for 5 minutes.
     *
     * @param schedule five cron fields, or a macro such as {@code @daily}
     * @param tz its time zone, such as {@code Europe/Berlin} or {@code UTC}
     */
    public static OnceOptions schedule(String schedule, String tz) {
        Frames.lineBytes("schedule", schedule, 1, SCHEDULE_BYTES_MAX);
        Frames.lineBytes("time zone", tz, 1, SCHEDULE_BYTES_MAX);
        return new OnceOptions(new RunNaming(null, 0, Attributes.NONE.with("schedule", schedule).with("tz", tz), null));
    }

    /**
     * Returns the options for one run in each period of up to 366 days. Periods count from 1970 in UTC, by this host's
     * clock. A caller waits for up to one period, and a run is remembered for two, but at least for 5 minutes. A call up to 5 s
     * before a boundary, and at most a tenth of the period, belongs to the next period, and sleeps until it.
     */
    public static OnceOptions per(Duration period) {
        if (period.getSeconds() < 1 || period.getNano() != 0) {
            throw new IllegalArgumentException("a period must be whole seconds, not " + period);
        }
        if (period.compareTo(Step.LEASE_MAX) > 0) {
            throw new IllegalArgumentException(
                    "a period must be at most 366 days, because a longer one would outlast its record and run twice: " + period);
        }
        return new OnceOptions(new RunNaming(null, period.getSeconds(), null, null));
    }

    /**
     * Returns the options for the run with this id, such as a release. It has no space or {@code @}, and {@code key@id}
     * has at most 128 bytes. A caller waits without a limit. It needs {@link #withRemember}.
     */
    public static OnceOptions id(String id) {
        if (id.isEmpty() || id.contains("@")) throw new IllegalArgumentException("an id must not be empty or contain @");
        return new OnceOptions(new RunNaming(id, 0, null, null));
    }

    /**
     * Returns the same for a task that was queued or is retried: {@code at} is the time that the task was scheduled for, and
     * selects the run. Monday's task then does Monday's run, even on Wednesday. A call for the latest run does not need this
     * option, however late it is, so do not pass the current time.
     *
     * <p>A call with {@code at} never sleeps. With a period, it belongs to the period that contains {@code at}. With a
     * schedule, it belongs to the latest tick before {@code at}, or to a tick up to 30 s after it. With an id, {@code at} has
     * no effect.
     *
     * <p>This option needs {@link #withRemember}, which must cover two intervals of the job and the longest backlog. Each run
     * keeps a place on the cluster for that long.
     */
    public OnceOptions withAt(Instant at) {
        if (at.isBefore(Instant.EPOCH) && naming.id() == null) {
            throw new IllegalArgumentException("at must not be before 1970: " + at);
        }
        RunNaming moved = new RunNaming(naming.id(), naming.periodSeconds(), naming.schedule(), at);
        return new OnceOptions(moved, policy, lock, rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /** Returns the same with another time than 5 minutes by which the next run may be late before the job is overdue. */
    public OnceOptions withGrace(Duration grace) {
        if (naming.id() != null || grace.isNegative() || grace.compareTo(Step.LEASE_MAX) > 0) {
            throw new IllegalArgumentException("grace needs a schedule or a period, and must be 0 to 366 days: " + grace);
        }
        return new OnceOptions(naming, policy, lock, rememberSeconds, AcquireOptions.wholeSeconds(grace), maxWait, workBudget);
    }

    /**
     * Returns the same with another time for which the record is kept, up to 366 days. A call that has waited this long and
     * finds no record fails with {@code TIMEOUT}, because one may have expired.
     */
    public OnceOptions withRemember(Duration remember) {
        return new OnceOptions(naming, policy, lock, Step.seconds("remember", remember), graceSeconds, maxWait, workBudget);
    }

    /** Returns the same, but the record is written before the work starts, so a run that crashes is not repeated. */
    public OnceOptions withAtMostOnce() {
        return with(Policy.AT_MOST_ONCE);
    }

    /** Returns the same, but a run whose work throws is left to the next caller. */
    public OnceOptions withRetryFailed() {
        return with(Policy.RETRY_FAILED);
    }

    /**
     * Returns the same with another limit on the wait for another runner. 0 is one try. The record of a finished run is sent
     * for this long too, but at least for ten minutes.
     */
    public OnceOptions withMaxWait(Duration maxWait) {
        Duration checked = lock.withMaxWait(maxWait).maxWait();
        return new OnceOptions(naming, policy, lock, rememberSeconds, graceSeconds, checked, workBudget);
    }

    /** Returns the same with another time than 30 s after which a waiting caller takes over from a runner that died. */
    public OnceOptions withLease(Duration lease) {
        return new OnceOptions(naming, policy, lock.withLease(lease), rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /** Returns the same with another name for the runner than the host name and the process id. */
    public OnceOptions withLabel(String label) {
        return new OnceOptions(naming, policy, lock.withLabel(label), rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /**
     * Returns the same with another {@linkplain AcquireOptions#workBudget work budget}: if renewals fail, the work is
     * interrupted this long before its lease ends. The default is a third of the lease, but at most half the maximum hold.
     */
    public OnceOptions withWorkBudget(Duration workBudget) {
        return new OnceOptions(naming, policy, lock, rememberSeconds, graceSeconds, maxWait, Objects.requireNonNull(workBudget));
    }

    /**
     * Returns the same with a {@linkplain AcquireOptions#maxHold maximum hold}. A run that reaches it is lost and not
     * recorded. If the work hangs, the next caller takes over when the last lease ends: with a maximum hold of 6 s and
     * the default lease, that is after 30 s.
     */
    public OnceOptions withMaxHold(Duration maxHold) {
        return new OnceOptions(naming, policy, lock.withMaxHold(maxHold), rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /** Checks the options, and returns those for the job's key, except for the wait. */
    AcquireOptions lock() {
        if (naming.id() != null && rememberSeconds == null) {
            throw new IllegalArgumentException("an id needs withRemember, because the run is repeated once its record has"
                    + " expired: for example, OnceOptions.id(\"" + naming.id() + "\").withRemember(Duration.ofDays(30))");
        }
        if (naming.at() != null && rememberSeconds == null) {
            throw new IllegalArgumentException("withAt needs withRemember, the time for which the run's record is kept. It must"
                    + " cover two intervals of the job and the longest backlog, and each run keeps a place on the cluster for"
                    + " that long. A call for the latest run needs no withAt");
        }
        return workBudget == null ? lock : lock.withWorkBudget(workBudget);
    }

    private OnceOptions with(Policy chosen) {
        if (policy != Policy.RECORD_FAILED && policy != chosen) {
            throw new IllegalArgumentException("withAtMostOnce() and withRetryFailed() exclude each other");
        }
        return new OnceOptions(naming, chosen, lock, rememberSeconds, graceSeconds, maxWait, workBudget);
    }
}
