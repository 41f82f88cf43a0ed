package ticketing;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** How callers get the answers that the dispatcher gives. */
final class Answers {
    /** The time for which a release holds up the JVM's exit. After one has taken that long, none is awaited. */
    private static final long EXIT_WAIT_SECONDS = 4;

    private static final Thread NO_HOOK = new Thread();
    private static volatile boolean isExitOverdue;

    private Answers() {}

    /**
     * Returns a release, after waiting for it if the JVM is exiting. Shutdown hooks run side by side, so the client's
     * own hook may have ended before the program's starts a release.
     */
    static <T> CompletableFuture<T> beforeExit(CompletableFuture<T> release) {
        if (isExiting()) {
            CompletableFuture<Boolean> isOverdue = release.handle((outcome, failure) -> false);
            if (!isExitOverdue && isOverdue.completeOnTimeout(true, EXIT_WAIT_SECONDS, TimeUnit.SECONDS).join()) {
                isExitOverdue = true;
            }
        }
        return release;
    }

    private static boolean isExiting() {
        try {
            Runtime.getRuntime().removeShutdownHook(NO_HOOK);
            return false;
        } catch (IllegalStateException exiting) {
            return true;
        }
    }

    /** Waits for an answer. An exception gets the stack of this thread. */
    static <T> T await(CompletableFuture<T> answer) throws InterruptedException {
        try {
            return answer.get();
        } catch (ExecutionException failure) {
            Throwable cause = failure.getCause();
            if (cause instanceof TicketingException || cause instanceof IllegalArgumentException) {
                throw (RuntimeException) cause.fillInStackTrace();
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
