package ticketing;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;

/**
 * Reports the loss of a ticket or a set of tickets, and notes whether the program has seen it. Every result that can show a
 * loss passes through here. A program that knows of the loss has dealt with it, so {@code close()} throws only if it does not.
 *
 * <p>Users get futures of that event. Each user may cancel or complete its own, so they cannot all share one. But a
 * loop that only polls must not fill the heap, so a future on which nothing depends is handed out again.
 */
final class Signal {
    private final CompletableFuture<Loss> event;

    /** Reads the clock, completes the event if it is due, and returns whether it has happened. */
    private final BooleanSupplier check;

    private final List<UserFuture> futures = new ArrayList<>();
    private int pruneAt;
    private volatile boolean isRaised;
    private volatile boolean wasReturned;

    /**
     * A future that notes whether the program has seen its result. {@link CompletableFuture#anyOf} reads a result
     * without calling any method. So the result counts as seen, unless the program has only checked for it too early.
     */
    private final class UserFuture extends CompletableFuture<Loss> {
        /** True after a poll or a wait, until the program takes this future again or chains a stage to it. */
        private volatile boolean wasOnlyPolled;

        private volatile boolean wasRead;

        boolean isPending() {
            return !super.isDone();
        }

        boolean wasSeen() {
            // In this order, because a delivery sets wasRead and then removes the dependents.
            return getNumberOfDependents() > 0 || wasRead || !wasOnlyPolled;
        }

        void deliver(Loss value) {
            if (getNumberOfDependents() > 0) wasRead = true;
            complete(value);
        }

        @Override
        public boolean isDone() {
            wasOnlyPolled = true;
            check.getAsBoolean();
            // The pool may not have delivered it yet.
            if (isRaised) deliver(event.join());
            return !isPending() && markRead(true);
        }

        @Override
        public Loss getNow(Loss valueIfAbsent) {
            return isDone() ? join() : valueIfAbsent;
        }

        @Override
        public Loss join() {
            return markRead(super.join());
        }

        @Override
        public Loss get() throws InterruptedException, ExecutionException {
            wasOnlyPolled = true;
            return markRead(super.get());
        }

        @Override
        public Loss get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
            wasOnlyPolled = true;
            try {
                return markRead(super.get(timeout, unit));
            } catch (TimeoutException notYet) {
                if (isDone()) return get();
                throw notYet;
            }
        }

        /** Every stage that is chained to this future starts here. */
        @Override
        public <U> CompletableFuture<U> newIncompleteFuture() {
            wasOnlyPolled = false;
            return super.newIncompleteFuture();
        }

        /** A stage that is chained to another future and to this one starts here. */
        @Override
        public CompletableFuture<Loss> toCompletableFuture() {
            wasOnlyPolled = false;
            return this;
        }

        private <R> R markRead(R result) {
            wasRead = true;
            return result;
        }
    }

    Signal(CompletableFuture<Loss> event, BooleanSupplier check) {
        this.event = event;
        this.check = check;
        event.thenAccept(this::raise);
    }

    boolean isLost() {
        boolean isLost = check.getAsBoolean();
        if (isLost) wasReturned = true;
        return isLost;
    }

    /** Waits for a renewal. */
    Duration await(CompletableFuture<Duration> renewal) throws InterruptedException {
        try {
            Duration remaining = Answers.await(renewal);
            if (remaining.isZero()) wasReturned = true;
            return remaining;
        } catch (LockLostException lost) {
            wasReturned = true;
            throw lost;
        }
    }

    /** Returns the future of a renewal for users. */
    CompletableFuture<Duration> async(CompletableFuture<Duration> renewal) {
        CompletableFuture<Duration> noted =
                renewal.whenComplete(
                        (remaining, failure) -> {
                            Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
                            if (cause == null ? remaining.isZero() : cause instanceof LockLostException) {
                                wasReturned = true;
                            }
                        });
        return Answers.apart(noted, Threads.ANSWERS);
    }

    synchronized CompletableFuture<Loss> future() {
        if (event.isDone()) {
            wasReturned = true;
            return event.copy();
        }
        UserFuture newest = futures.isEmpty() ? null : futures.get(futures.size() - 1);
        if (newest != null && newest.isPending() && newest.getNumberOfDependents() == 0) {
            newest.wasOnlyPolled = false;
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

    /** Returns whether the event has happened, and has reached the program. */
    synchronized boolean wasSeen() {
        return wasReturned || isRaised && futures.stream().anyMatch(UserFuture::wasSeen);
    }

    private synchronized void raise(Loss value) {
        prune();
        isRaised = true;
        for (UserFuture future : futures) Threads.LEASES.execute(() -> future.deliver(value));
    }

    /** Drops the futures that their users have cancelled or completed. */
    private void prune() {
        futures.removeIf(future -> !future.isPending());
    }
}
