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
 * One call of {@link Client#once}, which runs in its caller's thread. A <i>job</i> is a key, a <i>run</i> is one
 * occurrence of it, such as tonight's backup, and its <i>record</i> on the cluster makes later callers skip it.
 * {@link #perform} takes these steps:
 *
 * <ol>
 *   <li><i>Name</i> the run: find its id, which is given, or follows from a period or a schedule. A call that is
 *       slightly early for its period or <i>tick</i> (a time at which the schedule fires) sleeps until then, or a daily
 *       job would read yesterday's date. It then continues as if it had been made on time.
 *   <li>Acquire the job's key. Its holder is the <i>runner</i>, and other callers wait here as <i>standbys</i>.
 *   <li><i>Begin</i>: ask the leader whether the run has a record. If it has, skip the work.
 *   <li>Do the work, under a renewed lock.
 *   <li><i>Finish</i>: write the record, and release the key.
 * </ol>
 *
 * <p>Handles: a runner that has lost its lock, and was replaced. The server refuses a begin or finish whose grant has
 * ended, and a finish writes the record and releases the grant together. So the next holder of the key either sees the
 * record or must do the work.
 */
final class RunCall {
    private static final int HOST_CHARS_MAX = 64;

    /** The default name of the runner. It is looked up once, because that may need a name server. */
    private static final String PROCESS = hostName() + ":" + ProcessHandle.current().pid();

    private final Backend backend;
    /** Opens when the client is closed. */
    private final CountDownLatch closed;
    private final String key;
    private final OnceOptions options;
    private final AcquireOptions lockOptions;
    /** Who runs the job, for the labels of the lock and the record. */
    private final String runner;
    private final ClockReading calledAt;
    private final RunLog log;

    // These two are set once the run is named. rememberSeconds is how long its record is kept.
    private RunNaming.Name name;

    private long rememberSeconds;

    /**
     * True from the start of the work, or from an at-most-once record of that start, until the outcome is recorded. If
     * it is still true when the call ends, {@link #perform} logs a warning.
     */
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
        // From here on the job keeps its connections, even if the client is closed.
        backend.countJobs(1);
        try {
            Step.Result recorded = begin(ticket);
            if (recorded == null) return runAndRecord(ticket, work);
            RunOutcome outcome = recorded.attributes().outcome();
            log.skipped(recorded.record(), outcome);
            return new OnceResult<>(false, null, recorded.record(), outcome);
        } finally {
            // This sends nothing if a finish has already released the key.
            Answers.beforeExit(ticket.startRelease());
            backend.countJobs(-1);
            if (isUnfinished) log.unfinished(options.policy);
        }
    }

    /** Names the run, and waits for the job's key. */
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
        // early() counts from the start of this method, so subtract the time that the naming took.
        long sleep = name.early().minusNanos(backend.time.now() - started).toNanos();
        if (sleep > 0 && closed.await(sleep, TimeUnit.NANOSECONDS)) {
            throw new TicketingException(TicketingException.Reason.CLOSED);
        }
        Duration left = maxWait();
        // Only the leader can evaluate a schedule. The time spent asking it counts against the wait.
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

    /** Begins the run. Returns the reply if the run already has a record, or null if this call must do the work. */
    private Step.Result begin(Ticket ticket) throws InterruptedException {
        // A call is too late if it has waited for as long as a record is kept. It will not do the work, so it only
        // peeks: it asks for the record without beginning the run. It must not record a start, or move the job's due
        // time back.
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
        // The server refused the step, because the grant on the job's key has ended.
        if (begun == null) throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
        log.warned(begun.attributes().get("warning"));
        if (begun.record() != null) return begun;
        isUnfinished = recordsStart;
        // A call that only peeked fails here. So does one that became too late while its begin waited for a leader.
        if (isTooLate()) {
            String message = "the call waited longer than a run is remembered (" + rememberSeconds + " s), so "
                    + key + "@" + name.id() + " may have run already";
            throw new TicketingException(TicketingException.Reason.TIMEOUT, message, "raise remember, or shorten the wait");
        }
        if (ticket.lease.isLost()) throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
        ticket.run = new Run(name, begun.attributes());
        return null;
    }

    /**
     * Returns the times by which the cluster orders runs and notices an overdue job. A run with a given id has none. It
     * sends the flag {@code DETAILS} instead, because a reply has attributes only if its request had one.
     */
    private Attributes beginAttributes() {
        if (name.ticks() == null) return Attributes.DETAILS;
        return name.ticks().with("now", Instant.now().getEpochSecond()).with("grace", options.graceSeconds);
    }

    /** Returns whether another runner's record may have been written and have expired while this call waited. */
    private boolean isTooLate() {
        return waited() >= rememberSeconds * 1_000_000_000L;
    }

    /**
     * Does the work, and records how it ended. No outcome is recorded after an interrupt, after the loss of the lock,
     * or if the work throws after the client was closed. A standby then repeats the run, unless it is at-most-once and
     * so already recorded as started.
     */
    private <T, E extends Exception> OnceResult<T> runAndRecord(Ticket ticket, Locker.Work<T, E> work)
            throws E, InterruptedException {
        isUnfinished = true;
        InterruptWatch interrupts = new InterruptWatch();
        T value;
        try {
            value = LeaseWatch.run(ticket, interrupts.around(work));
        } catch (Throwable failure) {
            // True if the work returned a lazy value, such as a stream, which would run only after the release. That is
            // recorded as failed even with withRetryFailed or after a close, because the next caller would repeat the
            // work only to be refused too.
            boolean isRefused = failure instanceof Unfinished.Refusal;
            if (isRefused && wasInterrupted(interrupts)) throw interrupted();
            // Closing the client fails the work's own calls, so its error may only mean that it was cut short.
            boolean isClosing = closed.getCount() == 0 && !isRefused;
            // True if the work may have been stopped from outside, by a close, an interrupt, a cancellation or a lost
            // lock. Its error then does not show that the job has failed, so no outcome is recorded.
            boolean isStopped = isClosing || failure instanceof InterruptedException || failure instanceof CancellationException
                    || wasInterrupted(interrupts) || ticket.lease.isLost();
            if (isStopped) throw failure;
            if (options.policy == OnceOptions.Policy.RETRY_FAILED && !isRefused) leaveToNextCaller(ticket);
            else finish(ticket, failure);
            throw failure;
        }
        // No outcome is recorded for work that returns after an interrupt. If the lock is lost, the interrupt may be
        // the client's own, so continue to finish(), which reports the loss.
        if (!ticket.lease.isLost() && wasInterrupted(interrupts)) throw interrupted();
        return new OnceResult<>(true, value, finish(ticket, null), RunOutcome.OK);
    }

    /**
     * Returns the exception for work that returned after an interrupt. It clears the thread's flag, as the JDK does.
     */
    static InterruptedException interrupted() {
        Thread.interrupted();
        String message = "the job was interrupted and has no record, but its work may be complete and may run again";
        InterruptedException interrupted = new InterruptedException(message);
        interrupted.initCause(new TicketingException(TicketingException.Reason.INDETERMINATE, message, null));
        return interrupted;
    }

    /**
     * Returns whether the thread was interrupted during the work. The watch usually sees that even if the work has
     * cleared the flag. Work that catches an interrupt and returns has probably stopped early.
     */
    private static boolean wasInterrupted(InterruptWatch interrupts) {
        return Thread.currentThread().isInterrupted() || interrupts.sawInterrupt();
    }

    /**
     * Writes the record and releases the job's key, in one step. Returns the record's label. {@code failure} is what
     * the work threw, or null.
     *
     * <p>Handles: a job that ends during an outage, and would be repeated by the next caller. The finish is retried
     * even past the end of the lease. That is useful because the cluster does not count the time without a leader, and
     * safe because it refuses a finish whose grant has ended.
     */
    private String finish(Ticket ticket, Throwable failure) {
        String outcome = failure == null ? "ok" : "failed";
        Step step = step(Step.Kind.FINISH, label(outcome), ticket, Attributes.NONE.with("outcome", outcome));
        CompletableFuture<Step.Result> answer;
        synchronized (backend) {
            if (ticket.lease.isLost()) throw ticket.lease.lossException(TicketingException.Reason.LOCK_LOST);
            // The finish releases the lock. End the lease first, or a renewal could take that release for a loss.
            ticket.lease.endLocally();
            // Retry for as long as the call may wait for the key, but at least for FINISH_TIMEOUT, ten minutes.
            long wait = AcquireOptions.shorter(maxWait(), AcquireOptions.FOREVER).toNanos();
            answer = backend.step(step, Math.max(Backend.FINISH_TIMEOUT, wait));
        }
        String refusal = awaitRecord(answer);
        if (refusal != null) {
            TicketingException unrecorded = new NotRecordedException(refusal);
            if (failure != null) unrecorded.addSuppressed(failure);
            throw unrecorded;
        }
        // The finish has released the key, so the ticket must not send a release of its own.
        ticket.lease.released = CompletableFuture.completedFuture(ReleaseOutcome.RELEASED);
        isUnfinished = false;
        return step.label();
    }

    /**
     * Waits for the reply to a finish, and returns why it failed, or null on success. It logs a warning after 5 s. An
     * interrupt limits the wait to another 5 s, and the thread keeps its flag.
     */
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

    /**
     * Reports a failure and releases the job's key, but writes no record, so that the next caller repeats the run. If
     * this step fails, {@link #perform} releases the ticket as usual.
     */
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

    /**
     * Returns a record's label, such as {@code web-1:4711 ok}. It shortens the runner's name if the label is too long.
     */
    private String label(String outcome) {
        byte[] bytes = Frames.labelBytes(runner);
        int end = Math.min(bytes.length, Frames.LABEL_BYTES_MAX - 1 - outcome.length());
        // Do not cut inside a UTF-8 character.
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
