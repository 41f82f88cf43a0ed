package ticketing;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;

/**
 * The options of {@link Client#once}. Start with {@link #schedule}, {@link #per} or {@link #id}, which decide the run
 * that a call belongs to. Options are immutable, so each {@code with} method returns a copy.
 */
public final class OnceOptions {
    /** The maximum length of a schedule, and of its zone. With it, all attributes fit into one request. */
    private static final int SCHEDULE_BYTES_MAX = 480;

    /** The default options for the lock on a job's key. */
    static final AcquireOptions LOCK = AcquireOptions.DEFAULT.withRetry().withRenew();

    /** What happens to a run that does not succeed. */
    enum Policy {
        /** A failure is recorded, so later calls skip the run. This is the default. */
        RECORD_FAILED,
        /** A failure leaves no record, so the next caller repeats the run. */
        RETRY_FAILED,
        /** The run is recorded before it starts, so it is not repeated even after a crash. */
        AT_MOST_ONCE,
    }

    final RunNaming naming;
    final Policy policy;
    private final AcquireOptions lock;

    // These four are null for their defaults. The wait and the work budget are added to the lock's options only when
    // the call starts, so that users can set options in any order.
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
     * Returns a copy for a task that was queued or is retried: {@code at} is the time that the task was scheduled for,
     * and selects the run. Monday's task then does Monday's run, even on Wednesday. A call for the latest run does not
     * need this option, however late it is, so do not pass the current time.
     *
     * <p>A call with {@code at} never sleeps. With a period, it belongs to the period that contains {@code at}. With a
     * schedule, it belongs to the latest tick before {@code at}, or to a tick up to 30 s after it. With an id,
     * {@code at} has no effect.
     *
     * <p>This option needs {@link #withRemember}, which must cover two intervals of the job and the longest backlog.
     * Each run keeps a place on the cluster for that long.
     */
    public OnceOptions withAt(Instant at) {
        if (at.isBefore(Instant.EPOCH) && naming.id() == null) {
            throw new IllegalArgumentException("at must not be before 1970: " + at);
        }
        RunNaming moved = new RunNaming(naming.id(), naming.periodSeconds(), naming.schedule(), at);
        return new OnceOptions(moved, policy, lock, rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /** Sets how late the next run may be before the job counts as overdue. The default is 5 minutes. */
    public OnceOptions withGrace(Duration grace) {
        if (naming.id() != null || grace.isNegative() || grace.compareTo(Step.LEASE_MAX) > 0) {
            throw new IllegalArgumentException("grace needs a schedule or a period, and must be 0 to 366 days: " + grace);
        }
        return new OnceOptions(naming, policy, lock, rememberSeconds, AcquireOptions.wholeSeconds(grace), maxWait, workBudget);
    }

    /**
     * Sets how long the run's record is kept, up to 366 days. A call that has waited this long and finds no record
     * fails with {@code TIMEOUT}, because another runner's record may have expired in the meantime.
     */
    public OnceOptions withRemember(Duration remember) {
        return new OnceOptions(naming, policy, lock, Step.seconds("remember", remember), graceSeconds, maxWait, workBudget);
    }

    /** Writes the record before the work starts, so that a run that crashes is not repeated. */
    public OnceOptions withAtMostOnce() {
        return with(Policy.AT_MOST_ONCE);
    }

    /** Leaves a run whose work throws to the next caller, instead of recording it as failed. */
    public OnceOptions withRetryFailed() {
        return with(Policy.RETRY_FAILED);
    }

    /**
     * Sets how long the call waits for another runner. Zero makes a single try. During an outage, the record of a
     * finished run is resent for this long too, but at least for ten minutes.
     */
    public OnceOptions withMaxWait(Duration maxWait) {
        Duration checked = lock.withMaxWait(maxWait).maxWait();
        return new OnceOptions(naming, policy, lock, rememberSeconds, graceSeconds, checked, workBudget);
    }

    /** Sets the lease, after which a waiting caller takes over from a runner that died. The default is 30 s. */
    public OnceOptions withLease(Duration lease) {
        return new OnceOptions(naming, policy, lock.withLease(lease), rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /** Sets the runner's name. The default is the host name and the process id. */
    public OnceOptions withLabel(String label) {
        return new OnceOptions(naming, policy, lock.withLabel(label), rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /**
     * Sets the {@linkplain AcquireOptions#workBudget work budget}: if renewals fail, the work is interrupted this long
     * before its lease ends. The default is a third of the lease, but at most half the maximum hold.
     */
    public OnceOptions withWorkBudget(Duration workBudget) {
        return new OnceOptions(naming, policy, lock, rememberSeconds, graceSeconds, maxWait, Objects.requireNonNull(workBudget));
    }

    /**
     * Sets a {@linkplain AcquireOptions#maxHold maximum hold}. A run that reaches it is lost and not recorded. If the
     * work hangs, the next caller takes over when the last lease ends: with a maximum hold of 6 s and the default
     * lease, that is after 30 s.
     */
    public OnceOptions withMaxHold(Duration maxHold) {
        return new OnceOptions(naming, policy, lock.withMaxHold(maxHold), rememberSeconds, graceSeconds, maxWait, workBudget);
    }

    /**
     * Checks the options that depend on each other, and returns those for the lock on the job's key. {@link RunCall}
     * adds the wait, whose default depends on the run.
     */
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
