package ticketing;

/**
 * A client with a lock table of its own, for testing programs that use locks. It is a real client in everything
 * but the network. Leases expire in real time, or when the test calls {@link #expire}. It checks only that a
 * schedule has five fields or is a known macro, treats it as {@code * * * * *}, and does not sleep until a tick.
 * It orders runs by arrival, not by their ticks. Its tokens start at the time in microseconds since 1970, so they
 * exceed those of an earlier client.
 */
public final class MemoryClient extends Client {
    private final MemoryTable table;

    /** Creates a client in which no lock is held. */
    public MemoryClient() {
        this(new MemoryTable());
    }

    private MemoryClient(MemoryTable table) {
        super(table);
        this.table = table;
    }

    /** Ends the leases on {@code key} now, as if they had run out. Returns whether the lock was held. */
    public boolean expire(String key) {
        return table.expire(key);
    }

    /**
     * Makes the next attempt to acquire fail for this reason, such as {@code BUSY} or {@code INDETERMINATE}. It then
     * holds nothing. Failures queue up, and a call that retries consumes those that it would retry with a server.
     */
    public void failNext(TicketingException.Reason reason) {
        table.failNext(reason);
    }
}
