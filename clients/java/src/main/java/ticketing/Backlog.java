package ticketing;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;

/**
 * Keeps resending the releases and withdrawals that got no reply in their first 5 s, for calls with the retry option. A
 * <i>withdrawal</i> ends whatever a failed or cancelled acquire may hold or wait for. All methods need the dispatcher's
 * lock.
 *
 * <p>Handles: a key that stays locked for the rest of its lease, because its holder finished during an outage. The
 * request is repeated until a leader replies. It names the call's secret {@link Claim}, so however late it arrives, it
 * cannot end another call's grant.
 *
 * <p>Sticky locks and runs are left out, because a late release could overtake a run's finish, and the run would lose
 * its record. Neither closing the client nor the JVM's exit waits for the backlog.
 */
final class Backlog {
    /**
     * The ns for which a request is resent. This is well above the longest lease, because a lease does not count the
     * time without a leader.
     */
    private static final long TIMEOUT = 600_000_000_000L;

    /** The maximum number of waiting requests: as many as the locks that a cluster can hold. */
    private static final int WAITING_MAX = 65_536;

    /**
     * The maximum number of requests in flight. A server pauses reading when 512 releases, withdrawals and renewals are
     * in flight, so the backlog leaves most of that room to the others.
     */
    private static final int IN_FLIGHT_MAX = 64;

    private record Unanswered(Call.Query query, long deadline) {}

    private final Time time;
    private final BiFunction<Call.Query, Long, CompletableFuture<?>> send;
    /** The requests that are not in flight yet, oldest first. */
    private final Queue<Unanswered> waiting = new ArrayDeque<>();
    private int inFlight;
    private boolean isClosed;

    /** {@code send} repeats a query until it gets a reply, for at most the given number of ns. */
    Backlog(Time time, BiFunction<Call.Query, Long, CompletableFuture<?>> send) {
        this.time = time;
        this.send = send;
    }

    /**
     * Takes over a release or withdrawal that got no reply, and returns whether it will be resent. That needs a claim
     * whose call qualifies ({@code hasBacklog}), an open client, and room in the queue.
     */
    boolean add(Call.Query failed) {
        if (failed.claim == null || !failed.claim.hasBacklog || isClosed || waiting.size() >= WAITING_MAX) return false;
        Call.Query query = new Call.Query(Call.Query.Kind.BACKLOGGED, failed.key, failed.patience, failed.frame);
        waiting.add(new Unanswered(query, time.now() + TIMEOUT));
        sendSoon();
        return true;
    }

    void close() {
        isClosed = true;
        waiting.clear();
    }

    /** Sends the next request from a timer, so that the dispatcher is not re-entered while it is ending a query. */
    private void sendSoon() {
        if (!waiting.isEmpty()) time.after(0, this::sendNext);
    }

    /** Sends one waiting request, if there is room. Each request that ends makes room, and starts the next. */
    private void sendNext() {
        if (inFlight >= IN_FLIGHT_MAX || waiting.isEmpty()) return;
        Unanswered next = waiting.remove();
        inFlight++;
        send.apply(next.query, Math.max(0, next.deadline - time.now())).whenComplete(
                (answer, failure) -> {
                    inFlight--;
                    if (failure != null && !isClosed) Dispatcher.warnOfFailedRelease(next.query.key, failure);
                    sendSoon();
                });
    }
}
