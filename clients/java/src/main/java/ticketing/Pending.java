package ticketing;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * A call in progress whose result must be undone if its caller goes away. For example, if a thread is interrupted just
 * as its lock is granted, the grant must be given back. A subclass starts the call in its constructor, and completes
 * {@link #answer}. {@link #await} and {@link #async} turn that into the blocking and the asynchronous API.
 *
 * <p>The result is made under the backend's lock, and only then handed to the caller's thread or to a pool. So a ticket
 * renews itself from the moment of its grant, however long users' callbacks keep that pool busy.
 */
abstract class Pending<T> {
    /** The call's result. It is completed under the backend's lock, so users never get this future itself. */
    final CompletableFuture<T> answer = new CompletableFuture<>();

    /** Withdraws the call, or undoes its result. This needs the backend's lock, and is called at most once. */
    abstract void abandon();

    /**
     * Returns whether enough of the result's lease is left at the moment when the caller receives it. If not, the call
     * is abandoned, and fails with {@code INSUFFICIENT_LEASE}.
     */
    boolean isUsable(T result) {
        return true;
    }

    /** Fails and abandons the call, unless it already has a result. This needs the backend's lock. */
    void fail(Throwable failure) {
        if (answer.completeExceptionally(failure)) abandon();
    }

    /** Starts a call under the backend's lock, and waits for its result. An interrupt abandons the call. */
    static <T> T await(Backend backend, Supplier<Pending<T>> start) throws InterruptedException {
        if (Thread.interrupted()) throw new InterruptedException();
        Pending<T> call = startUnderLock(backend, start);
        try {
            return call.awaitUsable();
        } catch (InterruptedException | TicketingException failure) {
            call.abandonUnlessFailed(backend);
            throw failure;
        }
    }

    /** Starts a call under the backend's lock, and returns a future for users. Cancelling it abandons the call. */
    static <T> CompletableFuture<T> async(Backend backend, Supplier<Pending<T>> start) {
        Pending<T> call = startUnderLock(backend, start);
        CompletableFuture<T> result = new CompletableFuture<>();
        // Abandon the call unless the user got its result. The future may have failed, or the user may have cancelled
        // it, given it a time limit, or completed it with a fallback.
        result.whenComplete(
                (value, failure) -> {
                    if (failure != null || !call.hasResult(value)) call.abandonUnlessFailed(backend);
                });
        // Complete the user's future in a pool, so that its callbacks never run under the backend's lock.
        call.answer.whenCompleteAsync(
                (value, failure) -> {
                    if (result.isDone()) return;
                    try {
                        result.complete(call.awaitUsable());
                    } catch (TicketingException | IllegalArgumentException | InterruptedException exception) {
                        result.completeExceptionally(exception);
                    }
                },
                Threads.ANSWERS);
        return result;
    }

    private static <T> Pending<T> startUnderLock(Backend backend, Supplier<Pending<T>> start) {
        synchronized (backend) {
            return start.get();
        }
    }

    /** Returns whether {@code value} is this call's own result, and not one that the user supplied. */
    private boolean hasResult(T value) {
        return answer.isDone() && !answer.isCompletedExceptionally() && answer.join() == value;
    }

    /** Waits for the result, and throws if too little of its lease is left. */
    private T awaitUsable() throws InterruptedException {
        T result = Answers.await(answer);
        if (isUsable(result)) return result;
        throw new TicketingException(TicketingException.Reason.INSUFFICIENT_LEASE);
    }

    /** Takes the backend's lock, and abandons the call. One that has failed has nothing left to undo. */
    private void abandonUnlessFailed(Backend backend) {
        synchronized (backend) {
            if (!answer.isCompletedExceptionally()) abandon();
        }
    }
}
