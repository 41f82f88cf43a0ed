package ticketing;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Names a run by one of an id, a period and a schedule; the others are null or 0. {@code at} is null for the time of the
 * call. A node evaluates a schedule, so that all languages agree on its ticks.
 */
record RunNaming(String id, long periodSeconds, Attributes schedule, Instant at) {
    /** Covers hosts whose clocks differ by more than a short period. */
    static final long REMEMBER_SECONDS_MIN = 300;

    /** The maximum time by which a timer may fire early and still name the period that it was set for. */
    private static final Duration EARLY_CALL_MAX = Duration.ofSeconds(5);

    /** The time for which a call without a wait of its own tries to have its run named. */
    private static final Duration NAMING_WAIT = Duration.ofMinutes(5);

    /**
     * A run, with its defaults. {@code due} is that of the next run by the caller's clock, in seconds from 1970, or null.
     * {@code early} is the time by which the call came before its tick or period. {@code ticks} are the attributes by which
     * the cluster orders the run, with the due time that follows from its tick, or null.
     */
    record Name(String id, long rememberSeconds, Duration maxWait, Long due, Duration early, Attributes ticks) {}

    /** Names the run of a call at {@code now} that has no schedule. */
    Name nameLocally(Instant now) {
        if (id != null) return new Name(id, 0, AcquireOptions.FOREVER, null, Duration.ZERO, null);
        Duration period = Duration.ofSeconds(periodSeconds);
        long current = now.plus(AcquireOptions.shorter(EARLY_CALL_MAX, period.dividedBy(10))).getEpochSecond() / periodSeconds;
        long named = at == null ? current : at.getEpochSecond() / periodSeconds;
        long twice = 2 * Math.min(periodSeconds, Step.LEASE_MAX.getSeconds() / 2);
        long due = (current + 2) * periodSeconds;
        Duration early = at == null ? until(current * periodSeconds, now) : Duration.ZERO;
        Attributes ticks = ticks(startOf(named), startOf(named + 1), startOf(named + 2));
        return new Name(Long.toString(named), Math.max(twice, REMEMBER_SECONDS_MIN), period, due, early, ticks);
    }

    /** An {@code at} in the wrong unit is sent as the largest time, so that the cluster reports it. */
    private long startOf(long period) {
        return Math.min(period * periodSeconds, Attributes.TIME_MAX);
    }

    private static Attributes ticks(long tick, long next, long due) {
        return Attributes.NONE.with("due", due).with("tick", tick).with("next", next);
    }

    /** Has the leader name the run of a call at {@code now}. {@code maxWait} is the caller's, or null. */
    Name askLeader(Backend backend, String key, Instant now, Duration maxWait) throws InterruptedException {
        Frames.checkRun(key, "-");
        Attributes asked = schedule.with("now", now.getEpochSecond()).with("at", at == null ? null : at.getEpochSecond());
        Step step = new Step(Step.Kind.NAME_RUN, key, "-", "", 1, null, 0, asked);
        // It is retried like an acquire with this wait.
        AcquireOptions waiting = OnceOptions.LOCK.withMaxWait(Objects.requireNonNullElse(maxWait, NAMING_WAIT));
        var request = Call.AcquireRequest.starting(key, waiting, backend.time.now());
        for (int refusals = 1; ; refusals++) {
            try {
                Step.Result named = Sticky.runStep(backend, step, request.deadline() - backend.time.now());
                return parseName(named == null ? Attributes.NONE : named.attributes(), now);
            } catch (TicketingException failure) {
                if (failure.refusal == null || !failure.refusal.isPassing() || request.isImmediate()) throw failure;
                long pauseMs = Connector.pauseMs(refusals, ThreadLocalRandom.current().nextDouble());
                Thread.sleep(Math.max(0, Math.min(pauseMs, (request.deadline() - backend.time.now()) / 1_000_000 + 1)));
                if (backend.time.now() >= request.deadline()) throw failure;
            }
        }
    }

    private static Name parseName(Attributes named, Instant now) {
        String id = named.get("id");
        Long remember = named.number("remember", Step.LEASE_MAX.getSeconds());
        Long due = named.number("due", Attributes.TIME_MAX);
        Long tick = named.number("tick", Attributes.TIME_MAX);
        Long next = named.number("next", Attributes.TIME_MAX);
        if (id == null || id.isEmpty() || remember == null || remember == 0 || due == null || tick == null || next == null) {
            throw new TicketingException(TicketingException.Reason.PROTOCOL, "the reply does not name the run");
        }
        Duration early = until(Objects.requireNonNullElse(named.number("not_before", due), 0L), now);
        // The reply's "late" is not passed on: a service that calls its job at each start is late on purpose.
        Attributes ticks = ticks(tick, next, next);
        return new Name(id, remember, Duration.between(now, Instant.ofEpochSecond(due)).minus(early), due, early, ticks);
    }

    /** Returns zero if that second has begun. */
    private static Duration until(long epochSecond, Instant now) {
        return epochSecond > now.getEpochSecond() ? Duration.between(now, Instant.ofEpochSecond(epochSecond)) : Duration.ZERO;
    }
}
