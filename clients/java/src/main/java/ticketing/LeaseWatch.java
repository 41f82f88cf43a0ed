package ticketing;

import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** Interrupts the thread that made it at the lost signal, unless the work under the lease has ended before. */
final class LeaseWatch {
    private final Thread worker = Thread.currentThread();
    private boolean isEnded;
    private boolean hasInterrupted;

    /** Does work in this thread. If it fails after the loss of the lock, the loss is thrown instead. */
    static <T, E extends Exception> T run(Ticket ticket, Locker.Work<T, E> work) throws E, InterruptedException {
        LeaseWatch watch = new LeaseWatch(ticket);
        try {
            T value = work.run(ticket);
            Unfinished rest = new Unfinished(value);
            await(ticket.lease, rest.futures);
            rest.refuseLazyValues();
            return value;
        } catch (Throwable failure) {
            if (!ticket.lease.isLost()) throw failure;
            TicketingException over = ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
            over.addSuppressed(failure);
            throw over;
        } finally {
            watch.end();
        }
    }

    /** Waits for the rest of work that continues in other threads, which would otherwise run without the lock. */
    private static void await(Lease lease, List<Future<?>> rest) throws InterruptedException {
        boolean isJob = lease.grant.isJob();
        RuntimeException failure = null;
        for (Future<?> future : rest) {
            try {
                // Some futures throw for a pending interrupt even if they are done.
                if (isJob || !future.isDone()) future.get();
            } catch (ExecutionException | CancellationException ended) {
                RuntimeException next = failureOf(ended);
                if (failure == null || rank(next) > rank(failure)) failure = next;
            } catch (InterruptedException interrupted) {
                // Cancelling does not stop a CompletableFuture, so the release that follows gives the lost signal too.
                lease.signalsRelease = true;
                rest.forEach(part -> part.cancel(true));
                throw isJob ? RunCall.interrupted() : interrupted;
            }
        }
        // The caller of a block gets the futures with their errors. A job's record must tell whether it succeeded.
        if (isJob && failure != null) throw failure;
    }

    /** A part that fails, or an executor that shuts down, may cancel the other parts, so both outrank a cancellation. */
    private static int rank(RuntimeException failure) {
        if (failure.getCause() instanceof CancellationException) return 0;
        return failure instanceof CompletionException ? 2 : 1;
    }

    private static RuntimeException failureOf(Exception ended) {
        // A cancellation is wrapped too, or the call itself would look cancelled.
        Throwable cause = ended instanceof CancellationException ? ended : ended.getCause();
        if (!(cause instanceof InterruptedException)) return new CompletionException(cause);
        // Its own executor was shut down, so it has not failed.
        CancellationException stopped = new CancellationException("the rest of the work was stopped");
        stopped.initCause(cause);
        return stopped;
    }

    LeaseWatch(Ticket ticket) {
        ticket.lease.isBlock = true;
        // In the timer's own thread: no pool, however busy, delays the interrupt.
        ticket.lease.loss.thenRun(this::interrupt);
    }

    private synchronized void interrupt() {
        if (isEnded) return;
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
