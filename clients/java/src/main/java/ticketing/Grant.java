package ticketing;

import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;

/**
 * A lock that the server gave to this client. {@code since} is a moment that is surely not after the
 * grant. {@code expired} is completed, under the backend's lock, when the lease is found to have ended. {@code
 * claim} is null in memory, and at protocol level 1. The lock counts as lost {@code margin} ns before the lease ends.
 * {@code renews} is true if it is to be renewed automatically, and {@code isJob} if it is the key of a run.
 */
record Grant(
        String key,
        long token,
        OptionalInt slot,
        int leaseSeconds,
        boolean renews,
        long margin,
        boolean isJob,
        ClockReading since,
        Claim claim,
        CompletableFuture<Void> expired) {
    /** Returns the ns between renewals, which leave time for two more tries before the lost signal. */
    long renewalInterval() {
        return (lease() - margin) / 3;
    }

    /** Returns the duration of the lease in ns. */
    long lease() {
        return leaseSeconds * 1_000_000_000L;
    }

    /** Returns the same after a renewal, which never shortens a lease. */
    Grant renewed(Backend.Renewal renewal) {
        ClockReading moved = renewal.sentAt().plus(renewal.lasts() - lease());
        if (!moved.isAfter(since)) return this;
        return new Grant(key, token, slot, leaseSeconds, renews, margin, isJob, moved, claim, expired);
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
