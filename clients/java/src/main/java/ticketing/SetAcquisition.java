package ticketing;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;

/**
 * One call of {@link Locker#lockAll}. It acquires the keys one after the other under one deadline, and renews the
 * earlier ones while it waits. All callers use the same order, so they cannot deadlock. If an acquire fails or an
 * earlier key is lost, it releases all that it holds.
 *
 * <p>The caller may give a <i>work budget</i>, the time that its work needs to finish a step or to stop. Every key must
 * then have that much of its lease left when the set is returned. The budget also decides how long before the end of
 * its lease a renewed key counts as lost: see {@link Lease}.
 *
 * <p>The constructor needs the backend's lock.
 */
final class SetAcquisition extends Pending<TicketSet> {
    private final Backend backend;
    private final List<String> keys;
    private final AcquireOptions options;
    private final long deadline;
    /** The tickets so far, in the order of {@code keys}. */
    private final List<Ticket> held = new ArrayList<>();

    /** The acquire in progress, or null. */
    private Acquisition next;

    /** Checks the keys, and returns them in the order in which they are acquired. */
    static List<String> sorted(Collection<String> keys) {
        List<String> different = keys.stream().distinct().toList();
        if (different.isEmpty() || different.size() > TicketSet.KEYS_MAX) {
            throw new IllegalArgumentException(
                    "1 to " + TicketSet.KEYS_MAX + " different keys are needed, not " + different.size());
        }
        different.forEach(Frames::keyBytes);
        // Sort by UTF-8 bytes, as the libraries of other languages do. Java's order of strings differs from that.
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
        // Every key but the last must be renewed while the call waits. If the caller asked for no renewal, it is added
        // here, with a budget of zero, so that the key counts as lost only at the end of its lease, as without renewal.
        // A limit set by withMaxHold counts from each key's own grant.
        boolean usesCallersOptions = options.renew() || held.size() == keys.size() - 1;
        AcquireOptions keyOptions = usesCallersOptions ? options : options.withWorkBudget(Duration.ZERO).withRenew();
        long now = backend.time.now();
        // Once the wait is used up, each remaining key still gets one immediate try, because it may be free.
        Call.AcquireRequest request =
                now < deadline
                        ? new Call.AcquireRequest(key, keyOptions, deadline)
                        : Call.AcquireRequest.starting(key, keyOptions.withMaxWait(Duration.ZERO), now);
        next = new Acquisition(backend, request);
        next.answer.whenComplete(this::acquired);
    }

    /** Handles the result for one key, and continues with the next. */
    private void acquired(Ticket ticket, Throwable failure) {
        if (failure != null) {
            next = null;
            fail(failure);
        } else if (!next.isUsable(ticket)) {
            // The acquire stays in next, so that abandon() gives its grant back.
            fail(new TicketingException(TicketingException.Reason.INSUFFICIENT_LEASE));
        } else {
            next = null;
            held.add(ticket);
            // Until the set is complete, losing this key fails the whole call.
            ticket.lease.lossListener =
                    reason -> fail(ticket.lease.lossException(TicketingException.Reason.LEASE_OVER));
            if (answer.isDone()) return;
            if (held.size() < keys.size()) acquireNext();
            else allAcquired();
        }
    }

    /** Builds the set, and stops the renewals that only served the wait. */
    private void allAcquired() {
        if (!options.renew()) held.forEach(ticket -> ticket.lease.stopAutoRenewal());
        TicketSet set = new TicketSet(backend, held);
        // An earlier key may have used a third of its lease since its last renewal, and no longer cover the work
        // budget. Then renew all keys once. If that fails, Pending finds the set unusable, and reports an insufficient
        // lease.
        if (isUsable(set)) deliver(set);
        else set.renewEach(Lease::renewOnce).whenComplete((remaining, failure) -> deliver(set));
    }

    private void deliver(TicketSet set) {
        // Near a maximum hold, the lost signal waits until the work has had one full budget, unless the hold ends
        // first. The work starts only now, so that budget counts from here for the earlier keys too.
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
