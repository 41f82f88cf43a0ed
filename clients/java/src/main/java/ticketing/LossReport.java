package ticketing;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/**
 * Notes whether a ticket or a set of tickets has reported its loss to the program. Every result that can show a loss
 * passes through here. A program that knows of the loss has dealt with it, so {@code close()} throws only if it does not.
 */
final class LossReport {
    private final Signal<?> signal;
    private volatile boolean wasReported;

    LossReport(Signal<?> signal) {
        this.signal = signal;
    }

    boolean wasSeen() {
        return wasReported || signal.wasSeen();
    }

    private void markSeen() {
        wasReported = true;
    }

    boolean isLost(boolean isLost) {
        if (isLost) markSeen();
        return isLost;
    }

    Duration remaining(Duration remaining) {
        if (remaining.isZero()) markSeen();
        return remaining;
    }

    /** Waits for a renewal. */
    Duration await(CompletableFuture<Duration> renewal) throws InterruptedException {
        try {
            return remaining(Answers.await(renewal));
        } catch (LockLostException lost) {
            markSeen();
            throw lost;
        }
    }

    /** Returns the future of a renewal for users. */
    CompletableFuture<Duration> async(CompletableFuture<Duration> renewal) {
        CompletableFuture<Duration> noted =
                renewal.whenComplete(
                        (remaining, failure) -> {
                            Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
                            if (cause == null ? remaining.isZero() : cause instanceof LockLostException) markSeen();
                        });
        return Answers.apart(noted, Threads.ANSWERS);
    }
}
