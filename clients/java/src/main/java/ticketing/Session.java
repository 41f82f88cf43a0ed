package ticketing;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.function.Consumer;

/**
 * One connection: what was sent on it and has no answer yet. All methods need the dispatcher's lock.
 *
 * <p>It sends a hello when it is first chosen for a call, and nothing else until the node has shown its level. A
 * level-1 follower refuses a hello together with the connection, so sending it earlier would make the client reconnect
 * in a loop.
 */
final class Session {
    /** The key in a release of token 0. Any would do: that token never holds a key. */
    static final String READY_KEY = "ready";

    /** The time that a server has to answer a release before the connection counts as lost. */
    static final long RELEASE_ANSWER_TIMEOUT = 6_500_000_000L;

    /** The number of bytes that are written at once. */
    private static final int WRITE_BYTES = 16 * 1024;

    private static final int REQUEST_BYTES_MAX = Attributes.BYTES_MAX + Frames.LEVEL_4_FRAME_BYTES_MAX;

    final int index;

    /** In ns; that of the handshake at first, then that of the newest release. */
    long roundTrip;

    /** True once the lock table has answered. */
    boolean hasServed;

    /** True once the node has offered that level. Until then it gets only the frames of level 1. */
    boolean isLevel4;

    /** Those of the reply that is arriving, or being handled. */
    Attributes attributes = Attributes.NONE;

    final SentQueries queries;
    final Level1 level1;
    final Heartbeat heartbeat;

    /** The older attempts of acquires that have no answer, by owner. */
    private final Map<Long, Call.Acquire> setAside = new HashMap<>();

    /** The acquires without an answer, by owner, in the order of sending. */
    private final Map<Long, Call.Acquire> acquires = new LinkedHashMap<>();

    /** The frames that are being sent. */
    private final ByteBuffer out = ByteBuffer.allocate(WRITE_BYTES);

    private final Link link;
    private final Time time;
    private final Dispatcher dispatcher;
    private final Acquires acquireEvents;

    /** The time at which the newest answered release was sent, or null. */
    ClockReading answered;

    /** True if the node may have announced itself as the leader, which it does before it serves. */
    private boolean mayHaveLed;

    /** True once the node has named a leader. A cluster's leader does so before it serves, and a single server never. */
    private boolean hasAnnounced;

    /** The unsent queries that no other connection may take. */
    private final List<Call> pinned = new ArrayList<>();

    /** The reason why the connection ended; null until it has. */
    DisconnectReason endReason;

    private boolean isWriting;
    private boolean isGreeted;

    /** The key of the release of token 0 that the next write begins with, or null. */
    private String dueCheck;

    Session(int index, long roundTrip, Link link, Dispatcher dispatcher, Acquires acquireEvents) {
        this.index = index;
        this.roundTrip = roundTrip;
        this.link = link;
        this.time = dispatcher.time;
        this.dispatcher = dispatcher;
        this.acquireEvents = acquireEvents;
        queries = new SentQueries(this, dispatcher);
        level1 = new Level1(this, time);
        heartbeat = new Heartbeat(this, dispatcher);
    }

    /** Sends the session's own frames, and calls from the front of {@code queue}, unless it is sending. */
    void write(Collection<Call> queue) {
        if (isWriting || endReason != null || queue.isEmpty() && dueCheck == null && !heartbeat.isDue()) return;
        long now = time.now();
        ClockReading at = time.read();
        out.clear();
        if (!isGreeted && !queue.isEmpty()) {
            isGreeted = true;
            dueCheck = Frames.HELLO_KEY;
        }
        if (dueCheck != null) queries.put(out, Call.Query.release(Call.Query.Kind.CHECK, dueCheck, 0), at);
        dueCheck = null;
        heartbeat.put(out);
        // The callers of these may change the queue.
        List<Runnable> failures = new ArrayList<>();
        Iterator<Call> calls = queue.iterator();
        while (isNegotiated() && out.remaining() > REQUEST_BYTES_MAX && calls.hasNext()) {
            Call call = calls.next();
            if (call.needsLevel4() && !isLevel4) {
                if (call instanceof Call.Query query && query.kind.awaitsLevel4()) continue;
                failures.add(() -> dispatcher.fail(call, new UnsupportedException()));
            } else if (call instanceof Call.Query query && queries.hasRoomFor(query)) {
                queries.put(out, query, at);
            } else if (call instanceof Call.Query) {
                failures.add(() -> dispatcher.fail(call, new TicketingException(TicketingException.Reason.TOO_MANY_CALLS)));
            } else if (call instanceof Call.Acquire acquire) {
                // Its timer ends it in this moment.
                if (acquire.request.deadline() <= now) continue;
                heartbeat.beforeAcquire(out);
                acquires.put(acquire.owner, acquire);
                acquire.put(out, this, now, at);
                acquireEvents.sent(acquire);
            }
            calls.remove();
        }
        if (out.position() > 0) {
            isWriting = true;
            link.send(out.flip());
        }
        failures.forEach(Runnable::run);
    }

    void writePinned(Call.Query query) {
        pinned.add(query);
        write(pinned);
    }

    /**
     * Keeps reading the answer to the call's newest attempt, which the next one is about to replace. The connection is
     * closed if that has not come after {@code patience} ns.
     */
    void setAside(Call.Acquire call, long patience) {
        long owner = call.owner;
        setAside.put(owner, acquires.remove(owner));
        time.after(
                patience,
                () -> {
                    if (setAside.containsKey(owner)) end(DisconnectReason.OVERDUE);
                });
    }

    /**
     * Returns whether calls may be sent. Only a leader's level decides what is supported, and an empty follower offers
     * level 1. So below level 4 the lock table must have answered: the hello if the node knows none, otherwise a probe.
     */
    private boolean isNegotiated() {
        return isLevel4 || hasServed;
    }

    /** Sends a release of token 0, which changes nothing, unless a release is in flight anyway. */
    void probe() {
        if (queries.hasReleases()) return;
        dueCheck = READY_KEY;
        write(List.of());
    }

    /** Another node leads. If a stale announcement leads back here, a new hello shows whether this one is silent. */
    void superseded() {
        isGreeted = false;
    }

    /** Returns whether no request is unanswered. */
    boolean isIdle() {
        return acquires.isEmpty() && setAside.isEmpty() && queries.isEmpty();
    }

    /** The bytes of the last write are sent. */
    void written() {
        isWriting = false;
        if (!pinned.isEmpty()) write(pinned);
        dispatcher.sendQueued();
        write(List.of());
    }

    /** Takes the frames that have arrived whole out of {@code bytes}. */
    void received(ByteBuffer bytes) {
        heartbeat.received();
        try {
            while (endReason == null) {
                Reply reply = Frames.take(bytes);
                if (reply == null) return;
                if (reply instanceof Reply.Attribute attribute) {
                    attributes = attributes.with(attribute.body());
                    if (attributes.bytes().length > Attributes.BYTES_MAX) {
                        throw new Frames.MalformedFrameException("the attributes are too long");
                    }
                } else {
                    take(reply);
                    attributes = Attributes.NONE;
                }
            }
        } catch (Frames.MalformedFrameException malformed) {
            end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, malformed.getMessage()));
        }
    }

    /** Ends the connection. */
    void end(DisconnectReason reason) {
        if (endReason != null) return;
        endReason = reason;
        boolean isRefused = reason.event() != AcquireState.Event.SESSION_LOST;
        // After a plain close the kernel keeps sending. That is useful for a release. But after an outage, when their calls
        // have ended, an acquire could be granted, and a release by name could end a grant that the name has acquired again.
        boolean hasNameRelease = queries.has(query -> query.kind == Call.Query.Kind.NAME_RELEASE);
        if (isRefused || acquires.isEmpty() && setAside.isEmpty() && !hasNameRelease) link.close();
        else link.reset();
        queries.stopTimers();
        heartbeat.cancelKeepAlive();
        if (isRefused) {
            setAside.values().forEach(call -> call.openAttempts--);
            acquires.values().stream().filter(call -> call.isClaimed).forEach(call -> call.openAttempts--);
        }
        dispatcher.ended(this, reason);
    }

    /** Returns the acquires without an answer. */
    Collection<Call.Acquire> acquires() {
        return acquires.values();
    }

    /** Returns whether the lock table answered a request that was sent after {@code at}. */
    boolean hasAnsweredSince(ClockReading at) {
        return answered != null && answered.isAfter(at);
    }

    /** A release or a withdrawal that was sent at {@code at} is answered. */
    void released(ClockReading at) {
        roundTrip = time.now() - at.awake();
        if (!hasAnsweredSince(at)) answered = at;
    }

    private void take(Reply reply) {
        if (!(reply instanceof Reply.Refused)) dispatcher.accepted(this);
        if (reply instanceof Reply.Listed != queries.isListing()) {
            end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, "a list of holders has the wrong length"));
        } else if (reply instanceof Reply.Listed listed) {
            queries.take(listed.holder());
        } else if (reply instanceof Reply.Level offer) {
            takeLevel(offer.level());
        } else if (reply instanceof Reply.Granted granted) {
            takeGranted(granted);
        } else if (reply instanceof Reply.NotGranted refused) {
            AcquireState.Event answer = refused.isBusy() ? AcquireState.Event.BUSY : AcquireState.Event.TIMED_OUT;
            takeRefusal(refused.owner(), refused.key(), true, call -> {
                boolean isRefused = !refused.isBusy() && !hasAnnounced && dispatcher.refuseSingleServer(this, call, 0);
                if (!isRefused) acquireEvents.notGranted(call, answer);
            });
        } else if (reply instanceof Reply.Answer answer) {
            if (queries.take(answer)) {
                served();
            } else if (answer instanceof Reply.Denied && attributes.refusal() != null) {
                takeRefusal(answer.owner(), answer.key(), true, call -> dispatcher.fail(call, attributes.refusal()));
            } else if (answer instanceof Reply.Denied denied) {
                Cause cause = denied.cause();
                boolean isSettled = cause != Cause.REPEATED;
                takeRefusal(denied.owner(), denied.key(), isSettled, call -> acquireEvents.denied(call, cause));
            } else {
                endUnasked();
            }
        } else if (reply instanceof Reply.Released released) {
            if (queries.take(released)) served();
            else endUnasked();
        } else if (reply instanceof Reply.Leader leader) {
            hasAnnounced = true;
            mayHaveLed |= dispatcher.leaderAnnounced(this, leader.address());
        } else if (reply instanceof Reply.Moved moved) {
            endRefused(moved.address());
        } else if (reply instanceof Reply.Refused refused) {
            takeError(refused.reason());
        }
    }

    private void takeError(String reason) {
        switch (reason) {
            case "no_leader" -> endRefused(null);
            case "not_active" -> end(new DisconnectReason(DisconnectReason.Kind.REFUSED));
            case "auth_failed" -> end(new DisconnectReason(DisconnectReason.Kind.AUTH));
            case "bad_op", "bad_lease", "bad_key", "line_too_long", "bad_limit", "bad_claim", "bad_label", "bad_holder" ->
                    end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, reason));
            // A newer server may have new reasons. They refuse nothing. Nor does "bad_request", which
            // comes when the link or this process stood still inside a frame.
            default -> end(new DisconnectReason(DisconnectReason.Kind.LOST, "the server said " + reason));
        }
    }

    /** Takes the answer to a hello, or the news of a higher level. */
    private void takeLevel(int offered) {
        isLevel4 |= offered >= 4;
        // A node answers a hello whether or not it leads, so this is no answer of the lock table.
        ClockReading before = answered;
        queries.take(new Reply.Released(false, 0, Frames.HELLO_KEY));
        answered = before;
        if (!isNegotiated()) probe();
        dispatcher.sendQueued();
    }

    private void takeGranted(Reply.Granted granted) {
        Call.Acquire older = takeAcquire(setAside, granted.owner(), granted.key());
        Call.Acquire call = takeAcquire(acquires, granted.owner(), granted.key());
        if (older != null) {
            acquireEvents.grantIgnored(older);
        } else if (call == null) {
            // The grant belongs to no request.
            dispatcher.release(granted.key(), granted.token());
            return;
        } else if (hasAnnounced || !dispatcher.refuseSingleServer(this, call, granted.token())) {
            acquireEvents.granted(call, grantOf(call, granted));
        }
        served();
    }

    private Grant grantOf(Call.Acquire call, Reply.Granted granted) {
        if (!call.isClaimed) return level1.grant(call, granted.token());
        long waited = Math.min(granted.waitedMs() * 1_000_000, time.read().since(call.sentAt));
        OptionalInt slot = call.request.options().limit() == 1 ? OptionalInt.of(0) : attributes.integer("slot");
        return call.request.grant(granted.token(), slot, call.sentAt.plus(waited), call.claim);
    }

    /** {@code isSettled} is true if the refusal shows that the attempt holds nothing and waits for nothing. */
    private void takeRefusal(long owner, String key, boolean isSettled, Consumer<Call.Acquire> report) {
        Call.Acquire older = takeAcquire(setAside, owner, key);
        Call.Acquire call = takeAcquire(acquires, owner, key);
        if (older != null) {
            if (isSettled) older.openAttempts--;
        } else if (call == null) {
            endUnasked();
            return;
        } else {
            if (isSettled && call.isClaimed) call.openAttempts--;
            report.accept(call);
        }
        served();
    }

    private static Call.Acquire takeAcquire(Map<Long, Call.Acquire> sent, long owner, String key) {
        Call.Acquire call = sent.get(owner);
        return call != null && call.key.equals(key) ? sent.remove(owner) : null;
    }

    private void endUnasked() {
        end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, "an answer without a request"));
    }

    private void endRefused(String leader) {
        dispatcher.refused(this, leader);
        // Only a node that announced itself can have served.
        end(
                new DisconnectReason(
                        mayHaveLed ? DisconnectReason.Kind.REFUSED : DisconnectReason.Kind.NOT_LEADING));
    }

    private void served() {
        if (hasServed) return;
        hasServed = true;
        dispatcher.served(this);
    }
}
