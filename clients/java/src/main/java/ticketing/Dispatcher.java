package ticketing;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.IntConsumer;

/**
 * Gives each call to the connection of the node that leads, or queues it until there is one.
 *
 * <p>It is the one thing that callers and connections share. Its lock is held for a few steps on plain
 * data, and never while a thread waits for anything else.
 *
 * <p>A call is in one place: in the queue, or with one connection. A release is the exception: when another
 * node leads, it is tried there too, and the first answer counts. However often a token is released, that
 * ends at most one grant.
 */
final class Dispatcher implements Backend, Session.Events {
    /** The most acquires that can be under way. Servers take fewer of all their clients together. */
    private static final int ACQUIRES_MAX = 16_384;

    /** The most releases that can be under way: as many as the locks that a cluster can hold. */
    private static final int RELEASES_MAX = 65_536;

    /** The longest round trip for which a caller waits after its deadline. */
    private static final long ROUND_TRIP_MAX = 500_000_000L;

    /** The time that a server has to answer a request without a caller, after the request's wait. */
    private static final long LATE_ANSWER_TIMEOUT = 1_500_000_000L;

    /** The longest time that closing takes. */
    private static final long CLOSE_TIMEOUT = 5_000_000_000L;

    private final Time time;
    private final Routes<Session> routes;
    private final IntConsumer dialNow;

    /** The calls that no connection has, in the order of their arrival. */
    private Set<Call> queue = new LinkedHashSet<>();

    private final Set<Call.Acquire> acquires = new HashSet<>();
    private final Set<Call.Release> releases = new HashSet<>();
    private final CompletableFuture<Void> closed = new CompletableFuture<>();
    private long nextOwner = 1;
    private Time.Timer routeTimer;
    private boolean isClosing;

    /**
     * {@code time} is made with this dispatcher's lock, which is the dispatcher itself. {@code dialNow} is
     * told the index of a node that is said to lead and is worth dialling.
     */
    Dispatcher(List<String> addresses, int followedMax, Function<Object, Time> time, IntConsumer dialNow) {
        this.time = time.apply(this);
        this.routes = new Routes<>(addresses, followedMax, this::superseded);
        this.dialNow = dialNow;
    }

    @Override
    public Time time() {
        return time;
    }

    @Override
    public synchronized Call.Acquire acquire(Call.AcquireRequest request) {
        Call.Acquire call = new Call.Acquire(nextOwner++, request);
        if (isClosing) {
            call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.CLOSED));
        } else if (acquires.size() >= ACQUIRES_MAX) {
            call.answer.completeExceptionally(
                    new TicketingException(TicketingException.Reason.TOO_MANY_CALLS));
        } else {
            acquires.add(call);
            setDeadline(call, request.deadline() - time.now());
            submit(call);
        }
        return call;
    }

    @Override
    public synchronized void abandon(Call.Acquire call) {
        if (acquires.contains(call)) {
            happen(call, AcquireState.Event.ABANDONED, null);
        } else if (!call.answer.isCompletedExceptionally()) {
            Grant grant = call.answer.join();
            giveBack(grant.key(), grant.token());
        }
    }

    @Override
    public synchronized CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout) {
        Call.Release call = new Call.Release(key, token);
        if (closed.isDone()) {
            call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.CLOSED));
        } else if (releases.size() >= RELEASES_MAX) {
            call.answer.completeExceptionally(
                    new TicketingException(TicketingException.Reason.TOO_MANY_CALLS));
        } else {
            releases.add(call);
            call.timer = time.after(timeout, () -> fail(call, routes.unserved()));
            submit(call);
        }
        return call.answer;
    }

    /** Releases a grant that no caller has. If that fails, its lease ends it. */
    void giveBack(String key, long token) {
        release(key, token);
    }

    /** Returns the end of the releases that are in progress. It has no failure. */
    synchronized CompletableFuture<?> releasesEnded() {
        // A ready check is a release of token 0, with a timeout of any length.
        CompletableFuture<?>[] answers =
                releases.stream().filter(call -> call.token != 0).map(call -> call.answer).toArray(CompletableFuture[]::new);
        return CompletableFuture.allOf(answers).exceptionally(failure -> null);
    }

    /** Runs {@code step} under the lock when the last call has ended. */
    void whenClosed(Runnable step) {
        closed.thenRun(step);
    }

    synchronized String address(int index) {
        return routes.address(index);
    }

    /** Drops a followed address that cannot be dialled, unless it is needed. Returns whether it did. */
    synchronized boolean stopFollowing(int index) {
        return routes.stopFollowing(index);
    }

    @Override
    public synchronized CompletableFuture<Void> close() {
        if (!isClosing) {
            isClosing = true;
            for (Call.Acquire call : List.copyOf(acquires)) {
                if (call.state == AcquireState.UNSENT) {
                    fail(call, new TicketingException(TicketingException.Reason.CLOSED));
                } else {
                    happen(call, AcquireState.Event.ABANDONED, null);
                }
            }
            time.after(CLOSE_TIMEOUT, this::endAll);
            endIfIdle();
        }
        return closed;
    }

    /** The node at {@code index} is connected. */
    synchronized Session connected(int index, Link link, long roundTrip) {
        Session session = new Session(index, roundTrip, link, time, this);
        routes.connected(index, session, time.now());
        sendQueued();
        if (closed.isDone()) session.end(new DisconnectReason(DisconnectReason.Kind.CLOSED));
        return session;
    }

    /** The node at {@code index} can't be connected. */
    synchronized void unreachable(int index, DisconnectReason reason) {
        routes.disconnected(index, reason, time.now());
        sendQueued();
    }

    @Override
    public void granted(Call.Acquire call, Grant grant) {
        if (call.state.after(AcquireState.Event.GRANTED) == AcquireState.Action.DELIVER) {
            end(call);
            call.answer.complete(grant);
        } else {
            // First, so that a client that is being closed waits for it.
            giveBack(grant.key(), grant.token());
            fail(call, new TicketingException(TicketingException.Reason.INDETERMINATE));
        }
    }

    @Override
    public void notGranted(Call.Acquire call, AcquireState.Event answer) {
        happen(call, answer, null);
    }

    @Override
    public void released(Call.Release call, ReleaseOutcome outcome) {
        end(call);
        call.answer.complete(outcome);
    }

    @Override
    public void strayGrant(String key, long token) {
        giveBack(key, token);
    }

    @Override
    public void served(Session session) {
        routes.answered(session.index);
        sendQueued();
    }

    @Override
    public boolean leaderAnnounced(Session session, String address) {
        follow(address);
        dial(routes.leaderAnnounced(session.index, address, time.now()));
        sendQueued();
        return !routes.isOtherNode(session.index, address);
    }

    @Override
    public void refused(Session session, String address) {
        if (address == null) {
            routes.noLeaderKnown();
        } else {
            follow(address);
            dial(routes.moved(session.index, address, time.now()));
        }
    }

    @Override
    public void writable(Session session) {
        sendQueued();
    }

    @Override
    public void ended(Session session, DisconnectReason reason) {
        routes.disconnected(session.index, reason, time.now());
        AcquireState.Event event = reason.event();
        List<Call> rerouted = new ArrayList<>();
        for (Call.Acquire call : session.acquires()) {
            call.wasQueued |= session.hasAnsweredSince(call.sentAt);
            if (event == AcquireState.Event.SESSION_LOST && canAskAgain(call)) {
                call.isRepeated = true;
                call.owner = nextOwner++;
            } else if (call.state.after(event) != AcquireState.Action.REROUTE) {
                happen(call, event, reason.detail());
                continue;
            }
            call.state = AcquireState.UNSENT;
            rerouted.add(call);
        }
        // A server that refuses the auth token has read nothing behind it, and one that does not lead has
        // done nothing.
        DisconnectReason.Kind kind = reason.kind();
        boolean mayBeDone =
                kind != DisconnectReason.Kind.AUTH && kind != DisconnectReason.Kind.NOT_LEADING;
        rerouted.addAll(takeReleases(session, mayBeDone));
        queueFirst(rerouted);
        sendQueued();
    }

    /** Another node leads. The acquires stay, as the former leader may have granted them. */
    private void superseded(Session former) {
        queueFirst(takeReleases(former, true));
    }

    /** Puts calls that a connection had before those in the queue, which are newer. */
    private void queueFirst(Collection<? extends Call> calls) {
        Set<Call> former = queue;
        queue = new LinkedHashSet<>(calls);
        queue.addAll(former);
    }

    /** Returns the releases that a connection has, to be tried elsewhere. */
    private List<Call.Release> takeReleases(Session session, boolean mayBeDone) {
        List<Call.Release> calls = new ArrayList<>();
        for (Session.SentRelease sent : session.releases()) {
            Call.Release call = sent.call();
            if (call == null || call.session != session || !releases.contains(call)) continue;
            call.session = null;
            call.wasTried |= mayBeDone;
            calls.add(call);
        }
        return calls;
    }

    private boolean canAskAgain(Call.Acquire call) {
        boolean hasTime = call.state == AcquireState.SENT && time.now() < call.request.deadline();
        return call.request.asksAgain() && hasTime && !isClosing;
    }

    private void submit(Call call) {
        queue.add(call);
        sendQueued();
    }

    /** Gives the queued calls to the node that leads, if there is one and it takes them. */
    private void sendQueued() {
        if (queue.isEmpty()) return;
        Routes.Route<Session> route = routes.choose(time.now());
        if (route.session() != null) {
            route.session().write(queue);
        } else if (route.failure() != null) {
            for (Call call : List.copyOf(queue)) {
                if (call instanceof Call.Acquire acquire) fail(acquire, route.failure().unsentException());
                if (call instanceof Call.Release release) fail(release, route.failure().unsentException());
            }
        } else {
            if (routeTimer != null) routeTimer.cancel();
            routeTimer = null;
            if (route.waitUntil() == Long.MAX_VALUE) return;
            routeTimer = time.after(Math.max(0, route.waitUntil() - time.now()), this::sendQueued);
        }
    }

    private void follow(String address) {
        if (Connections.isAddress(address)) dial(routes.follow(address));
    }

    private void dial(int index) {
        if (index >= 0) dialNow.accept(index);
    }

    /** Changes an acquire after an event that brings no grant. {@code detail} may be null. */
    private void happen(Call.Acquire call, AcquireState.Event event, String detail) {
        switch (call.state.after(event)) {
            case FAIL_TIMEOUT -> fail(call, new TicketingException(TicketingException.Reason.TIMEOUT));
            case FAIL_BUSY -> fail(call, new TicketingException(TicketingException.Reason.BUSY));
            case FAIL_AUTH -> fail(call, new TicketingException(TicketingException.Reason.AUTH));
            case FAIL_INDETERMINATE ->
                    fail(call, new TicketingException(TicketingException.Reason.INDETERMINATE, detail));
            case FAIL_UNSERVED -> fail(call, routes.unserved());
            case FORGET -> {
                end(call);
                call.answer.cancel(false);
            }
            case AWAIT_REFUSAL -> {
                call.state = AcquireState.LATE;
                setDeadline(call, Math.min(call.session.roundTrip, ROUND_TRIP_MAX));
            }
            case CANCEL -> {
                call.state = AcquireState.CANCELLED;
                call.answer.completeExceptionally(
                        new TicketingException(TicketingException.Reason.INDETERMINATE));
                // A server's wait for the lock ends by itself. Closing does not take that long.
                long wait = isClosing ? 0 : Math.max(0, call.waitEnd - time.now());
                setDeadline(call, wait + LATE_ANSWER_TIMEOUT);
            }
            case CLOSE_SESSION ->
                    call.session.end(new DisconnectReason(DisconnectReason.Kind.LOST, "no answer in time"));
            case DELIVER, GIVE_BACK, REROUTE ->
                    throw new IllegalStateException(event + " is handled where it comes from");
        }
    }

    private void setDeadline(Call.Acquire call, long delay) {
        if (call.timer != null) call.timer.cancel();
        call.timer = time.after(Math.max(0, delay), () -> deadlinePassed(call));
    }

    private void deadlinePassed(Call.Acquire call) {
        // The wait in the frame was rounded up, so the server may owe its answer only later.
        long owedIn = call.state == AcquireState.SENT ? call.waitEnd - time.now() : 0;
        if (owedIn > 0) setDeadline(call, owedIn);
        else happen(call, AcquireState.Event.DEADLINE, null);
    }

    private void fail(Call.Acquire call, TicketingException exception) {
        end(call);
        TicketingException.Reason reason = exception.reason();
        boolean isUnserved =
                reason == TicketingException.Reason.NO_LEADER
                        || reason == TicketingException.Reason.NOT_CONNECTED;
        TicketingException told = exception;
        // No answer to a repeated request tells what became of the lost one.
        if (call.isRepeated) told = new TicketingException(TicketingException.Reason.INDETERMINATE);
        else if (isUnserved && call.wasQueued) {
            told = new TicketingException(TicketingException.Reason.TIMEOUT);
        }
        call.answer.completeExceptionally(told);
    }

    private void fail(Call.Release call, TicketingException exception) {
        // Token 0 changes nothing, so its outcome is never unknown.
        boolean isUnknown = call.token != 0 && (call.wasTried || call.session != null);
        TicketingException failure =
                isUnknown ? new TicketingException(TicketingException.Reason.INDETERMINATE) : exception;
        end(call);
        call.answer.completeExceptionally(failure);
        if (call.token == 0) return;
        String release = "releasing " + call.key + " with token " + Long.toUnsignedString(call.token);
        String message = release + " failed; its lease will end it: " + failure.getMessage();
        // A log handler may wait, which nothing may do under the lock.
        Threads.ANSWERS.execute(() -> Connections.LOG.log(System.Logger.Level.WARNING, message));
    }

    private void end(Call.Acquire call) {
        acquires.remove(call);
        end((Call) call);
    }

    private void end(Call.Release call) {
        releases.remove(call);
        end((Call) call);
    }

    private void end(Call call) {
        call.timer.cancel();
        queue.remove(call);
        endIfIdle();
    }

    private void endIfIdle() {
        if (isClosing && acquires.isEmpty() && releases.isEmpty()) endAll();
    }

    /** Ends all calls and connections. */
    private void endAll() {
        if (!closed.complete(null)) return;
        if (routeTimer != null) routeTimer.cancel();
        for (Call.Release call : List.copyOf(releases)) {
            fail(call, new TicketingException(TicketingException.Reason.CLOSED));
        }
        for (Session session : routes.sessions()) {
            session.end(new DisconnectReason(DisconnectReason.Kind.CLOSED));
        }
    }
}
