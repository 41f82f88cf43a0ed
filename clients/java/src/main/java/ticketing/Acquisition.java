package ticketing;

import java.time.Duration;

/** An acquire on its way to a ticket. It is created under the backend's lock. */
final class Acquisition extends Pending<Ticket> {
    private final Backend backend;
    private final Call.Acquire call;
    private Ticket ticket;

    Acquisition(Backend backend, Call.AcquireRequest request) {
        this.backend = backend;
        call = backend.acquire(request);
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

    static boolean covers(Duration remaining, AcquireOptions options) {
        return !remaining.isZero() && remaining.compareTo(options.workBudget()) >= 0;
    }

    @Override
    void abandon() {
        if (ticket != null) ticket.lease.endLocally();
        backend.abandon(call);
    }
}
