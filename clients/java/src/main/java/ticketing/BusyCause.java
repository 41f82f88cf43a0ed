package ticketing;

/** The reason why a server is busy. A call with retry waits for each of these to pass, except {@link #STICKY_LIMIT}. */
public enum BusyCause {
    /** A limit or the identity's quota is reached. */
    LIMIT,
    /** The cluster is in quarantine after a recovery. */
    QUARANTINE,
    /** The leader's disk is full. */
    DISK_FULL,
    /** The limit of sticky locks and records of runs is reached (16,384 places and a reserve). */
    STICKY_LIMIT,
}
