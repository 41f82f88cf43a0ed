package ticketing;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * The calls for sticky locks.
 *
 * <p>It handles a caller that dies in the queue or is interrupted: an acquire first gets an ordinary short grant under a
 * claim, and only then converts it. A withdrawal goes by that claim, which a converted grant no longer has.
 */
final class Sticky {
    private static final Duration SHORT_LEASE = Duration.ofSeconds(10);

    private Sticky() {}

    /** The acquire of the short grant. Its result is that acquire, once it is granted. */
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

    static StickyGrant acquire(Backend backend, String key, String holder, Duration lease, AcquireOptions options)
            throws InterruptedException {
        if (options.renew() || options.hasMaxHold() || !options.workBudget().isZero()) {
            throw new IllegalArgumentException("a sticky lock takes no renewal, maximum hold or work budget");
        }
        Step byName = byName(key, holder, options.label(), lease, options.limit());
        Time time = backend.time;
        AcquireOptions shortOptions = options.withLease(SHORT_LEASE).withRetry();
        Call.AcquireRequest request = Call.AcquireRequest.starting(key, shortOptions, time.now()).forName(holder);
        for (long timeout = request.deadline() - time.now(); ; timeout = stepTimeout(request, time)) {
            Step.Result held = extendIfHeld(backend, byName, timeout);
            if (held != null) return held.held();
            if (time.now() >= request.deadline()) throw TicketingException.timeout(key, "");
            held = acquireAndConvert(backend, request, byName);
            if (held != null) return held.held();
        }
    }

    /** {@code lease} is null for the grant's own. */
    static StickyGrant renew(Backend backend, String key, String holder, Duration lease) throws InterruptedException {
        Step.Result held = runStep(backend, byName(key, holder, "", lease, 0), Backend.RELEASE_TIMEOUT);
        if (held != null) return held.held();
        throw new LockLostException(TicketingException.Reason.LEASE_OVER, key, holder + " does not hold it");
    }

    /** {@code token} is 0 for whichever grant the name has. */
    static ReleaseOutcome release(Backend backend, String key, String holder, long token) throws InterruptedException {
        Frames.checkName(key, holder);
        // Cleanup after an interrupt must still release. Without a token that is safe only while the caller waits.
        boolean wasInterrupted = token == 0 && Thread.interrupted();
        CompletableFuture<ReleaseOutcome> answer = backend.releaseName(key, holder, token);
        try {
            return Answers.await(answer);
        } finally {
            synchronized (backend) {
                answer.cancel(false);
            }
            if (wasInterrupted) Thread.currentThread().interrupt();
        }
    }

    /** Does a step. Returns null if its grant is not current. */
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
                answer.cancel(false);
            }
        }
    }

    /** Extends the name's grant if that satisfies the acquire. Returns null if the name does not hold the key. */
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
            if (failure.refusal == Cause.HELD_BY_NAME) return null;
            if (call == null) throw failure;
            backend.abandon(call);
            if (failure.isDefinitive()) throw failure;
            String advice = "the name may hold the key; repeat the call, or release by name";
            throw new TicketingException(TicketingException.Reason.INDETERMINATE, failure.getMessage(), advice);
        }
    }

    /** Leaves time for the step after an answer that came at the end of the wait. */
    private static long stepTimeout(Call.AcquireRequest request, Time time) {
        return Math.max(request.deadline() - time.now(), Backend.RELEASE_TIMEOUT);
    }

    private static Step byName(String key, String holder, String label, Duration lease, int limit) {
        Frames.checkName(key, holder);
        boolean isEndless = lease != null && lease.compareTo(AcquireOptions.FOREVER) >= 0;
        long seconds = isEndless ? Step.ENDLESS : lease == null ? 0 : Step.seconds("a sticky lease with an end", lease);
        // The details are the slot, or the server's reason for a refusal.
        return new Step(Step.Kind.STICK, key, holder, label, seconds, null, limit, Attributes.DETAILS);
    }
}
