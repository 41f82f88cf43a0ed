package ticketing;

import java.time.Duration;

/**
 * Turns one acquire call into a {@link Ticket}. It starts the call on the backend, and wraps the grant as soon as that
 * arrives, so that renewal does not wait for the caller's thread. {@link Pending} then hands the ticket to the caller.
 *
 * <p>The constructor needs the backend's lock.
 */
final class Acquisition extends Pending<Ticket> {
    private final Backend backend;
    private final Call.Acquire call;
    /** Null until the grant has arrived. */
    private Ticket ticket;

    Acquisition(Backend backend, Call.AcquireRequest request) {
        this.backend = backend;
        call = backend.acquire(request);
        // If this client holds the key itself, the call may be waiting for its own caller. The holdings then log a
        // warning after 30 s, and add a note to a timeout.
        backend.holdings.warnIfBlocked(call, backend.time);
        call.answer.whenComplete(
                (grant, failure) -> {
                    if (failure != null) {
                        answer.completeExceptionally(backend.holdings.explain(request, failure));
                        return;
                    }
                    ticket = new Ticket(grant, backend);
                    ticket.lease.isExclusive = request.options().limit() == 1;
                    if (grant.renews()) ticket.lease.startAutoRenewal(request.options());
                    answer.complete(ticket);
                });
    }

    @Override
    boolean isUsable(Ticket granted) {
        return covers(granted.lease.remaining(), call.request.options());
    }

    /** Returns whether what remains of a lease covers the caller's work budget, the time that its work needs. */
    static boolean covers(Duration remaining, AcquireOptions options) {
        return !remaining.isZero() && remaining.compareTo(options.workBudget()) >= 0;
    }

    @Override
    void abandon() {
        // Only stop the ticket's timers here. The backend gives the grant back.
        if (ticket != null) ticket.lease.endLocally();
        backend.abandon(call);
    }
}
