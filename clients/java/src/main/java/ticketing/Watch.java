package ticketing;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The states of a key, one after the other: the current one, and then each change. Changes may be coalesced, but the
 * newest state always arrives. It waits through failovers, outages and a busy server, and takes no thread.
 *
 * <p>A state may be outdated, so never conclude from it that you hold a lock.
 *
 * @param <T> a state: the holders, or the leader
 */
public final class Watch<T> implements AutoCloseable {
    private final Backend backend;
    /** Polls the server. This class keeps the newest result until a caller asks for it. */
    private final KeyWatch polls;

    // The backend's lock guards this field and all below.
    private final List<Next> waiting = new ArrayList<>();

    /** The newest state, or null before the first and after {@link #close}. */
    private T newest;
    /** The state that callers received last, or null if the next caller should receive the newest one in any case. */
    private T delivered;
    /** The error that has ended the watch, or null. */
    private Throwable failure;
    private Consumer<Boolean> onContact;
    /** The newest call of {@code onContact}, which the next one waits for. */
    private CompletableFuture<?> lastReport = CompletableFuture.completedFuture(null);

    /** One call of {@link #next} or {@link #nextAsync}. */
    private final class Next extends Pending<T> {
        Next() {
            waiting.add(this);
            deliver();
        }

        @Override
        void abandon() {
            // If this call was already given a state, its caller never received that, so deliver it again.
            if (!waiting.remove(this)) delivered = null;
        }
    }

    Watch(Backend backend, String key, Function<List<Holder>, T> convert) {
        this.backend = backend;
        polls = new KeyWatch(
                backend, key, this::reportContact, holders -> changed(convert.apply(holders)), this::failWith);
        synchronized (backend) {
            polls.start();
        }
    }

    /**
     * Waits for a state that differs from the one returned before, and returns it.
     *
     * @throws TicketingException if waiting does not fix the cause, as with a {@link ForbiddenException}; with the
     *     reason {@code CLOSED} if the watch or its client is closed
     */
    public T next() throws InterruptedException {
        return Pending.await(backend, Next::new);
    }

    /** Does what {@link #next} does, without waiting. If the future is cancelled or times out, no state is lost. */
    public CompletableFuture<T> nextAsync() {
        return Pending.async(backend, Next::new);
    }

    /**
     * Sets a callback that gets false when the watch loses contact with the leader, so that its last state may be
     * outdated, and true when it regains contact. Returns this watch.
     */
    public Watch<T> onContact(Consumer<Boolean> callback) {
        synchronized (backend) {
            onContact = callback;
            if (!polls.hasContact) reportContact(false);
        }
        return this;
    }

    private void reportContact(boolean hasContact) {
        Consumer<Boolean> callback = onContact;
        if (callback == null) return;
        // Chaining keeps the callbacks in order, and the pool keeps them outside the lock.
        lastReport = lastReport.whenCompleteAsync((done, thrown) -> callback.accept(hasContact), Threads.LEASES);
    }

    /** Ends the watch, and the calls that wait for its next state. */
    @Override
    public void close() {
        synchronized (backend) {
            polls.stop();
            newest = null;
            failWith(new TicketingException(TicketingException.Reason.CLOSED, "the watch is closed", null));
        }
    }

    private void changed(T state) {
        newest = state;
        deliver();
    }

    private void failWith(Throwable cause) {
        failure = cause;
        deliver();
    }

    /** Completes all waiting calls if there is a new state or an error. A new state is delivered before the error. */
    private void deliver() {
        boolean isNews = newest != null && !newest.equals(delivered);
        // Continue only if a call is waiting, and there is a new state or an error for it.
        if (waiting.isEmpty() || !isNews && failure == null) return;
        delivered = newest;
        for (Next next : waiting) {
            if (isNews) next.answer.complete(newest);
            else next.answer.completeExceptionally(failure);
        }
        waiting.clear();
    }
}
