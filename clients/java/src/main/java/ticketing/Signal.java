package ticketing;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Hands users futures of one event. Each user may cancel or complete its own, so they cannot all share one. But a
 * loop that only polls must not fill the heap, so a future on which nothing depends is handed out again.
 */
final class Signal<T> {
    private final CompletableFuture<T> event;
    private final List<CompletableFuture<T>> futures = new ArrayList<>();
    private int pruneAt;

    Signal(CompletableFuture<T> event) {
        this.event = event;
        event.thenAccept(this::raise);
    }

    synchronized CompletableFuture<T> future() {
        if (event.isDone()) return event.copy();
        CompletableFuture<T> newest = futures.isEmpty() ? null : futures.get(futures.size() - 1);
        if (newest != null && !newest.isDone() && newest.getNumberOfDependents() == 0) return newest;
        if (futures.size() > pruneAt) {
            futures.removeIf(CompletableFuture::isDone);
            pruneAt = 2 * futures.size();
        }
        newest = new CompletableFuture<>();
        futures.add(newest);
        return newest;
    }

    private synchronized void raise(T value) {
        for (CompletableFuture<T> future : futures) Threads.LEASES.execute(() -> future.complete(value));
        futures.clear();
    }
}
