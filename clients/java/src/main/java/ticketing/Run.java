package ticketing;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/**
 * One call of {@link Client#once}: acquire the job's key, begin, do the work, finish.
 *
 * <p>It handles a runner that is replaced: each step is fenced by the grant on the job's key, and the finish writes the
 * record and releases that grant together. So the next holder of the key either sees the record or must do the work.
 */
final class Run {
    private static final int HOST_CHARS_MAX = 64;

    /** Is looked up once, because that may ask a name server. */
    private static final String PROCESS = hostName() + ":" + ProcessHandle.current().pid();

    private final Backend backend;
    private final String key;
    private final OnceOptions options;
    private final String id;
    private final AcquireOptions lock;
    private final String who;
    private final ClockReading calledAt;
    private final RunLog log;

    /** True from the start of the work, or the record of that start, until the outcome is recorded. */
    private boolean isUnfinished;

    Run(Backend backend, String key, OnceOptions options) {
        this.backend = backend;
        this.key = key;
        this.options = options;
        calledAt = backend.time().read();
        id = options.runId(Instant.now());
        lock = options.lock();
        who = lock.label().isEmpty() ? PROCESS : lock.label();
        Frames.wordBytes("key with its @id", key + "@" + id, Frames.KEY_BYTES_MAX);
        log = new RunLog(backend, key, id);
    }

    <T, E extends Exception> OnceResult<T> perform(Nesting nesting, Locker.Work<T, E> work)
            throws E, InterruptedException {
        if (options.periodSeconds > Step.LEASE_MAX.getSeconds()) log.periodOutlastsRecord();
        Ticket ticket = acquire(nesting);
        try {
            String record = begin(ticket);
            if (record == null) return runAndRecord(ticket, work);
            log.skipped(record);
            return new OnceResult<>(false, null, record);
        } finally {
            Answers.beforeExit(ticket.startRelease());
            if (isUnfinished) log.unfinished(options.policy);
        }
    }

    private Ticket acquire(Nesting nesting) throws InterruptedException {
        var request = Call.AcquireRequest.starting(key, lock.withLabel(who), backend.time().now()).atLevel3("");
        log.waitStarted();
        try {
            return nesting.await(backend, List.of(key), lock, () -> new Acquisition(backend, request), List::of);
        } finally {
            log.waitEnded();
        }
    }

    /** Returns the label of the run's record, or null if the work is to be done. */
    private String begin(Ticket ticket) throws InterruptedException {
        // A call that is too late will not work, so it must not record a start.
        boolean recordsStart = options.policy == OnceOptions.Policy.AT_MOST_ONCE && !isTooLate();
        Step step =
                recordsStart
                        ? step(Step.Kind.BEGIN_AT_MOST_ONCE, label("started"), ticket)
                        : step(Step.Kind.BEGIN, "", ticket);
        Step.Result begun = Sticky.await(backend, step, ticket.remaining().toNanos());
        if (begun == null) throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
        if (begun.record() != null) return begun.record();
        isUnfinished = recordsStart;
        if (isTooLate()) {
            String message = "the call waited longer than a run is remembered (" + options.rememberSeconds + " s), so "
                    + key + "@" + id + " may have run already";
            throw new TicketingException(TicketingException.Reason.TIMEOUT, message, "raise remember, or shorten the wait");
        }
        if (ticket.isLost()) throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
        return null;
    }

    /** Returns whether another runner's record may have been written and have expired while this call waited. */
    private boolean isTooLate() {
        return backend.time().read().since(calledAt) >= options.rememberSeconds * 1_000_000_000L;
    }

    private <T, E extends Exception> OnceResult<T> runAndRecord(Ticket ticket, Locker.Work<T, E> work)
            throws E, InterruptedException {
        isUnfinished = true;
        InterruptWatch interrupts = new InterruptWatch();
        T value;
        try {
            value = LeaseWatch.run(ticket, interrupts.around(work));
        } catch (Throwable failure) {
            boolean isStopped = failure instanceof InterruptedException || failure instanceof CancellationException
                    || isCancelled(interrupts) || ticket.isLost();
            if (!isStopped && options.policy != OnceOptions.Policy.RETRY_FAILED) finish(ticket, failure);
            throw failure;
        }
        // A loss interrupts the work too, and the finish reports that.
        if (!ticket.isLost() && isCancelled(interrupts)) {
            Thread.interrupted();
            throw new InterruptedException("the work was interrupted, so its outcome is not recorded");
        }
        String label = finish(ticket, null);
        if (interrupts.sawInterrupt()) log.recordedAfterInterrupt();
        return new OnceResult<>(true, value, label);
    }

    /**
     * An interrupt that the work has cleared counts only while the JVM exits. At other times it may be the work's own, such
     * as a time limit on one step, and the run may be complete.
     */
    private static boolean isCancelled(InterruptWatch interrupts) {
        return Thread.currentThread().isInterrupted() || interrupts.sawInterrupt() && Answers.isExiting();
    }

    /** Writes the record, and returns its label. {@code failure} is what the work threw, or null. */
    private String finish(Ticket ticket, Throwable failure) {
        Step step = step(Step.Kind.FINISH, label(failure == null ? "ok" : "failed"), ticket);
        CompletableFuture<Step.Result> answer;
        synchronized (backend) {
            long left = ticket.lease.left();
            if (ticket.isLost()) throw ticket.lease.lossException(TicketingException.Reason.LOCK_LOST);
            // The finish releases the lock, so the ticket must end first.
            ticket.lease.end();
            answer = backend.step(step, left + Backend.RELEASE_TIMEOUT);
        }
        // The work is done, so an interrupt must not end this wait.
        Throwable refusal = answer.handle((result, problem) -> problem).join();
        if (refusal != null) {
            TicketingException unrecorded = new NotRecordedException(refusal.getMessage());
            if (failure != null) unrecorded.addSuppressed(failure);
            throw unrecorded;
        }
        ticket.lease.released = CompletableFuture.completedFuture(ReleaseOutcome.RELEASED);
        isUnfinished = false;
        return step.label();
    }

    private Step step(Step.Kind kind, String label, Ticket ticket) {
        return new Step(kind, key, id, label, options.rememberSeconds, ticket.lease.grant);
    }

    /** Shortens the runner's name if necessary, on a character boundary. */
    private String label(String outcome) {
        byte[] bytes = Frames.labelBytes(who);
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
