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
 * Passes the loss of a {@link Ticket} or a {@link TicketSet} to the program, and tracks whether the program has seen
 * it. Their {@code close()} throws for a loss only if the program has not seen it, because a program that knows of the
 * loss has dealt with it. So every result that can reveal a loss passes through here: a check, a renewal, and the
 * future from {@code lost()}.
 *
 * <p>Users may cancel or complete such a future, so they cannot all share one. But a loop that only polls
 * {@code lost().isDone()} must not fill the heap, so a future without callbacks is handed out again.
 */
final class Signal {
    /** The loss itself. It is completed under the backend's lock, so users get futures of their own. */
    private final CompletableFuture<Loss> event;

    /** Reads the clock, completes {@code event} if the loss is due, and returns whether the lock is lost. */
    private final BooleanSupplier check;

    /** The futures that were handed out before the loss. */
    private final List<UserFuture> futures = new ArrayList<>();
    /** The size of {@code futures} above which it is pruned next. It doubles, so that pruning stays cheap. */
    private int pruneAt;
    /** True once the delivery of the loss to {@code futures} has started. */
    private volatile boolean isRaised;
    /** True once a check, a renewal or an already completed future has returned the loss to the program. */
    private volatile boolean wasReturned;

    /**
     * A future that tracks whether the program has seen its result. That cannot be known exactly, because
     * {@link CompletableFuture#anyOf} reads a result without calling any method. So the result counts as seen, with one
     * exception: the program polled the future before the loss, and did nothing with it afterwards.
     */
    private final class UserFuture extends CompletableFuture<Loss> {
        /** True after a poll or a wait, until the program gets this future again or chains a stage to it. */
        private volatile boolean wasOnlyPolled;

        /** True once the result was returned to the program, or passed to a callback. */
        private volatile boolean wasRead;

        /**
         * Returns whether the future is incomplete. Unlike {@link #isDone}, this does not count as the program's poll.
         */
        boolean isPending() {
            return !super.isDone();
        }

        /** Returns false only for a future that was only polled, has no callbacks, and whose result is unread. */
        boolean wasSeen() {
            // Read the dependents before wasRead. A concurrent delivery sets wasRead and then removes the dependents,
            // so the other order could miss both.
            return getNumberOfDependents() > 0 || wasRead || !wasOnlyPolled;
        }

        void deliver(Loss value) {
            if (getNumberOfDependents() > 0) wasRead = true;
            complete(value);
        }

        /** Reads the clock first, so that polling this future is as current as {@link Signal#isLost}. */
        @Override
        public boolean isDone() {
            wasOnlyPolled = true;
            check.getAsBoolean();
            // The pool may not have delivered the loss yet.
            if (isRaised) deliver(event.join());
            // markRead returns its argument. So this is true for a completed future, and then marks the result as read.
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
                // The loss may be due although no timer has noticed it yet, as after a pause of the process.
                if (isDone()) return get();
                throw notYet;
            }
        }

        /** The JDK calls this whenever a stage is chained to this future. That stage will see the loss. */
        @Override
        public <U> CompletableFuture<U> newIncompleteFuture() {
            wasOnlyPolled = false;
            return super.newIncompleteFuture();
        }

        /** The JDK calls this when another future is combined with this one, as by {@code applyToEither}. */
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

    /** Checks for a loss on behalf of the program, which has then seen it. */
    boolean isLost() {
        boolean isLost = check.getAsBoolean();
        if (isLost) wasReturned = true;
        return isLost;
    }

    /** Waits for a renewal that the program asked for, and notes if its result reveals a loss. */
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

    /** Returns a user's future for a renewal, and notes if its result reveals a loss. */
    CompletableFuture<Duration> async(CompletableFuture<Duration> renewal) {
        CompletableFuture<Duration> noted =
                renewal.whenComplete(
                        (remaining, failure) -> {
                            Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
                            // A renewal reveals a loss by returning no time left, or by failing with a
                            // LockLostException.
                            if (cause == null ? remaining.isZero() : cause instanceof LockLostException) {
                                wasReturned = true;
                            }
                        });
        return Answers.apart(noted, Threads.ANSWERS);
    }

    /**
     * Returns a future of the loss for the program. It reuses the newest one if that is pending and has no callbacks.
     */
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

    /** Returns whether the lock is lost, and the program has seen that. */
    synchronized boolean wasSeen() {
        return wasReturned || isRaised && futures.stream().anyMatch(UserFuture::wasSeen);
    }

    /** Completes the users' futures in a pool, so that their callbacks do not run under the backend's lock. */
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
