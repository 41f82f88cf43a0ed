package ticketing;

import java.util.concurrent.CompletableFuture;

/**
 * A release by name: it looks up the name's token, and then releases the grant with that token. All methods need the
 * dispatcher's lock.
 *
 * <p>It handles a frame that reaches the server after its call has failed, as when the kernel retransmits it from a
 * closed socket. By then the name may have a later grant, which a release without a token would end.
 */
final class NameRelease {
    /** What a caller must do after an unknown outcome. */
    static final String REMEDY =
            "repeat releaseSticky until it has an answer, and only then acquire under that name again";

    private final Dispatcher dispatcher;
    private final String key;
    private final String holder;

    /** The token that the caller gave, or 0. */
    private final long expected;

    private CompletableFuture<Long> lookUp;

    NameRelease(Dispatcher dispatcher, String key, String holder, long expected) {
        this.dispatcher = dispatcher;
        this.key = key;
        this.holder = holder;
        this.expected = expected;
    }

    CompletableFuture<ReleaseOutcome> start() {
        lookUp = dispatcher.lookUpName(key, holder);
        return lookUp.handle((token, failure) -> failure == null ? releaseFound(token) : lookUpFailed(failure))
                .thenCompose(outcome -> outcome);
    }

    /** From now on the name may be released and acquired elsewhere, so only a token identifies the grant that was meant. */
    void callerLeft() {
        if (expected == 0) lookUp.cancel(false);
    }

    private CompletableFuture<ReleaseOutcome> releaseFound(long token) {
        if (expected != 0 && token != expected) return CompletableFuture.completedFuture(ReleaseOutcome.NOT_CURRENT);
        return dispatcher.endNamedGrant(key, holder, token);
    }

    private CompletableFuture<ReleaseOutcome> lookUpFailed(Throwable failure) {
        if (lookUp.isCancelled()) return CompletableFuture.failedFuture(failure);
        Cause refusal = failure instanceof TicketingException exception ? exception.refusal : null;
        if (refusal == Cause.HELD_BY_NAME) {
            Threads.warn("\"" + holder + "\" holds \"" + key + "\" under another identity, so this release did nothing:"
                    + " use that identity's token, or release it by force");
        } else if (refusal != Cause.ENDED) {
            Dispatcher.warnOfFailedRelease(key, failure);
            return CompletableFuture.failedFuture(failure);
        }
        return CompletableFuture.completedFuture(ReleaseOutcome.NOT_CURRENT);
    }
}
