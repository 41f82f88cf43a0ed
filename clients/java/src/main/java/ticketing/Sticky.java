package ticketing;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * Acquires, renews and releases sticky locks, which belong to a holder's name and outlive the process. The calls block
 * in their caller's thread, and send one {@link Step} at a time.
 *
 * <p>An acquire first tries to extend a grant that the name already has. If there is none, it waits for an ordinary
 * <i>short grant</i> of 10 s, and then <i>converts</i> that into the sticky one.
 *
 * <p>The short grant handles a caller that dies or is interrupted while it waits: at worst it leaves a lease of 10 s
 * behind, and not one of days. Abandoning the short acquire is always safe, because that only ends a grant with the
 * call's secret {@link Claim}, and the conversion removes the claim from the grant.
 */
final class Sticky {
    private static final Duration SHORT_LEASE = Duration.ofSeconds(10);

    private Sticky() {}

    /** The acquire of the short grant. Its result is the granted call, so that it can still be abandoned later. */
    private static final class ShortAcquire extends Pending<Call.Acquire> {
        private final Backend backend;
        private final Call.Acquire call;

        ShortAcquire(Backend backend, Call.AcquireRequest request) {
            this.backend = backend;
            call = backend.acquire(request);
            backend.holdings.warnIfBlocked(call, backend.time);
            call.answer.whenComplete((grant, failure) -> {
                if (failure == null) answer.complete(call);
                else answer.completeExceptionally(backend.holdings.explain(request, failure));
            });
        }

        @Override
        void abandon() {
            backend.abandon(call);
        }
    }

    /**
     * Extends the name's grant, or acquires one. It starts over if the name gets the key elsewhere during the wait, or
     * if the short grant ends before its conversion.
     */
    static StickyGrant acquire(Backend backend, String key, String holder, Duration lease, AcquireOptions options)
            throws InterruptedException {
        if (options.renew() || options.hasMaxHold() || !options.workBudget().isZero()) {
            throw new IllegalArgumentException("a sticky lock takes no renewal, maximum hold or work budget");
        }
        Step byName = byName(key, holder, options.label(), lease, options.limit());
        Time time = backend.time;
        AcquireOptions shortOptions = options.withLease(SHORT_LEASE).withRetry();
        Call.AcquireRequest request = Call.AcquireRequest.starting(key, shortOptions, time.now()).forName(holder);
        // The first step gets the call's own wait, and later ones at least 5 s. A null result means that the name does
        // not hold the key yet.
        for (long timeout = request.deadline() - time.now(); ; timeout = stepTimeout(request, time)) {
            Step.Result held = extendIfHeld(backend, byName, timeout);
            if (held != null) return held.held();
            if (time.now() >= request.deadline()) throw TicketingException.timeout(key, "");
            held = acquireAndConvert(backend, request, byName);
            if (held != null) return held.held();
        }
    }

    /** Extends the name's grant. {@code lease} is null for the grant's own lease. */
    static StickyGrant renew(Backend backend, String key, String holder, Duration lease) throws InterruptedException {
        Step.Result held = runStep(backend, byName(key, holder, "", lease, 0), Backend.RELEASE_TIMEOUT);
        if (held != null) return held.held();
        throw new LockLostException(TicketingException.Reason.LEASE_OVER, key, holder + " does not hold it");
    }

    /** Releases the name's grant if it has this token. Token 0 matches any. */
    static ReleaseOutcome release(Backend backend, String key, String holder, long token) throws InterruptedException {
        Frames.checkName(key, holder);
        // A thread that cleans up after an interrupt still has its flag set, which would end the wait below at once.
        // With a token, the release would continue in the background. Without one it would be cancelled, because it
        // might later find a newer grant of the name. So in that case clear the flag until the reply has arrived.
        boolean wasInterrupted = token == 0 && Thread.interrupted();
        CompletableFuture<ReleaseOutcome> answer = backend.releaseName(key, holder, token);
        try {
            return Answers.await(answer);
        } finally {
            synchronized (backend) {
                // If the wait was interrupted, this tells the backend that the caller has gone.
                answer.cancel(false);
            }
            if (wasInterrupted) Thread.currentThread().interrupt();
        }
    }

    /**
     * Sends a step, and waits up to {@code timeout} ns for its reply. Returns null if the grant that the step refers to
     * has ended, or the name has none.
     */
    static Step.Result runStep(Backend backend, Step step, long timeout) throws InterruptedException {
        if (Thread.interrupted()) throw new InterruptedException();
        CompletableFuture<Step.Result> answer = backend.step(step, timeout);
        try {
            return Answers.await(answer);
        } catch (TicketingException failure) {
            if (failure.refusal == Cause.ENDED) return null;
            throw failure;
        } finally {
            synchronized (backend) {
                // If the wait was interrupted, this stops the retries.
                answer.cancel(false);
            }
        }
    }

    /**
     * Extends the name's grant, or returns null if the name does not hold the key. It throws if the grant cannot
     * satisfy this acquire: it admits more holders than the acquire accepts, or the lease would outlast the maximum
     * hold, the server's limit on how long this identity may keep a lock.
     */
    private static Step.Result extendIfHeld(Backend backend, Step byName, long timeout) throws InterruptedException {
        try {
            return runStep(backend, byName, timeout);
        } catch (ForbiddenException forbidden) {
            throw new ForbiddenException(Cause.FORBIDDEN.description
                    + ", or would outlast the identity's maximum hold, which counts from the name's grant");
        } catch (TicketingException failure) {
            if (failure.refusal != Cause.HELD_BY_NAME) throw failure;
            throw new ForbiddenException("\"" + byName.name() + "\" already holds \"" + byName.key()
                    + "\" in a less strict mode (shared, or with more permits): release it first");
        }
    }

    /** Acquires a short grant and makes it sticky. Returns null if the call must start over. */
    private static Step.Result acquireAndConvert(Backend backend, Call.AcquireRequest request, Step byName)
            throws InterruptedException {
        Call.Acquire call = null;
        try {
            call = Pending.await(backend, () -> new ShortAcquire(backend, request));
            return runStep(backend, byName.converting(call.answer.join()), stepTimeout(request, backend.time));
        } catch (InterruptedException interrupted) {
            if (call != null) backend.abandon(call);
            throw interrupted;
        } catch (TicketingException failure) {
            // Another call has acquired the key under this name, so start over and extend its grant.
            if (failure.refusal == Cause.HELD_BY_NAME) return null;
            // Without a short grant there is nothing to undo. With one, the conversion has failed, so give it back.
            if (call == null) throw failure;
            backend.abandon(call);
            if (failure.isDefinitive()) throw failure;
            // The conversion may have been executed, and a withdrawal does not undo it.
            String advice = "the name may hold the key; repeat the call, or release by name";
            throw new TicketingException(TicketingException.Reason.INDETERMINATE, failure.getMessage(), advice);
        }
    }

    /**
     * Returns the rest of the call's wait, but at least 5 s, so that a grant at the very end can still be converted.
     */
    private static long stepTimeout(Call.AcquireRequest request, Time time) {
        return Math.max(request.deadline() - time.now(), Backend.RELEASE_TIMEOUT);
    }

    /** Checks the arguments, and returns the step that extends the name's grant. {@code limit} is 0 for a renewal. */
    private static Step byName(String key, String holder, String label, Duration lease, int limit) {
        Frames.checkName(key, holder);
        boolean isEndless = lease != null && lease.compareTo(AcquireOptions.FOREVER) >= 0;
        long seconds = isEndless ? Step.ENDLESS : lease == null ? 0 : Step.seconds("a sticky lease with an end", lease);
        // DETAILS asks for the grant's slot, or for the server's explanation of a refusal.
        return new Step(Step.Kind.STICK, key, holder, label, seconds, null, limit, Attributes.DETAILS);
    }
}
