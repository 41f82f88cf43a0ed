package ticketing;

/** The reason why a server is busy. It passes, so a retry may succeed. */
public enum BusyCause {
    /** A limit or the identity's quota is reached. */
    LIMIT,
    /** The cluster is in quarantine after a recovery. */
    QUARANTINE,
    /** The leader's disk is full. */
    DISK_FULL,
}
