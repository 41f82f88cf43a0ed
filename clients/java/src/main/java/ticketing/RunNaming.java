package ticketing;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Decides which run a call of {@link Client#once} belongs to. A <i>run</i> is one occurrence of a job, such as
 * tonight's backup, and to <i>name</i> it is to find its id. Calls that get the same id belong to the same run, and its
 * <i>record</i> on the cluster makes the later ones skip it. Exactly one of an id, a period and a schedule is set, and
 * the others are null or 0.
 *
 * <p>The client names a run by its id or period itself. A schedule goes to the leader, so that the libraries of all
 * languages agree on its <i>ticks</i>, the times at which it fires.
 *
 * @param schedule the cron schedule and its time zone, as they are sent
 * @param at the time that selects the run, or null for the time of the call
 */
record RunNaming(String id, long periodSeconds, Attributes schedule, Instant at) {
    /** The minimum default lifetime of a record. It covers hosts whose clocks differ by more than a short period. */
    static final long REMEMBER_SECONDS_MIN = 300;

    /** The maximum time by which a timer may fire early and still name the period that it was set for. */
    private static final Duration EARLY_CALL_MAX = Duration.ofSeconds(5);

    /** How long a call retries to have the leader name its run, unless it has a wait of its own. */
    private static final Duration NAMING_WAIT = Duration.ofMinutes(5);

    /**
     * A named run, with the defaults that follow from its period or schedule.
     *
     * @param rememberSeconds the default lifetime of the run's record. It is 0 for an id, where the caller must set one
     * @param maxWait the default wait for another runner
     * @param due when the next run is due by the caller's clock, in seconds since 1970, or null for an id
     * @param early how long before its tick or period the call came, and so how long it must sleep
     * @param ticks the attributes by which the cluster orders the run, with the due time that follows from its tick, or
     *     null for an id
     */
    record Name(String id, long rememberSeconds, Duration maxWait, Long due, Duration early, Attributes ticks) {}

    /**
     * Names the run by its id or period, for a call at {@code now}. The id of a period is its number since 1970.
     *
     * <p>With a period of an hour, a call at 09:59:57 belongs to the period from 10:00, and is 3 s early. Its record is
     * kept for two hours, and the next run is due by 12:00, when the following period ends.
     */
    Name nameLocally(Instant now) {
        if (id != null) return new Name(id, 0, AcquireOptions.FOREVER, null, Duration.ZERO, null);
        Duration period = Duration.ofSeconds(periodSeconds);
        // current is the period of the call, which may come early by 5 s or a tenth of the period, whichever is less.
        // named is the period of the run. They can differ only if the caller used withAt.
        long current = now.plus(AcquireOptions.shorter(EARLY_CALL_MAX, period.dividedBy(10))).getEpochSecond() / periodSeconds;
        long named = at == null ? current : at.getEpochSecond() / periodSeconds;
        // A record lasts for two periods, but for 366 days at most.
        long twice = 2 * Math.min(periodSeconds, Step.LEASE_MAX.getSeconds() / 2);
        long due = (current + 2) * periodSeconds;
        Duration early = at == null ? until(current * periodSeconds, now) : Duration.ZERO;
        Attributes ticks = ticks(startOf(named), startOf(named + 1), startOf(named + 2));
        return new Name(Long.toString(named), Math.max(twice, REMEMBER_SECONDS_MIN), period, due, early, ticks);
    }

    /**
     * Returns the start of a period, in seconds since 1970. An {@code at} in the wrong unit can be beyond the
     * protocol's range. It is sent as the largest valid time, so that the cluster reports the mistake.
     */
    private long startOf(long period) {
        return Math.min(period * periodSeconds, Attributes.TIME_MAX);
    }

    /**
     * Returns the attributes for the time that a run stands for, that of the following run, and the time when that one
     * is due. All are in seconds since 1970.
     */
    private static Attributes ticks(long tick, long next, long due) {
        return Attributes.NONE.with("due", due).with("tick", tick).with("next", next);
    }

    /**
     * Asks the leader to name the run by its schedule, for a call at {@code now}. {@code maxWait} is the caller's limit
     * for retries, or null for the default.
     */
    Name askLeader(Backend backend, String key, Instant now, Duration maxWait) throws InterruptedException {
        // The request needs an id and a lease, so it carries the placeholders "-" and 1 s.
        Frames.checkRun(key, "-");
        Attributes asked = schedule.with("now", now.getEpochSecond()).with("at", at == null ? null : at.getEpochSecond());
        Step step = new Step(Step.Kind.NAME_RUN, key, "-", "", 1, null, 0, asked);
        // No lock is acquired here. The request below only supplies the deadline that an acquire with this wait has.
        AcquireOptions waiting = OnceOptions.LOCK.withMaxWait(Objects.requireNonNullElse(maxWait, NAMING_WAIT));
        var request = Call.AcquireRequest.starting(key, waiting, backend.time.now());
        for (int refusals = 1; ; refusals++) {
            try {
                Step.Result named = Sticky.runStep(backend, step, request.deadline() - backend.time.now());
                return parseName(named == null ? Attributes.NONE : named.attributes(), now);
            } catch (TicketingException failure) {
                // Retry if the server refused for a temporary cause, and the call has a wait above zero. The backend
                // already retries through failovers.
                if (failure.refusal == null || !failure.refusal.isPassing() || request.isImmediate()) throw failure;
                long pauseMs = Connector.pauseMs(refusals, ThreadLocalRandom.current().nextDouble());
                Thread.sleep(Math.max(0, Math.min(pauseMs, (request.deadline() - backend.time.now()) / 1_000_000 + 1)));
                if (backend.time.now() >= request.deadline()) throw failure;
            }
        }
    }

    /** Converts the attributes of the leader's reply. It throws if one that is needed is missing or invalid. */
    private static Name parseName(Attributes named, Instant now) {
        String id = named.get("id");
        Long remember = named.number("remember", Step.LEASE_MAX.getSeconds());
        Long due = named.number("due", Attributes.TIME_MAX);
        Long tick = named.number("tick", Attributes.TIME_MAX);
        Long next = named.number("next", Attributes.TIME_MAX);
        if (id == null || id.isEmpty() || remember == null || remember == 0 || due == null || tick == null || next == null) {
            throw new TicketingException(TicketingException.Reason.PROTOCOL, "the reply does not name the run");
        }
        // The reply has "not_before" only if the run's tick is still ahead.
        Duration early = until(Objects.requireNonNullElse(named.number("not_before", due), 0L), now);
        // With a schedule, the following run is due at its own tick, so next is also the due time. The reply's "late"
        // (the seconds since the tick) is not passed on, because it would make the server warn about a late call. A
        // service that calls its job at each start is late on purpose.
        Attributes ticks = ticks(tick, next, next);
        // By default a call waits until the next run is due. That wait starts after the sleep of an early call.
        return new Name(id, remember, Duration.between(now, Instant.ofEpochSecond(due)).minus(early), due, early, ticks);
    }

    /** Returns the time from {@code now} until {@code epochSecond}, or zero if that second has begun. */
    private static Duration until(long epochSecond, Instant now) {
        return epochSecond > now.getEpochSecond() ? Duration.between(now, Instant.ofEpochSecond(epochSecond)) : Duration.ZERO;
    }
}
