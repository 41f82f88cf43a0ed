package ticketing;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * A call whose result must be undone if its caller goes away, such as a ticket.
 *
 * <p>The result is made under the backend's lock, and only then handed to the caller's thread or to a pool. So a ticket
 * renews itself from the moment of its grant, however long users' callbacks keep that pool busy.
 */
abstract class Pending<T> {
    /** Is completed under the backend's lock. */
    final CompletableFuture<T> answer = new CompletableFuture<>();

    /** Withdraws the call, or undoes its result. This needs the backend's lock, and is called at most once. */
    abstract void abandon();

    /** Returns whether the result is still good as the caller gets it. Otherwise the lease is insufficient. */
    boolean isUsable(T result) {
        return true;
    }

    /** Ends the call, unless it has ended. This needs the backend's lock. */
    void fail(Throwable failure) {
        if (answer.completeExceptionally(failure)) abandon();
    }

    /** Starts a call under the backend's lock, and waits for it. */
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
        // The call failed, or the user cancelled it, gave it a time limit or completed it with a fallback.
        result.whenComplete(
                (value, failure) -> {
                    if (failure != null || !call.hasResult(value)) call.abandonUnlessFailed(backend);
                });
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

    private boolean hasResult(T value) {
        return answer.isDone() && !answer.isCompletedExceptionally() && answer.join() == value;
    }

    private T awaitUsable() throws InterruptedException {
        T result = Answers.await(answer);
        if (isUsable(result)) return result;
        throw new TicketingException(TicketingException.Reason.INSUFFICIENT_LEASE);
    }

    private void abandonUnlessFailed(Backend backend) {
        synchronized (backend) {
            if (!answer.isCompletedExceptionally()) abandon();
        }
    }
}
