package ticketing;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/** A client of nodes in memory at {@code a:1}, {@code b:1} and so on. */
final class Cluster {
    final ManualTime time = new ManualTime();
    final List<Integer> dialled = new ArrayList<>();
    final Dispatcher dispatcher;

    private final int level;

    Cluster(int nodes) {
        this(nodes, 1);
    }

    /** {@code level} is that of the peers. */
    Cluster(int nodes, int level) {
        this.level = level;
        List<String> addresses = List.of("a:1", "b:1", "c:1").subList(0, nodes);
        dispatcher = new Dispatcher(addresses, 0, lock -> time, dialled::add);
    }

    Peer connect(int index) {
        return connect(index, 0);
    }

    Peer connect(int index, long roundTripMs) {
        Peer peer = new Peer(time, level, roundTripMs);
        // What is queued may be sent before this returns; it is marked as sent later.
        peer.session = dispatcher.connected(index, peer, roundTripMs * 1_000_000);
        return peer;
    }

    /** Asks for {@code key}, for 30 s. */
    Call.Acquire ask(String key, int waitSeconds) {
        return ask(key, waitSeconds, false);
    }

    Call.Acquire ask(String key, int waitSeconds, boolean retries) {
        AcquireOptions options = retries ? AcquireOptions.DEFAULT.withRetry() : AcquireOptions.DEFAULT;
        return ask(key, options.withMaxWait(Duration.ofSeconds(waitSeconds)));
    }

    Call.Acquire ask(String key, AcquireOptions options) {
        return dispatcher.acquire(Call.AcquireRequest.starting(key, options, time.now()));
    }

    /** Returns the answer: a grant's token, an outcome, the reason of a failure, or null. */
    static Object answerOf(CompletableFuture<?> answer) {
        if (!answer.isDone()) return null;
        try {
            Object value = answer.join();
            return value instanceof Grant grant ? (Object) grant.token() : value;
        } catch (CompletionException failure) {
            return ((TicketingException) failure.getCause()).reason();
        }
    }
}
