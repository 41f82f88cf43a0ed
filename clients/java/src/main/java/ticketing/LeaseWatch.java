package ticketing;

/** Interrupts the thread that made it when a lease is over, unless the work under it has ended before. */
final class LeaseWatch {
    private final Thread worker = Thread.currentThread();
    private boolean isEnded;
    private boolean hasInterrupted;

    LeaseWatch(Ticket ticket) {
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
        if (hasInterrupted) Thread.interrupted();
        return hasInterrupted;
    }
}
