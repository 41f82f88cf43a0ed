package ticketing;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;

/**
 * Acquires several keys, one after the other. All callers use the same order, so they cannot deadlock. It is created
 * under the backend's lock.
 */
final class SetAcquisition extends Pending<TicketSet> {
    private final Backend backend;
    private final List<String> keys;
    private final AcquireOptions options;
    private final long deadline;
    private final List<Ticket> held = new ArrayList<>();

    /** The acquire of the next key; null while there is none. */
    private Acquisition next;

    /** Checks the keys, and returns them in the order in which they are acquired. */
    static List<String> sorted(Collection<String> keys) {
        List<String> different = keys.stream().distinct().toList();
        if (different.isEmpty() || different.size() > TicketSet.KEYS_MAX) {
            throw new IllegalArgumentException(
                    "1 to " + TicketSet.KEYS_MAX + " different keys are needed, not " + different.size());
        }
        different.forEach(Frames::keyBytes);
        // The order of strings differs from that of their bytes, which other languages use.
        return different.stream().sorted(Comparator.comparing(Frames::keyBytes, Arrays::compareUnsigned)).toList();
    }

    SetAcquisition(Backend backend, List<String> keys, AcquireOptions options) {
        this.backend = backend;
        this.keys = keys;
        this.options = options;
        deadline = Call.AcquireRequest.starting(keys.get(0), options, backend.time.now()).deadline();
        acquireNext();
    }

    private void acquireNext() {
        String key = keys.get(held.size());
        // An earlier key is renewed while the call waits. A maximum hold counts from each key's own grant.
        boolean usesCallersOptions = options.renew() || held.size() == keys.size() - 1;
        AcquireOptions keyOptions = usesCallersOptions ? options : options.withWorkBudget(Duration.ZERO).withRenew();
        long now = backend.time.now();
        // If the wait is used up, the other keys may still be free.
        Call.AcquireRequest request =
                now < deadline
                        ? new Call.AcquireRequest(key, keyOptions, deadline)
                        : Call.AcquireRequest.starting(key, keyOptions.withMaxWait(Duration.ZERO), now);
        next = new Acquisition(backend, request);
        next.answer.whenComplete(this::acquired);
    }

    private void acquired(Ticket ticket, Throwable failure) {
        if (failure != null) {
            next = null;
            fail(failure);
        } else if (!next.isUsable(ticket)) {
            fail(new TicketingException(TicketingException.Reason.INSUFFICIENT_LEASE));
        } else {
            next = null;
            held.add(ticket);
            ticket.lease.lossListener =
                    reason -> fail(ticket.lease.lossException(TicketingException.Reason.LEASE_OVER));
            if (answer.isDone()) return;
            if (held.size() < keys.size()) acquireNext();
            else allAcquired();
        }
    }

    private void allAcquired() {
        if (!options.renew()) held.forEach(ticket -> ticket.lease.stopAutoRenewal());
        TicketSet set = new TicketSet(backend, held);
        // An earlier lease may be a third used. If its renewal fails, the lease is insufficient.
        if (isUsable(set)) deliver(set);
        else set.renewEach(Lease::renewOnce).whenComplete((remaining, failure) -> deliver(set));
    }

    private void deliver(TicketSet set) {
        // The work starts only now, also under the keys that were granted earlier.
        held.forEach(ticket -> ticket.lease.startFirstBudget(options));
        answer.complete(set);
    }

    @Override
    boolean isUsable(TicketSet set) {
        return Acquisition.covers(set.shortestRemaining(), options);
    }

    @Override
    void abandon() {
        answer.cancel(false);
        if (next != null) next.abandon();
        held.forEach(Ticket::startRelease);
    }
}
