package ticketing;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * One call of {@link Client#once}: name the run, acquire the job's key, begin, do the work, finish.
 *
 * <p>It handles a runner that is replaced: each step is fenced by the grant on the job's key, and the finish writes the
 * record and releases that grant together. So the next holder of the key either sees the record or must do the work.
 *
 * <p>A call that is early for its tick or period sleeps until it, or a daily job would read yesterday's date. It then
 * continues as if it had been made on time.
 */
final class RunCall {
    private static final int HOST_CHARS_MAX = 64;

    /** Is looked up once, because that may ask a name server. */
    private static final String PROCESS = hostName() + ":" + ProcessHandle.current().pid();

    private final Backend backend;
    private final CountDownLatch closed;
    private final String key;
    private final OnceOptions options;
    private final AcquireOptions lockOptions;
    private final String runner;
    private final ClockReading calledAt;
    private final RunLog log;

    /** These are set once the run is named. */
    private RunNaming.Name name;

    private long rememberSeconds;

    /** True from the start of the work, or the record of that start, until the outcome is recorded. */
    private boolean isUnfinished;

    RunCall(Backend backend, CountDownLatch closed, WarnedRuns warnedRuns, String key, OnceOptions options) {
        this.backend = backend;
        this.closed = closed;
        this.key = key;
        this.options = options;
        calledAt = backend.time.read();
        lockOptions = options.lock();
        runner = lockOptions.label().isEmpty() ? PROCESS : lockOptions.label();
        log = new RunLog(backend, warnedRuns, key);
    }

    <T, E extends Exception> OnceResult<T> perform(Locker.Work<T, E> work) throws E, InterruptedException {
        Ticket ticket = acquire();
        backend.countJobs(1);
        try {
            Step.Result recorded = begin(ticket);
            if (recorded == null) return runAndRecord(ticket, work);
            RunOutcome outcome = recorded.attributes().outcome();
            log.skipped(recorded.record(), outcome);
            return new OnceResult<>(false, null, recorded.record(), outcome);
        } finally {
            Answers.beforeExit(ticket.startRelease());
            backend.countJobs(-1);
            if (isUnfinished) log.unfinished(options.policy);
        }
    }

    private Ticket acquire() throws InterruptedException {
        log.waitStarted();
        try {
            AcquireOptions waiting = lockOptions.withLabel(runner).withMaxWait(nameRun());
            var request = Call.AcquireRequest.starting(key, waiting, backend.time.now()).forJob();
            return Pending.await(backend, () -> new Acquisition(backend, request));
        } catch (UnsupportedException refused) {
            throw refused.forCaller();
        } finally {
            log.waitEnded();
        }
    }

    /** Names the run, sleeps if the call is early, and returns what is left of the wait. */
    private Duration nameRun() throws InterruptedException {
        RunNaming naming = options.naming;
        boolean isLocal = naming.schedule() == null;
        Instant now = Instant.now();
        long started = backend.time.now();
        name = isLocal ? naming.nameLocally(now) : naming.askLeader(backend, key, now, options.maxWait);
        Frames.checkRun(key, name.id());
        log.named(name.id());
        rememberSeconds = Objects.requireNonNullElse(options.rememberSeconds, name.rememberSeconds());
        long sleep = name.early().minusNanos(backend.time.now() - started).toNanos();
        if (sleep > 0 && closed.await(sleep, TimeUnit.NANOSECONDS)) {
            throw new TicketingException(TicketingException.Reason.CLOSED);
        }
        Duration left = maxWait();
        if (!isLocal) left = left.minusNanos(waited());
        return left.isNegative() ? Duration.ZERO : left;
    }

    private Duration maxWait() {
        return Objects.requireNonNullElse(options.maxWait, name.maxWait());
    }

    /** Returns the ns since the call began, or since its tick or period if it was early. */
    private long waited() {
        return Math.max(0, backend.time.read().since(calledAt) - name.early().toNanos());
    }

    /** Returns the reply with the run's record, or null if the work is to be done. */
    private Step.Result begin(Ticket ticket) throws InterruptedException {
        // A call that is too late will not work, so it must not record a start, or set the due time back.
        boolean isInTime = !isTooLate();
        boolean recordsStart = options.policy == OnceOptions.Policy.AT_MOST_ONCE && isInTime;
        Attributes attributes = isInTime ? beginAttributes() : Attributes.PEEK;
        Step step =
                recordsStart
                        ? step(Step.Kind.BEGIN_AT_MOST_ONCE, label("started"), ticket, attributes)
                        : step(Step.Kind.BEGIN, "", ticket, attributes);
        Step.Result begun;
        try {
            begun = Sticky.runStep(backend, step, ticket.lease.remaining().toNanos());
        } catch (UnsupportedException refused) {
            throw refused.forCaller();
        }
        if (begun == null) throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
        log.warned(begun.attributes().get("warning"));
        if (begun.record() != null) return begun;
        isUnfinished = recordsStart;
        if (isTooLate()) {
            String message = "the call waited longer than a run is remembered (" + rememberSeconds + " s), so "
                    + key + "@" + name.id() + " may have run already";
            throw new TicketingException(TicketingException.Reason.TIMEOUT, message, "raise remember, or shorten the wait");
        }
        if (ticket.lease.isLost()) throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
        ticket.run = new Run(name, begun.attributes());
        return null;
    }

    private Attributes beginAttributes() {
        if (name.ticks() == null) return Attributes.DETAILS;
        return name.ticks().with("now", Instant.now().getEpochSecond()).with("grace", options.graceSeconds);
    }

    /** Returns whether another runner's record may have been written and have expired while this call waited. */
    private boolean isTooLate() {
        return waited() >= rememberSeconds * 1_000_000_000L;
    }

    private <T, E extends Exception> OnceResult<T> runAndRecord(Ticket ticket, Locker.Work<T, E> work)
            throws E, InterruptedException {
        isUnfinished = true;
        InterruptWatch interrupts = new InterruptWatch();
        T value;
        try {
            value = LeaseWatch.run(ticket, interrupts.around(work));
        } catch (Throwable failure) {
            // The next caller would be refused too, after repeating whatever the work has done.
            boolean isRefused = failure instanceof Unfinished.Refusal;
            if (isRefused && wasInterrupted(interrupts)) throw interrupted();
            // Closing fails the work's own calls, so its error may only mean that it was cut short.
            boolean isClosing = closed.getCount() == 0 && !isRefused;
            boolean isStopped = isClosing || failure instanceof InterruptedException || failure instanceof CancellationException
                    || wasInterrupted(interrupts) || ticket.lease.isLost();
            if (isStopped) throw failure;
            if (options.policy == OnceOptions.Policy.RETRY_FAILED && !isRefused) leaveToNextCaller(ticket);
            else finish(ticket, failure);
            throw failure;
        }
        // A loss interrupts the work too, and the finish reports that.
        if (!ticket.lease.isLost() && wasInterrupted(interrupts)) throw interrupted();
        return new OnceResult<>(true, value, finish(ticket, null), RunOutcome.OK);
    }

    /** Returns the exception for work that returned, but was interrupted. It clears the flag, as the JDK does. */
    static InterruptedException interrupted() {
        Thread.interrupted();
        String message = "the job was interrupted and has no record, but its work may be complete and may run again";
        InterruptedException interrupted = new InterruptedException(message);
        interrupted.initCause(new TicketingException(TicketingException.Reason.INDETERMINATE, message, null));
        return interrupted;
    }

    /** Work that catches an interrupt and returns has probably stopped early, whether or not it restores the flag. */
    private static boolean wasInterrupted(InterruptWatch interrupts) {
        return Thread.currentThread().isInterrupted() || interrupts.sawInterrupt();
    }

    /**
     * Writes the record, and returns its label. {@code failure} is what the work threw, or null.
     *
     * <p>Handles: a job that ends during an outage, and would be repeated by the next caller. The lease does not limit the
     * retries, because the cluster does not count the time without a leader, and refuses a finish whose grant has ended.
     */
    private String finish(Ticket ticket, Throwable failure) {
        String outcome = failure == null ? "ok" : "failed";
        Step step = step(Step.Kind.FINISH, label(outcome), ticket, Attributes.NONE.with("outcome", outcome));
        CompletableFuture<Step.Result> answer;
        synchronized (backend) {
            if (ticket.lease.isLost()) throw ticket.lease.lossException(TicketingException.Reason.LOCK_LOST);
            // The finish releases the lock, so the ticket must end first.
            ticket.lease.endLocally();
            long wait = AcquireOptions.shorter(maxWait(), AcquireOptions.FOREVER).toNanos();
            answer = backend.step(step, Math.max(Backend.FINISH_TIMEOUT, wait));
        }
        String refusal = awaitRecord(answer);
        if (refusal != null) {
            TicketingException unrecorded = new NotRecordedException(refusal);
            if (failure != null) unrecorded.addSuppressed(failure);
            throw unrecorded;
        }
        ticket.lease.released = CompletableFuture.completedFuture(ReleaseOutcome.RELEASED);
        isUnfinished = false;
        return step.label();
    }

    /** Returns the reason why the finish failed, or null. An interrupt ends it after 5 s, and keeps its flag. */
    private String awaitRecord(CompletableFuture<Step.Result> answer) {
        CompletableFuture<String> refusal = answer.handle((result, problem) -> problem == null ? null : problem.getMessage());
        try {
            try {
                return refusal.get(Backend.RELEASE_TIMEOUT, TimeUnit.NANOSECONDS);
            } catch (TimeoutException | ExecutionException overdue) {
                log.recordIsOverdue();
                return Answers.await(refusal);
            }
        } catch (InterruptedException interrupted) {
            // The work is done, so an interrupt must not cost the record in a short outage.
            synchronized (backend) {
                Time.Timer grace = backend.time.after(Backend.RELEASE_TIMEOUT, () -> {
                    refusal.complete("the call was interrupted before a leader answered");
                    answer.cancel(false);
                });
                answer.whenComplete((result, problem) -> grace.cancel());
            }
            Thread.currentThread().interrupt();
            return refusal.join();
        }
    }

    /** Reports a failure without recording it. If that fails, the ticket's release follows. */
    private void leaveToNextCaller(Ticket ticket) {
        Step step = step(Step.Kind.RETRY, label("failed"), ticket, Attributes.NONE.with("outcome", "failed").with("retry"));
        CompletableFuture<Step.Result> answer;
        synchronized (backend) {
            ticket.lease.endLocally();
            answer = backend.step(step, Backend.RELEASE_TIMEOUT);
        }
        if (answer.handle((result, problem) -> problem == null).join()) {
            ticket.lease.released = CompletableFuture.completedFuture(ReleaseOutcome.RELEASED);
        }
    }

    private Step step(Step.Kind kind, String label, Ticket ticket, Attributes attributes) {
        return new Step(kind, key, name.id(), label, rememberSeconds, ticket.lease.grant, 0, attributes);
    }

    /** Shortens the runner's name if necessary, on a character boundary. */
    private String label(String outcome) {
        byte[] bytes = Frames.labelBytes(runner);
        int end = Math.min(bytes.length, Frames.LABEL_BYTES_MAX - 1 - outcome.length());
        while (end < bytes.length && (bytes[end] & 0xc0) == 0x80) end--;
        return new String(bytes, 0, end, StandardCharsets.UTF_8) + " " + outcome;
    }

    private static String hostName() {
        try {
            String host = InetAddress.getLocalHost().getHostName();
            return host.substring(0, Math.min(host.length(), HOST_CHARS_MAX));
        } catch (IOException unresolved) {
            return System.getenv().getOrDefault("HOSTNAME", "");
        }
    }
}
