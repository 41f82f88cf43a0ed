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
    private final String who;

    Run(Backend backend, String key, OnceOptions options) {
        this.backend = backend;
        this.key = key;
        this.options = options;
        id = options.id != null ? options.id : Long.toString(Instant.now().getEpochSecond() / options.periodSeconds);
        who = options.lock.label().isEmpty() ? PROCESS : options.lock.label();
        Frames.wordBytes("key with its @id", key + "@" + id, Frames.KEY_BYTES_MAX);
    }

    <T, E extends Exception> OnceResult<T> perform(Nesting nesting, Locker.Work<T, E> work)
            throws E, InterruptedException {
        var request = Call.AcquireRequest.starting(key, options.lock.withLabel(who), backend.time().now()).atLevel3("");
        Ticket ticket =
                nesting.await(backend, List.of(key), options.lock, () -> new Acquisition(backend, request), List::of);
        try {
            String record = begin(ticket);
            if (record != null) return new OnceResult<>(false, null, record);
            T value;
            try {
                value = LeaseWatch.run(ticket, work);
            } catch (Throwable failure) {
                boolean isStopped = failure instanceof InterruptedException || failure instanceof CancellationException
                        || Thread.currentThread().isInterrupted() || ticket.isLost();
                if (!isStopped && options.policy != OnceOptions.Policy.RETRY_FAILED) finish(ticket, failure);
                throw failure;
            }
            return new OnceResult<>(true, value, finish(ticket, null));
        } finally {
            Answers.beforeExit(ticket.startRelease());
        }
    }

    /** Returns the label of the run's record, or null if the work is to be done. */
    private String begin(Ticket ticket) throws InterruptedException {
        Step step =
                options.policy == OnceOptions.Policy.AT_MOST_ONCE
                        ? step(Step.Kind.BEGIN_AT_MOST_ONCE, label("started"), ticket)
                        : step(Step.Kind.BEGIN, "", ticket);
        Step.Result begun = Sticky.await(backend, step, ticket.remaining().toNanos());
        if (begun != null && (begun.record() != null || !ticket.isLost())) return begun.record();
        throw ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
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
