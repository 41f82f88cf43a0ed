package ticketing;

/** Interrupts the thread that made it when a lease is over, unless the work under it has ended before. */
final class LeaseWatch {
    private final Thread worker = Thread.currentThread();
    private final LossReport report;
    private boolean isEnded;
    private boolean hasInterrupted;

    /** Does work in this thread. If it fails after the loss of the lock, the loss is thrown instead. */
    static <T, E extends Exception> T run(Ticket ticket, Locker.Work<T, E> work) throws E, InterruptedException {
        LeaseWatch watch = new LeaseWatch(ticket);
        try {
            return work.run(ticket);
        } catch (Throwable failure) {
            if (!ticket.isLost()) throw failure;
            TicketingException over = ticket.lease.lossException(TicketingException.Reason.LEASE_OVER);
            over.addSuppressed(failure);
            throw over;
        } finally {
            watch.end();
        }
    }

    LeaseWatch(Ticket ticket) {
        report = ticket.report;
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
        if (hasInterrupted) Thread.interrupted();
        return hasInterrupted;
    }
}
