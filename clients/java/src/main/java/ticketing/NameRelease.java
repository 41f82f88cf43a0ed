package ticketing;

import java.util.concurrent.CompletableFuture;

/**
 * Releases a sticky lock by its holder's name, in two requests: it looks up the token of the name's grant, and then
 * releases the grant with that token. All methods need the dispatcher's lock.
 *
 * <p>Handles: a request that reaches the server after its call has failed, as when the kernel retransmits it from a
 * closed socket. By then the name may have a later grant, which a release without a token would end.
 */
final class NameRelease {
    /** What a caller must do after an unknown outcome. */
    static final String REMEDY =
            "repeat releaseSticky until it has an answer, and only then acquire under that name again";

    private final Dispatcher dispatcher;
    private final String key;
    private final String holder;

    /** The token that the caller gave, or 0 for whichever grant the name has. */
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

    /**
     * Cancels the lookup if the caller has stopped waiting and gave no token. From now on the name may be released and
     * acquired elsewhere, so the lookup could find a grant that the caller never meant.
     */
    void callerLeft() {
        if (expected == 0) lookUp.cancel(false);
    }

    /** Releases the grant that the lookup found, unless the caller asked for another token. */
    private CompletableFuture<ReleaseOutcome> releaseFound(long token) {
        if (expected != 0 && token != expected) return CompletableFuture.completedFuture(ReleaseOutcome.NOT_CURRENT);
        return dispatcher.endNamedGrant(key, holder, token);
    }

    /**
     * Handles a lookup that failed. Two refusals mean that there is nothing to release: the name does not hold the key
     * ({@code ENDED}), or holds it under another identity ({@code HELD_BY_NAME}). Anything else is an error.
     */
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
