package ticketing;

import java.util.concurrent.CompletableFuture;

/**
 * A lock that the server gave to this client. {@code since} is a moment that is surely not after the
 * grant. {@code expired} is completed, under the backend's lock, when the lease is found to have ended. {@code
 * claim} is null for a server's grant at level 1, and in memory.
 */
record Grant(
        String key, long token, int leaseSeconds, ClockReading since, Claim claim, CompletableFuture<Void> expired) {
    Grant(String key, long token, int leaseSeconds, ClockReading since, Claim claim) {
        this(key, token, leaseSeconds, since, claim, new CompletableFuture<>());
    }

    /** Returns the duration of the lease in ns. */
    long lease() {
        return leaseSeconds * 1_000_000_000L;
    }

    /** Returns the same after a renewal, which never shortens a lease. */
    Grant renewed(Backend.Renewal renewal) {
        ClockReading moved = renewal.sentAt().plus(renewal.lasts() - lease());
        return moved.isAfter(since) ? new Grant(key, token, leaseSeconds, moved, claim, expired) : this;
    }

    /** Returns the ns that are surely left of the lease; 0 if it is over. */
    long remaining(ClockReading now) {
        return expired.isDone() ? 0 : Math.max(0, endsIn(now));
    }

    /** Returns the ns until the lease ends, which are negative afterwards. */
    long endsIn(ClockReading now) {
        return lease() - now.since(since);
    }
}
