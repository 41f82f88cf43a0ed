package ticketing;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** Interrupts the thread that made it at the lost signal, unless the work under the lease has ended before. */
final class LeaseWatch {
    private final Thread worker = Thread.currentThread();
    private final LossReport report;
    private boolean isEnded;
    private boolean hasInterrupted;

    /** Does work in this thread. If it fails after the loss of the lock, the loss is thrown instead. */
    static <T, E extends Exception> T run(Ticket ticket, Locker.Work<T, E> work) throws E, InterruptedException {
        LeaseWatch watch = new LeaseWatch(ticket);
        try {
            T value = work.run(ticket);
            if (value instanceof CompletionStage<?> stage) await(ticket.lease, stage.toCompletableFuture());
            else if (value instanceof Future<?> future) await(ticket.lease, future);
            return value;
        } catch (Throwable failure) {
            if (!ticket.lease.isLostBeforeRelease()) throw failure;
            TicketingException over = ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
            over.addSuppressed(failure);
            throw over;
        } finally {
            watch.end();
        }
    }

    /** Waits for the rest of work that continues in other threads, which would otherwise run without the lock. */
    private static void await(Lease lease, Future<?> rest) throws InterruptedException {
        try {
            rest.get();
        } catch (ExecutionException failure) {
            Throwable cause = failure.getCause();
            boolean isStopped = cause instanceof InterruptedException || cause instanceof CancellationException;
            if (!isStopped) throw new CompletionException(cause);
            // Its own executor was shut down, so it has not failed.
            CancellationException stopped = new CancellationException("the rest of the work was stopped");
            stopped.initCause(cause);
            throw stopped;
        } catch (InterruptedException interrupted) {
            // One of those threads may release the lock, as the last step of the work.
            if (lease.isReleasedFromOutside()) return;
            // Cancelling does not stop a CompletableFuture, so the release that follows gives the lost signal too.
            lease.isOutsideWork = () -> true;
            rest.cancel(true);
            throw interrupted;
        }
    }

    LeaseWatch(Ticket ticket) {
        report = ticket.report;
        ticket.lease.isOutsideWork = () -> Thread.currentThread() != worker;
        // In the timer's own thread: no pool, however busy, delays the interrupt.
        ticket.lease.loss.thenRun(this::interrupt);
    }

    private synchronized void interrupt() {
        if (isEnded) return;
        report.markSeen();
        hasInterrupted = true;
        worker.interrupt();
    }

    /** The work has ended. Returns whether it was interrupted by this, and takes that back. */
    synchronized boolean end() {
        isEnded = true;
        if (hasInterrupted) {
            Thread.interrupted();
            InterruptWatch.forgetInterrupt();
        }
        return hasInterrupted;
    }
}
