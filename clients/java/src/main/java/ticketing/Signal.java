package ticketing;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * Hands users futures of one event. Each user may cancel or complete its own, so they cannot all share one. But a
 * loop that only polls must not fill the heap, so a future on which nothing depends is handed out again.
 */
final class Signal<T> {
    private final CompletableFuture<T> event;

    /** Reads the clock, and completes the event if it is due. */
    private final Runnable check;

    private final List<UserFuture> futures = new ArrayList<>();
    private int pruneAt;
    private volatile boolean isRaised;
    private boolean wasTakenAfterEvent;

    /**
     * A future that notes whether the program has seen its result. {@link CompletableFuture#anyOf} reads a result
     * without calling any method. So the result counts as seen, unless the program has only checked for it too early.
     */
    private final class UserFuture extends CompletableFuture<T> {
        /** True after a poll or a wait, until the program takes this future again or chains a stage to it. */
        private volatile boolean wasChecked;

        private volatile boolean wasRead;

        boolean isPending() {
            return !super.isDone();
        }

        boolean wasSeen() {
            // In this order, because a delivery sets wasRead and then removes the dependents.
            return getNumberOfDependents() > 0 || wasRead || !wasChecked;
        }

        void deliver(T value) {
            if (getNumberOfDependents() > 0) wasRead = true;
            complete(value);
        }

        @Override
        public boolean isDone() {
            wasChecked = true;
            check.run();
            // The pool may not have delivered it yet.
            if (isRaised) deliver(event.join());
            return !isPending() && read(true);
        }

        @Override
        public T getNow(T valueIfAbsent) {
            return isDone() ? join() : valueIfAbsent;
        }

        @Override
        public T join() {
            return read(super.join());
        }

        @Override
        public T get() throws InterruptedException, ExecutionException {
            wasChecked = true;
            return read(super.get());
        }

        @Override
        public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
            wasChecked = true;
            try {
                return read(super.get(timeout, unit));
            } catch (TimeoutException notYet) {
                if (isDone()) return get();
                throw notYet;
            }
        }

        /** Every stage that is chained to this future starts here. */
        @Override
        public <U> CompletableFuture<U> newIncompleteFuture() {
            wasChecked = false;
            return super.newIncompleteFuture();
        }

        /** A stage that is chained to another future and to this one starts here. */
        @Override
        public CompletableFuture<T> toCompletableFuture() {
            wasChecked = false;
            return this;
        }

        private <R> R read(R result) {
            wasRead = true;
            return result;
        }
    }

    Signal(CompletableFuture<T> event, Runnable check) {
        this.event = event;
        this.check = check;
        event.thenAccept(this::raise);
    }

    synchronized CompletableFuture<T> future() {
        if (event.isDone()) {
            wasTakenAfterEvent = true;
            return event.copy();
        }
        UserFuture newest = futures.isEmpty() ? null : futures.get(futures.size() - 1);
        if (newest != null && newest.isPending() && newest.getNumberOfDependents() == 0) {
            newest.wasChecked = false;
            return newest;
        }
        if (futures.size() > pruneAt) {
            prune();
            pruneAt = 2 * futures.size();
        }
        newest = new UserFuture();
        futures.add(newest);
        return newest;
    }

    /** Returns whether the event has happened, and has reached the program through one of these futures. */
    synchronized boolean wasSeen() {
        return wasTakenAfterEvent || isRaised && futures.stream().anyMatch(UserFuture::wasSeen);
    }

    private synchronized void raise(T value) {
        prune();
        isRaised = true;
        for (UserFuture future : futures) Threads.LEASES.execute(() -> future.deliver(value));
    }

    /** Drops the futures that their users have cancelled or completed. */
    private void prune() {
        futures.removeIf(future -> !future.isPending());
    }
}
