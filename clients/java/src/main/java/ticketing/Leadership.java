package ticketing;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** An election that was won: an exclusive lock that renews itself until its holder resigns. */
public final class Leadership implements AutoCloseable {
    /** A lease that outlasts a failover of the cluster. */
    public static final Duration DEFAULT_LEASE = Duration.ofSeconds(10);

    final Ticket ticket;

    Leadership(Ticket ticket) {
        this.ticket = ticket;
        // Another thread may resign while the leader's work runs, so a release must stop that work too.
        ticket.lease.signalsRelease = true;
    }

    /** Returns the fencing token of this leadership, see {@link Ticket#token}. */
    public long token() {
        return ticket.token();
    }

    /** Returns the time for which this candidate surely still leads, see {@link Ticket#remaining}. */
    public Duration remaining() {
        return ticket.remaining();
    }

    /**
     * Returns whether the leadership is lost or was resigned. Call this before each step. With the default lease, the answer is
     * true once 6.7 s have passed since the last renewal, so a pause of 4.5 s can be enough: see {@link Ticket#isLost}.
     */
    public boolean isLost() {
        return ticket.isLost();
    }

    /** Returns a future that is completed when the leadership is lost or resigned, see {@link Ticket#lost}. */
    public CompletableFuture<Loss> lost() {
        return ticket.lost();
    }

    /**
     * Ends the leadership, and lets the next candidate take over. It first gives the lost signal, with {@link Loss#RELEASED},
     * so that the leader's work stops. Otherwise it works like {@link Ticket#release}.
     */
    public ReleaseOutcome resign() throws InterruptedException {
        return ticket.release();
    }

    /** Resigns in the background, and throws after a loss that the program has not seen: see {@link Ticket#close}. */
    @Override
    public void close() {
        ticket.close();
    }
}
