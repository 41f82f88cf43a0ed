package ticketing;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/**
 * The acquires of a dispatcher, from their start to their end: {@link AcquireState} for one attempt, and the retries
 * and withdrawals around it. All methods need the dispatcher's lock.
 *
 * <p>It handles a grant whose reply was lost. The attempts of a call share a claim. A higher attempt
 * replaces such a grant, and a call that ends without a ticket withdraws it. So the grant of an older attempt is never
 * used, and never released by its token.
 */
final class Acquires {
    /** The maximum number of acquires in progress. Servers take fewer of all their clients together. */
    private static final int ACQUIRES_MAX = 16_384;

    /** The longest round trip for which a caller waits after its deadline. */
    private static final long ROUND_TRIP_MAX = 500_000_000L;

    /** The time that a server has to answer a request without a caller, after the request's wait. */
    private static final long LATE_REPLY_TIMEOUT = 1_500_000_000L;

    /** The time before the end of a frame's wait at which a longer wait sends its next attempt, to keep its place. */
    private static final long NEXT_ATTEMPT_LEAD = 5_000_000_000L;

    private final Dispatcher dispatcher;
    private final Time time;
    private final Set<Call.Acquire> calls = new HashSet<>();
    private boolean isClosing;

    Acquires(Dispatcher dispatcher) {
        this.dispatcher = dispatcher;
        this.time = dispatcher.time;
    }

    boolean isEmpty() {
        return calls.isEmpty();
    }

    Call.Acquire start(Call.AcquireRequest request) {
        Call.Acquire call = new Call.Acquire(dispatcher.nextOwner(), request);
        if (isClosing) {
            call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.CLOSED));
        } else if (calls.size() >= ACQUIRES_MAX) {
            call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.TOO_MANY_CALLS));
        } else {
            calls.add(call);
            setDeadline(call, request.deadline() - time.now());
            dispatcher.submit(call);
        }
        return call;
    }

    void abandon(Call.Acquire call) {
        if (calls.contains(call)) applyEvent(call, AcquireState.Event.ABANDONED, null);
        else if (!call.answer.isCompletedExceptionally()) giveBack(call, call.answer.join());
    }

    void close() {
        isClosing = true;
        for (Call.Acquire call : List.copyOf(calls)) {
            if (!calls.contains(call)) continue;
            if (call.state == AcquireState.UNSENT) fail(call, new TicketingException(TicketingException.Reason.CLOSED));
            else applyEvent(call, AcquireState.Event.ABANDONED, null);
        }
    }

    void sent(Call.Acquire call) {
        if (!call.isPartial()) return;
        long waitLeft = call.waitEnd - time.now();
        if (call.isClaimed) {
            setTimer(call, waitLeft - NEXT_ATTEMPT_LEAD, () -> dispatcher.submit(setAside(call)));
        } else {
            // The next request follows the answer. A connection that owes that for too long is lost.
            setTimer(call, waitLeft + LATE_REPLY_TIMEOUT, () -> call.session.end(DisconnectReason.OVERDUE));
        }
    }

    void granted(Call.Acquire call, Grant grant) {
        if (call.state.after(AcquireState.Event.GRANTED) == AcquireState.Action.DELIVER) {
            untrack(call);
            call.answer.complete(grant);
        } else {
            // First, so that a client that is being closed waits for it.
            giveBack(call, grant);
            fail(call, new TicketingException(TicketingException.Reason.INDETERMINATE));
        }
    }

    /** An attempt that was set aside is granted. */
    void grantIgnored(Call.Acquire call) {
        // Otherwise the next attempt replaces the grant, or the call's end withdraws it.
        if (call.withdrawal != null) withdraw(call);
    }

    /** {@code reply} is a {@code T} or a {@code B}. */
    void notGranted(Call.Acquire call, AcquireState.Event reply) {
        if (reply == AcquireState.Event.TIMED_OUT && call.isPartial() && canRetry(call)) {
            dispatcher.submit(prepareNextAttempt(call));
        } else {
            applyEvent(call, reply, null);
        }
    }

    void denied(Call.Acquire call, Cause cause) {
        if (cause == Cause.SILENT) {
            // The server only dropped it from the queue, so the next attempt is safe without retries too.
            call.wasQueued = true;
            if (canAttemptAgain(call)) dispatcher.submit(prepareNextAttempt(call));
            else applyEvent(call, AcquireState.Event.TIMED_OUT, null);
            return;
        }
        if (!cause.isPassing() || call.request.isImmediate() || !canRetry(call)) {
            fail(call, cause.exception());
            return;
        }
        prepareNextAttempt(call);
        long pause = Connector.pauseMs(++call.refusals, ThreadLocalRandom.current().nextDouble()) * 1_000_000;
        long left = call.request.deadline() - time.now();
        if (pause >= left) {
            setTimer(call, left, () -> fail(call, cause.exception()));
            return;
        }
        setTimer(
                call,
                pause,
                () -> {
                    setDeadline(call, call.request.deadline() - time.now());
                    dispatcher.submit(call);
                });
    }

    /** Ends the acquires of a connection that has ended, or returns them to be sent elsewhere. */
    List<Call.Acquire> sessionEnded(Session session, DisconnectReason reason) {
        AcquireState.Event event = reason.event();
        List<Call.Acquire> rerouted = new ArrayList<>();
        for (Call.Acquire call : session.acquires()) {
            call.wasQueued |= session.hasAnsweredSince(call.sentAt);
            if (event == AcquireState.Event.SESSION_LOST && canRetry(call)) {
                call.isLost |= !call.isClaimed;
                rerouted.add(prepareNextAttempt(call));
            } else if (event == AcquireState.Event.AUTH_REFUSED && call.isLasting() && canAttemptAgain(call)) {
                rerouted.add(prepareNextAttempt(call));
            } else if (call.state.after(event) == AcquireState.Action.REROUTE) {
                rerouted.add(markUnsent(call));
            } else {
                applyEvent(call, event, reason.detail());
            }
        }
        // The end of one call can end another: that of a set of keys, or all as the client closes.
        rerouted.removeIf(call -> !calls.contains(call));
        return rerouted;
    }

    /**
     * Returns the acquires that send their next attempt because another node leads. The others stay, as the former
     * leader may have granted them.
     */
    List<Call.Acquire> superseded(Session former) {
        List<Call.Acquire> retried =
                former.acquires().stream().filter(call -> call.isClaimed && canRetry(call)).toList();
        retried.forEach(this::setAside);
        return retried;
    }

    void fail(Call.Acquire call, TicketingException exception) {
        TicketingException.Reason reason = exception.reason();
        // A timeout shows that the claim does not hold the key, and a forbidden call fails with each of its attempts.
        // If the name holds the key, the call continues by name, and the claim is withdrawn.
        boolean provesNotHeld = reason == TicketingException.Reason.TIMEOUT || exception instanceof ForbiddenException
                || exception.refusal == Cause.HELD_BY_NAME;
        boolean isUnserved =
                reason == TicketingException.Reason.NO_LEADER || reason == TicketingException.Reason.NOT_CONNECTED;
        TicketingException reported = exception;
        if (exception.isDefinitive() && (call.isLost || call.openAttempts > 0 && !provesNotHeld)) {
            String detail = "a request was lost, and then: " + exception.getMessage();
            reported = new TicketingException(TicketingException.Reason.INDETERMINATE, detail);
        } else if (isUnserved && call.wasQueued) {
            reported = new TicketingException(TicketingException.Reason.TIMEOUT);
        }
        withdrawIfOpen(call);
        untrack(call);
        call.answer.completeExceptionally(reported);
    }

    /** Ends a call because of the client's settings. */
    void failAsInvalid(Call.Acquire call, String why) {
        withdrawIfOpen(call);
        untrack(call);
        call.answer.completeExceptionally(new IllegalArgumentException(why));
    }

    private boolean canRetry(Call.Acquire call) {
        return call.request.options().retry() && canAttemptAgain(call);
    }

    private boolean canAttemptAgain(Call.Acquire call) {
        return call.state == AcquireState.SENT && time.now() < call.request.deadline() && !isClosing;
    }

    /** Leaves the newest attempt with its connection, and prepares the next one. */
    private Call.Acquire setAside(Call.Acquire call) {
        call.session.setAside(call, Math.max(0, call.waitEnd - time.now()) + LATE_REPLY_TIMEOUT);
        return prepareNextAttempt(call);
    }

    private Call.Acquire prepareNextAttempt(Call.Acquire call) {
        call.owner = dispatcher.nextOwner();
        return markUnsent(call);
    }

    private Call.Acquire markUnsent(Call.Acquire call) {
        call.state = AcquireState.UNSENT;
        setDeadline(call, call.request.deadline() - time.now());
        return call;
    }

    /** Changes an acquire after an event that brings no grant. {@code detail} may be null. */
    private void applyEvent(Call.Acquire call, AcquireState.Event event, String detail) {
        switch (call.state.after(event)) {
            case FAIL_TIMEOUT -> fail(call, new TicketingException(TicketingException.Reason.TIMEOUT));
            case FAIL_BUSY -> fail(call, new TicketingException(TicketingException.Reason.BUSY));
            case FAIL_AUTH -> fail(call, new TicketingException(TicketingException.Reason.AUTH));
            case FAIL_INDETERMINATE -> fail(call, lostRequest(call, detail));
            case FAIL_UNSERVED -> fail(call, dispatcher.unserved());
            case FORGET -> {
                withdrawIfOpen(call);
                untrack(call);
                call.answer.cancel(false);
            }
            case AWAIT_REFUSAL -> {
                call.state = AcquireState.LATE;
                setDeadline(call, Math.min(call.session.roundTrip, ROUND_TRIP_MAX));
            }
            case CANCEL -> {
                call.state = AcquireState.CANCELLED;
                // A server's wait for the lock ends by itself. Closing does not take that long.
                long wait = isClosing ? 0 : Math.max(0, call.waitEnd - time.now());
                setDeadline(call, wait + LATE_REPLY_TIMEOUT);
                withdrawIfOpen(call);
                String why = isClosing ? "the client was closed while the call was waiting for the lock" : null;
                call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.INDETERMINATE, why));
            }
            case CLOSE_SESSION -> call.session.end(DisconnectReason.OVERDUE);
            case DELIVER, GIVE_BACK, REROUTE ->
                    throw new IllegalStateException(event + " is handled where it comes from");
        }
    }

    /** Returns the exception of an acquire that ends with its connection. */
    private TicketingException lostRequest(Call.Acquire call, String detail) {
        TicketingException lost = new TicketingException(TicketingException.Reason.INDETERMINATE, detail);
        if (call.request.options().retry() || isClosing) return lost;
        String remedy = "use AcquireOptions.withRetry() to continue after a failover";
        return new TicketingException(lost.reason(), lost.getMessage(), remedy);
    }

    /** Ends a grant that no caller has. */
    private void giveBack(Call.Acquire call, Grant grant) {
        if (grant.claim() != null) withdraw(call);
        else dispatcher.release(grant, false);
    }

    /** Withdraws the claim of a call that ends without a ticket, if it may hold the key or wait for it. */
    private void withdrawIfOpen(Call.Acquire call) {
        if (call.openAttempts > 0 && call.withdrawal == null) withdraw(call);
    }

    /** Withdraws a claim, unless that is in progress. An earlier withdrawal may have overtaken the request. */
    private void withdraw(Call.Acquire call) {
        if (call.withdrawal == null || call.withdrawal.isDone()) {
            call.withdrawal = dispatcher.withdraw(call.key, 0, call.claim);
        }
    }

    private void setDeadline(Call.Acquire call, long delay) {
        setTimer(call, delay, () -> deadlinePassed(call));
    }

    private void setTimer(Call.Acquire call, long delay, Runnable step) {
        if (call.timer != null) call.timer.cancel();
        call.timer = time.after(Math.max(0, delay), step);
    }

    private void deadlinePassed(Call.Acquire call) {
        // The wait in the frame was rounded up, so the server may owe its answer only later.
        long owedIn = call.state == AcquireState.SENT ? call.waitEnd - time.now() : 0;
        if (owedIn > 0) setDeadline(call, owedIn);
        else applyEvent(call, AcquireState.Event.DEADLINE, null);
    }

    private void untrack(Call.Acquire call) {
        calls.remove(call);
        dispatcher.end(call);
    }
}
