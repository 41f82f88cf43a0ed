package ticketing;

import java.util.concurrent.CompletableFuture;

/**
 * A lock that the server gave to this client. {@code since} is a moment that is surely not after the
 * grant. {@code expired} is completed, under the backend's lock, when the lease is found to have ended.
 */
record Grant(String key, long token, int leaseSeconds, ClockReading since, CompletableFuture<Void> expired) {
    Grant(String key, long token, int leaseSeconds, ClockReading since) {
        this(key, token, leaseSeconds, since, new CompletableFuture<>());
    }

    /** Returns the ns that are surely left of the lease; 0 if it is over. */
    long remaining(ClockReading now) {
        return expired.isDone() ? 0 : Math.max(0, leaseSeconds * 1_000_000_000L - now.since(since));
    }
}
