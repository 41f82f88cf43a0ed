package ticketing;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;

/** How callers get the answers that the dispatcher gives. */
final class Answers {
    private Answers() {}

    /** Waits for an answer. An exception gets the stack of this thread. */
    static <T> T await(CompletableFuture<T> answer) throws InterruptedException {
        try {
            return answer.get();
        } catch (ExecutionException failure) {
            if (failure.getCause() instanceof TicketingException exception) {
                exception.fillInStackTrace();
                throw exception;
            }
            throw new IllegalStateException(failure);
        }
    }

    static boolean hasReason(Throwable failure, TicketingException.Reason reason) {
        return failure instanceof TicketingException exception && exception.reason() == reason;
    }

    /**
     * Returns a future for users. What depends on it does not run in the thread that has the dispatcher's
     * lock, and completing it changes nothing.
     */
    static <T> CompletableFuture<T> apart(CompletableFuture<T> answer, Executor pool) {
        // Unlike thenApplyAsync, this moves a failure to the pool too.
        return answer.isDone() ? answer.copy() : answer.whenCompleteAsync((value, failure) -> {}, pool);
    }
}
