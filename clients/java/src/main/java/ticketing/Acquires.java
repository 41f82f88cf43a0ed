package ticketing;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Runs the acquire calls of a {@link Dispatcher}. The dispatcher and the sessions (its connections) report what happens
 * to a call, and this class decides whether it ends, waits, or makes another attempt. All methods need the dispatcher's
 * lock.
 *
 * <p>A {@link Call.Acquire} is one call, and its {@code answer} is the future that the caller waits for. An
 * <i>attempt</i> is one request of that call. {@link AcquireState} tracks the newest attempt: unsent, sent, late (past
 * the call's deadline) or cancelled (the caller has gone). All attempts share one secret, the <i>claim</i>. An attempt
 * is <i>open</i> if it was sent under the claim and no reply has refused it, so it may hold the key. Only below
 * protocol level 4 does an attempt go without the claim, and {@code isClaimed} is then false.
 *
 * <p>There are two time limits. The call's <i>deadline</i> is the end of the time that its caller allowed. Each request
 * also carries a <i>wait</i> in whole seconds, after which the server replies with a timeout. That moment is
 * {@code waitEnd}.
 *
 * <p>Handles: a grant whose reply was lost. Suppose that the leader grants attempt 1, and dies before it replies. If
 * the call retries, attempt 2 replaces that grant, because it has the same claim. If the call fails instead, it
 * withdraws the claim, which ends the grant. So the grant of an older attempt is never used, and never released by its
 * token.
 */
final class Acquires {
    /** The maximum number of calls in progress. By default a server queues fewer for all its clients together. */
    private static final int ACQUIRES_MAX = 16_384;

    /** The maximum ns to wait for a refusal in flight, once the call's deadline and its request's wait have passed. */
    private static final long ROUND_TRIP_MAX = 500_000_000L;

    /** The ns by which a reply may be overdue, after its request's wait, before the session is closed. */
    private static final long LATE_REPLY_TIMEOUT = 1_500_000_000L;

    /**
     * A request can wait for 255 s at most. A call with a longer wait sends its next attempt this many ns before the
     * current one times out, so that it keeps its place in the server's queue.
     */
    private static final long NEXT_ATTEMPT_LEAD = 5_000_000_000L;

    private final Dispatcher dispatcher;
    private final Time time;
    /** The calls in progress. A cancelled call stays here until its attempt gets a reply or its session ends. */
    private final Set<Call.Acquire> calls = new HashSet<>();
    private boolean isClosing;

    Acquires(Dispatcher dispatcher) {
        this.dispatcher = dispatcher;
        this.time = dispatcher.time;
    }

    boolean isEmpty() {
        return calls.isEmpty();
    }

    /** Starts a call. If the client is closing or has too many calls, the returned call has already failed. */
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

    /** Handles a caller that has gone: cancels its call, or gives back the grant if the call has already succeeded. */
    void abandon(Call.Acquire call) {
        if (calls.contains(call)) applyEvent(call, AcquireState.Event.ABANDONED, null);
        else if (!call.answer.isCompletedExceptionally()) giveBack(call, call.answer.join());
    }

    /** Fails all calls. An attempt that was sent still waits for its reply, so that a grant can be given back. */
    void close() {
        isClosing = true;
        for (Call.Acquire call : List.copyOf(calls)) {
            // Ending one call can end others.
            if (!calls.contains(call)) continue;
            if (call.state == AcquireState.UNSENT) fail(call, new TicketingException(TicketingException.Reason.CLOSED));
            else applyEvent(call, AcquireState.Event.ABANDONED, null);
        }
    }

    /**
     * Handles an attempt that a session has just written. If the call waits longer than this request can
     * ({@code isPartial}), it sets a timer for what follows: the next attempt, or a check that the reply has arrived.
     */
    void sent(Call.Acquire call) {
        if (!call.isPartial()) return;
        long waitLeft = call.waitEnd - time.now();
        if (call.isClaimed) {
            setTimer(call, waitLeft - NEXT_ATTEMPT_LEAD, () -> dispatcher.submit(setAside(call)));
        } else {
            // Without a claim (protocol level 1), a second request would not replace the first. So the next attempt
            // follows the timeout reply, and a session that is late with that reply is closed.
            setTimer(call, waitLeft + LATE_REPLY_TIMEOUT, () -> call.session.end(DisconnectReason.OVERDUE));
        }
    }

    /** Handles a grant for the newest attempt. It is given back if the call is past its deadline or cancelled. */
    void granted(Call.Acquire call, Grant grant) {
        if (call.state.after(AcquireState.Event.GRANTED) == AcquireState.Action.DELIVER) {
            untrack(call);
            call.answer.complete(grant);
        } else {
            // Give it back before the call ends. Otherwise a closing client would find nothing to wait for, and close.
            giveBack(call, grant);
            fail(call, new TicketingException(TicketingException.Reason.INDETERMINATE));
        }
    }

    /** Handles a grant for an older attempt, which was set aside. No caller ever receives such a grant. */
    void grantIgnored(Call.Acquire call) {
        // Normally the next attempt replaces the grant, or the call withdraws it when it fails. But if the call has
        // already withdrawn its claim, that withdrawal may have arrived before this attempt did. So send another.
        if (call.withdrawal != null) withdraw(call);
    }

    /** Handles a timeout, or the "busy" reply of protocol level 1, which names no cause. */
    void notGranted(Call.Acquire call, AcquireState.Event reply) {
        if (reply == AcquireState.Event.TIMED_OUT && call.isPartial() && canRetry(call)) {
            // This request's wait has expired, but it covered only a part of the call's wait.
            dispatcher.submit(prepareNextAttempt(call));
        } else {
            applyEvent(call, reply, null);
        }
    }

    /** Handles a refusal that names its cause. A call with retry waits out a temporary cause, with growing pauses. */
    void denied(Call.Acquire call, Cause cause) {
        if (cause == Cause.SILENT) {
            // The server dropped the attempt from its queue because the client's pings had stopped. Nothing was
            // granted, so another attempt is safe even without the retry option.
            call.wasQueued = true;
            if (canAttemptAgain(call)) dispatcher.submit(prepareNextAttempt(call));
            else applyEvent(call, AcquireState.Event.TIMED_OUT, null);
            return;
        }
        // Only a temporary cause is waited out, and only by a call that has the retry option and time left. A call with
        // a wait of zero (isImmediate) is a single try.
        if (!cause.isPassing() || call.request.isImmediate() || !canRetry(call)) {
            fail(call, cause.exception());
            return;
        }
        prepareNextAttempt(call);
        long pause = Connector.pauseMs(++call.refusals, ThreadLocalRandom.current().nextDouble()) * 1_000_000;
        long left = call.request.deadline() - time.now();
        if (pause >= left) {
            // No time is left for another attempt. Use up the wait, and then report why the server was busy.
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

    /**
     * Handles the end of a session for each attempt on it. Returns the calls that must be sent on another session.
     *
     * <p>A session ends in one of three ways: the connection is lost, the node refuses the auth token, or the node
     * refuses to serve, as a follower does. The branches below send a call again in each case, if that is allowed. Any
     * other call ends.
     */
    List<Call.Acquire> sessionEnded(Session session, DisconnectReason reason) {
        AcquireState.Event event = reason.event();
        List<Call.Acquire> rerouted = new ArrayList<>();
        for (Call.Acquire call : session.acquires()) {
            // If the node has served a later request, it was the leader, and had this attempt in its queue.
            call.wasQueued |= session.hasAnsweredSince(call.sentAt);
            if (event == AcquireState.Event.SESSION_LOST && canRetry(call)) {
                // The attempt may have been granted. With a claim, the next attempt replaces that grant. Without one,
                // its outcome stays unknown, which isLost records for fail().
                call.isLost |= !call.isClaimed;
                rerouted.add(prepareNextAttempt(call));
            } else if (event == AcquireState.Event.AUTH_REFUSED && call.isLasting() && canAttemptAgain(call)) {
                // An operator may be replacing the auth token. A call with retry and a wait above zero (isLasting)
                // waits for a connection that has the new token.
                rerouted.add(prepareNextAttempt(call));
            } else if (call.state.after(event) == AcquireState.Action.REROUTE) {
                // The node refused the whole connection, so the attempt was not executed, and is safe to send again.
                rerouted.add(markUnsent(call));
            } else {
                applyEvent(call, event, reason.detail());
            }
        }
        // Failing a call above runs its callbacks at once. If those have ended a call in the list, it must not be sent.
        rerouted.removeIf(call -> !calls.contains(call));
        return rerouted;
    }

    /**
     * Handles a change of leader, and returns the calls on {@code former} that make their next attempt at the new one.
     * Only calls with retry and a claim do. The others keep waiting there, because the former leader may have granted
     * them.
     */
    List<Call.Acquire> superseded(Session former) {
        List<Call.Acquire> retried =
                former.acquires().stream().filter(call -> call.isClaimed && canRetry(call)).toList();
        retried.forEach(this::setAside);
        return retried;
    }

    /**
     * Ends a call with an error, and withdraws its claim if an attempt is open. {@code exception} describes only the
     * last event, so it is replaced if the call's earlier attempts make it untrue. An error is <i>definitive</i> if it
     * promises the caller that the call holds nothing.
     */
    void fail(Call.Acquire call, TicketingException exception) {
        TicketingException.Reason reason = exception.reason();
        // Three replies settle the earlier open attempts too. A timeout proves that the claim does not hold the key. If
        // one attempt is forbidden, all are. And if the name of a sticky lock already holds the key, Sticky continues
        // with that name's grant, while the claim is withdrawn.
        boolean provesNotHeld = reason == TicketingException.Reason.TIMEOUT || exception instanceof ForbiddenException
                || exception.refusal == Cause.HELD_BY_NAME;
        boolean isUnserved =
                reason == TicketingException.Reason.NO_LEADER || reason == TicketingException.Reason.NOT_CONNECTED;
        TicketingException reported = exception;
        if (exception.isDefinitive() && (call.isLost || call.openAttempts > 0 && !provesNotHeld)) {
            // An earlier attempt may hold the key, so the error cannot stay definitive. Either that attempt was lost
            // without a claim (isLost), or it is still open and the last event was none of those three replies.
            String detail = "a request was lost, and then: " + exception.getMessage();
            reported = new TicketingException(TicketingException.Reason.INDETERMINATE, detail);
        } else if (isUnserved && call.wasQueued) {
            // There is no leader now, but an earlier one had the call in its queue. So others held the lock.
            reported = new TicketingException(TicketingException.Reason.TIMEOUT);
        }
        withdrawIfOpen(call);
        untrack(call);
        call.answer.completeExceptionally(reported);
    }

    /** Ends a call with an {@link IllegalArgumentException}, because the client's settings are wrong. */
    void failAsInvalid(Call.Acquire call, String why) {
        withdrawIfOpen(call);
        untrack(call);
        call.answer.completeExceptionally(new IllegalArgumentException(why));
    }

    /** Returns whether the call has the retry option, and {@link #canAttemptAgain} allows another attempt. */
    private boolean canRetry(Call.Acquire call) {
        return call.request.options().retry() && canAttemptAgain(call);
    }

    /** Returns whether the caller is still waiting and has time left, whatever its retry option. */
    private boolean canAttemptAgain(Call.Acquire call) {
        return call.state == AcquireState.SENT && time.now() < call.request.deadline() && !isClosing;
    }

    /**
     * Stops waiting for the newest attempt, and prepares the next one. The session still reads the old attempt's reply,
     * and reports a grant to {@link #grantIgnored}.
     */
    private Call.Acquire setAside(Call.Acquire call) {
        call.session.setAside(call, Math.max(0, call.waitEnd - time.now()) + LATE_REPLY_TIMEOUT);
        return prepareNextAttempt(call);
    }

    /**
     * Gives the call a new owner id, and marks it as unsent. A reply echoes the owner id of its request, so a reply to
     * the old attempt cannot be taken for one to the new.
     */
    private Call.Acquire prepareNextAttempt(Call.Acquire call) {
        call.owner = dispatcher.nextOwner();
        return markUnsent(call);
    }

    /** Makes the call ready for the dispatcher's queue, and resets its timer to the call's deadline. */
    private Call.Acquire markUnsent(Call.Acquire call) {
        call.state = AcquireState.UNSENT;
        setDeadline(call, call.request.deadline() - time.now());
        return call;
    }

    /**
     * Does what {@link AcquireState} prescribes for an event that brings no grant. {@code detail} explains a lost
     * connection, and may be null.
     */
    private void applyEvent(Call.Acquire call, AcquireState.Event event, String detail) {
        switch (call.state.after(event)) {
            case FAIL_TIMEOUT -> fail(call, new TicketingException(TicketingException.Reason.TIMEOUT));
            case FAIL_BUSY -> fail(call, new TicketingException(TicketingException.Reason.BUSY));
            case FAIL_AUTH -> fail(call, new TicketingException(TicketingException.Reason.AUTH));
            case FAIL_INDETERMINATE -> fail(call, lostRequest(call, detail));
            case FAIL_UNSERVED -> fail(call, dispatcher.unserved());
            // The caller has gone, and the newest attempt is unsent or has ended.
            case FORGET -> {
                withdrawIfOpen(call);
                untrack(call);
                call.answer.cancel(false);
            }
            // The deadline has passed, but the server's timeout may be in flight. That reply would make the outcome
            // definitive, so wait one round trip for it.
            case AWAIT_REFUSAL -> {
                call.state = AcquireState.LATE;
                setDeadline(call, Math.min(call.session.roundTrip, ROUND_TRIP_MAX));
            }
            // The caller gets an error now. The attempt stays on its session, so that a grant can be given back.
            case CANCEL -> {
                call.state = AcquireState.CANCELLED;
                // The reply is due when the request's wait ends. A closing client cannot wait that long.
                long wait = isClosing ? 0 : Math.max(0, call.waitEnd - time.now());
                setDeadline(call, wait + LATE_REPLY_TIMEOUT);
                withdrawIfOpen(call);
                String why = isClosing ? "the client was closed while the call was waiting for the lock" : null;
                call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.INDETERMINATE, why));
            }
            // The reply to a cancelled attempt is overdue.
            case CLOSE_SESSION -> call.session.end(DisconnectReason.OVERDUE);
            case DELIVER, GIVE_BACK, REROUTE ->
                    throw new IllegalStateException(event + " is handled where it comes from");
        }
    }

    /** Returns the error for an attempt whose connection was lost. It suggests retry if that might have helped. */
    private TicketingException lostRequest(Call.Acquire call, String detail) {
        TicketingException lost = new TicketingException(TicketingException.Reason.INDETERMINATE, detail);
        if (call.request.options().retry() || isClosing) return lost;
        String remedy = "use AcquireOptions.withRetry() to continue after a failover";
        return new TicketingException(lost.reason(), lost.getMessage(), remedy);
    }

    /** Releases a grant that no caller will receive: by its claim, or by its token at protocol level 1. */
    private void giveBack(Call.Acquire call, Grant grant) {
        if (grant.claim() != null) withdraw(call);
        else dispatcher.release(grant, false);
    }

    /** Withdraws the claim if an attempt may hold the key or wait for it, unless the call has withdrawn it before. */
    private void withdrawIfOpen(Call.Acquire call) {
        if (call.openAttempts > 0 && call.withdrawal == null) withdraw(call);
    }

    /**
     * Asks the leader to end whatever the claim holds or waits for, unless such a request is in flight. One that has
     * completed is not enough, because it may have overtaken the attempt.
     */
    private void withdraw(Call.Acquire call) {
        if (call.withdrawal == null || call.withdrawal.isDone()) {
            call.withdrawal = dispatcher.withdraw(call.key, 0, call.claim);
        }
    }

    private void setDeadline(Call.Acquire call, long delay) {
        setTimer(call, delay, () -> deadlinePassed(call));
    }

    /** Replaces the call's only timer. {@code delay} is in ns. */
    private void setTimer(Call.Acquire call, long delay, Runnable step) {
        if (call.timer != null) call.timer.cancel();
        call.timer = time.after(Math.max(0, delay), step);
    }

    /**
     * Handles the timer of {@link #setDeadline}: the call's deadline, or the limit for a late or cancelled attempt's
     * reply.
     */
    private void deadlinePassed(Call.Acquire call) {
        // The request's wait was rounded up to whole seconds, so its reply may be due after the call's deadline. Then
        // wait until it is due.
        long owedIn = call.state == AcquireState.SENT ? call.waitEnd - time.now() : 0;
        if (owedIn > 0) setDeadline(call, owedIn);
        else applyEvent(call, AcquireState.Event.DEADLINE, null);
    }

    /** Removes the call from this class and from the dispatcher. It does not complete the caller's future. */
    private void untrack(Call.Acquire call) {
        calls.remove(call);
        dispatcher.end(call);
    }
}
