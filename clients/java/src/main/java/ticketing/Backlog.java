package ticketing;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;

/**
 * The releases and withdrawals of calls with retry that got no answer in their 5 s. All methods need the dispatcher's lock.
 *
 * <p>It handles a key that stays locked for the rest of its lease, because its holder finished during an outage. The request
 * is repeated until a leader answers. It names the call's claim, so however late it arrives, it cannot end another call's grant.
 *
 * <p>Sticky locks and runs stay out: a late release could overtake a finish, and cost the record. Neither closing nor the
 * JVM's exit waits for the backlog.
 */
final class Backlog {
    /** The ns for which a request continues. Well above the longest lease, which does not count the time without a leader. */
    private static final long TIMEOUT = 600_000_000_000L;

    /** The maximum number of waiting requests: as many as the locks that a cluster can hold. */
    private static final int WAITING_MAX = 65_536;

    /** The maximum number in flight. Renewals share the server's 512 places with them. */
    private static final int IN_FLIGHT_MAX = 64;

    private record Unanswered(Call.Query query, long deadline) {}

    private final Time time;
    private final BiFunction<Call.Query, Long, CompletableFuture<?>> send;
    private final Queue<Unanswered> waiting = new ArrayDeque<>();
    private int inFlight;
    private boolean isClosed;

    /** {@code send} repeats a query until it is answered, for at most so many ns. */
    Backlog(Time time, BiFunction<Call.Query, Long, CompletableFuture<?>> send) {
        this.time = time;
        this.send = send;
    }

    /** Takes a release or withdrawal that got no answer, and returns whether it continues. */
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

    /** Not at once, because a query can fail while the dispatcher iterates over its queue. */
    private void sendSoon() {
        if (!waiting.isEmpty()) time.after(0, this::sendNext);
    }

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
