package ticketing;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;

/**
 * One connection: what was sent on it and has no answer yet. All methods need the dispatcher's lock.
 *
 * <p>It sends a hello when it is first chosen for a call, and nothing else until the node has shown its level. An
 * older follower refuses a hello together with the connection, so sending it earlier would make the client reconnect
 * in a loop. Only a leader's level decides what is supported, so at level 1 the lock table must have answered: the
 * hello if the node is an older one, otherwise a probe.
 *
 * <p>At level 2 a grant says how long it waited. At level 1 a lease counts from the latest moment that is surely
 * before the grant. The server decides in the order in which it answers. So if a release is answered before the grant,
 * it was also sent before the grant. While an acquire waits and no release is in flight anyway, a probe is sent each
 * second: a release of token 0, which changes nothing.
 */
final class Session {
    /** The interval at which a connection with waiting acquires sends a release. */
    private static final long PROBE_INTERVAL = 1_000_000_000L;

    /** The key in probes. Any would do: token 0 never holds a key. */
    static final String PROBE_KEY = "probe";

    /** The time that a server has to answer a release before the connection counts as lost. */
    static final long RELEASE_ANSWER_TIMEOUT = 6_500_000_000L;

    /** The number of bytes that are written at once. */
    private static final int WRITE_BYTES = 16 * 1024;

    private static final long NEVER = Long.MAX_VALUE;

    /** What a session tells the dispatcher about its acquires. The dispatcher's lock is held then. */
    interface AcquireEvents {
        void sent(Call.Acquire call);

        void granted(Call.Acquire call, Grant grant);

        /** {@code answer} is a {@code T} or a {@code B}. */
        void notGranted(Call.Acquire call, AcquireState.Event answer);

        void denied(Call.Acquire call, Cause cause);

        /** An attempt that was set aside is granted. */
        void grantIgnored(Call.Acquire call);
    }

    /** What a session tells the dispatcher about all else. */
    interface Events {
        long nextOwner();

        /** Ends a call that no connection has. */
        void fail(Call call, TicketingException failure);

        /** A renewal is overdue, so the session is about to be closed. */
        void suspected();

        void released(Call.Release call, ReleaseOutcome outcome);

        /** There is a grant that belongs to no request. */
        void strayGrant(String key, long token);

        /** The first answer from the lock table came. */
        void served(Session session);

        /** The node announces a leader. Returns whether that may be this node. */
        boolean leaderAnnounced(Session session, String address);

        /** The node refuses the session; the leader is at {@code address}, or null if it knows none. */
        void refused(Session session, String address);

        /** The connection takes bytes again. */
        void writable(Session session);

        void ended(Session session, DisconnectReason reason);
    }

    /** A release that was sent. A probe has no call. */
    record SentRelease(
            String key, long token, ClockReading at, long due, Call.Release call, boolean wasTriedBefore) {}

    final int index;

    /** In ns; that of the handshake at first, then that of the newest release. */
    long roundTrip;

    /** True once the lock table has answered. */
    boolean hasServed;

    /** The level on offer; 0 until an {@code H} comes. */
    int level;

    final SentQueries queries;

    /** The older attempts of acquires that have no answer, by owner. */
    private final Map<Long, Call.Acquire> setAside = new HashMap<>();

    /** The acquires without an answer, by owner, in the order of sending. */
    private final Map<Long, Call.Acquire> acquires = new LinkedHashMap<>();

    /** The releases without an answer, in the order of sending. */
    private final Set<SentRelease> releases = new LinkedHashSet<>();

    /** The frames that are being sent. */
    private final ByteBuffer out = ByteBuffer.allocate(WRITE_BYTES);

    private final Link link;
    private final Time time;
    private final Events events;
    private final AcquireEvents acquireEvents;

    /** The time at which the newest answered release was sent, or null. */
    private ClockReading answered;

    /** True if the node may have announced itself as the leader, which it does before it serves. */
    private boolean mayHaveLed;

    /** The reason why the connection ended; null until it has. */
    DisconnectReason endReason;

    private boolean isWriting;
    private boolean isGreeted;

    /** The time of the newest release, or that of the first acquire after a time without any. */
    private long quietSince;

    private Time.Timer tick;
    private long tickAt = NEVER;

    Session(int index, long roundTrip, Link link, Time time, Events events, AcquireEvents acquireEvents) {
        this.index = index;
        this.roundTrip = roundTrip;
        this.link = link;
        this.time = time;
        this.events = events;
        this.acquireEvents = acquireEvents;
        queries = new SentQueries(this, time, events);
    }

    /** Sends calls from the front of {@code queue}, and a probe if one is due, unless it is sending. */
    void write(Collection<Call> queue) {
        long now = time.now();
        boolean isProbeDue = probeDue() <= now;
        if (isWriting || endReason != null || (queue.isEmpty() && !isProbeDue)) return;
        ClockReading at = time.read();
        out.clear();
        if (!isGreeted) putRelease(new Call.Release(Frames.HELLO_KEY, 0), true, now, at);
        else if (isProbeDue) putRelease(new Call.Release(PROBE_KEY, 0), true, now, at);
        isGreeted = true;
        // The callers of these may change the queue.
        List<Runnable> failures = new ArrayList<>();
        Iterator<Call> calls = queue.iterator();
        while (isNegotiated() && out.remaining() > Frames.LEVEL_2_FRAME_BYTES_MAX && calls.hasNext()) {
            Call call = calls.next();
            if (call.needsLevel2() && level < 2) {
                failures.add(() -> events.fail(call, new UnsupportedException()));
            } else if (call instanceof Call.Release release) {
                putRelease(release, false, now, at);
            } else if (call instanceof Call.Query query && queries.hasRoomFor(query)) {
                queries.put(out, query, at);
            } else if (call instanceof Call.Query) {
                failures.add(() -> events.fail(call, new TicketingException(TicketingException.Reason.TOO_MANY_CALLS)));
            } else if (call instanceof Call.Acquire acquire) {
                // Its timer ends it in this moment.
                if (acquire.request.deadline() <= now) continue;
                if (acquires.isEmpty()) quietSince = now;
                acquires.put(acquire.owner, acquire);
                acquire.put(out, this, now, at);
                acquireEvents.sent(acquire);
            }
            calls.remove();
        }
        if (out.position() > 0) {
            isWriting = true;
            link.send(out.flip());
            setTick();
        }
        failures.forEach(Runnable::run);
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
                    if (!setAside.containsKey(owner)) return;
                    end(new DisconnectReason(DisconnectReason.Kind.LOST, "no answer in time"));
                });
    }

    private boolean isNegotiated() {
        return level >= 2 || hasServed;
    }

    /** The bytes of the last write are sent. */
    void written() {
        isWriting = false;
        events.writable(this);
        write(List.of());
        setTick();
    }

    /** Takes the frames that have arrived whole out of {@code bytes}. */
    void received(ByteBuffer bytes) {
        try {
            while (endReason == null) {
                Reply reply = Frames.take(bytes);
                if (reply == null) return;
                take(reply);
            }
        } catch (Frames.MalformedFrameException malformed) {
            end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, malformed.getMessage()));
        }
    }

    /** Ends the connection. */
    void end(DisconnectReason reason) {
        if (endReason != null) return;
        endReason = reason;
        if (tick != null) tick.cancel();
        link.close();
        queries.stopTimers();
        if (reason.event() != AcquireState.Event.SESSION_LOST) {
            setAside.values().forEach(call -> call.openAttempts--);
            acquires.values().stream().filter(call -> call.isClaimed).forEach(call -> call.openAttempts--);
        }
        events.ended(this, reason);
    }

    /** Returns the acquires without an answer. */
    Collection<Call.Acquire> acquires() {
        return acquires.values();
    }

    /** Returns the releases without an answer. */
    Collection<SentRelease> releases() {
        return releases;
    }

    /** Returns whether the lock table answered a request that was sent after {@code at}. */
    boolean hasAnsweredSince(ClockReading at) {
        return answered != null && answered.isAfter(at);
    }

    private void putRelease(Call.Release call, boolean isProbe, long now, ClockReading at) {
        long due = now + RELEASE_ANSWER_TIMEOUT;
        Call.Release answeredCall = isProbe ? null : call;
        releases.add(new SentRelease(call.key, call.token, at, due, answeredCall, call.wasTried));
        call.session = this;
        quietSince = now;
        Frames.putRelease(out, call.token, call.keyBytes);
    }

    private void take(Reply reply) {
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
            takeRefusal(refused.owner(), refused.key(), true, call -> acquireEvents.notGranted(call, answer));
        } else if (reply instanceof Reply.Answer answer) {
            if (queries.take(answer)) {
                served();
            } else if (answer instanceof Reply.Denied denied) {
                Cause cause = denied.cause();
                boolean isSettled = cause != Cause.REPEATED;
                takeRefusal(denied.owner(), denied.key(), isSettled, call -> acquireEvents.denied(call, cause));
            } else {
                endUnasked();
            }
        } else if (reply instanceof Reply.Released released) {
            takeReleased(released);
        } else if (reply instanceof Reply.Leader leader) {
            mayHaveLed |= events.leaderAnnounced(this, leader.address());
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
            case "bad_op", "bad_lease", "bad_key", "line_too_long", "bad_limit", "bad_claim", "bad_label" ->
                    end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, reason));
            // A newer server may have new reasons. They refuse nothing. Nor does "bad_request", which
            // comes when the link or this process stood still inside a frame.
            default -> end(new DisconnectReason(DisconnectReason.Kind.LOST, "the server said " + reason));
        }
    }

    /** Takes the answer to a hello, or the news of a higher level. */
    private void takeLevel(int offered) {
        level = Math.max(level, Math.max(1, offered));
        SentRelease hello = takeRelease(0, Frames.HELLO_KEY);
        if (hello != null && hello.call() != null) events.released(hello.call(), ReleaseOutcome.NOT_CURRENT);
        events.writable(this);
    }

    private void takeGranted(Reply.Granted granted) {
        Call.Acquire older = takeAcquire(setAside, granted.owner(), granted.key());
        Call.Acquire call = takeAcquire(acquires, granted.owner(), granted.key());
        if (older != null) {
            acquireEvents.grantIgnored(older);
        } else if (call == null) {
            events.strayGrant(granted.key(), granted.token());
            return;
        } else {
            ClockReading since = hasAnsweredSince(call.sentAt) ? answered : call.sentAt;
            if (call.isClaimed) {
                since = call.sentAt.plus(Math.min(granted.waitedMs() * 1_000_000, time.read().since(call.sentAt)));
            }
            Claim claim = call.isClaimed ? call.claim : null;
            int lease = call.request.leaseSeconds();
            acquireEvents.granted(call, new Grant(call.key, granted.token(), lease, since, claim));
        }
        served();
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

    private void takeReleased(Reply.Released reply) {
        SentRelease release = takeRelease(reply.token(), reply.key());
        if (release == null) {
            endUnasked();
            return;
        }
        if (!hasAnsweredSince(release.at())) answered = release.at();
        if (release.call() != null) {
            ReleaseOutcome ended = release.wasTriedBefore() ? ReleaseOutcome.OVER : ReleaseOutcome.NOT_CURRENT;
            events.released(release.call(), reply.wasCurrent() ? ReleaseOutcome.RELEASED : ended);
        }
        served();
        setTick();
    }

    /** Removes the release that a reply answers. Returns null if there is none. */
    private SentRelease takeRelease(long token, String key) {
        // Answers come in the order of sending, so it is nearly always the first.
        for (Iterator<SentRelease> sent = releases.iterator(); sent.hasNext(); ) {
            SentRelease release = sent.next();
            if (release.token() != token || !release.key().equals(key)) continue;
            sent.remove();
            roundTrip = time.now() - release.at().awake();
            return release;
        }
        return null;
    }

    private void endUnasked() {
        end(new DisconnectReason(DisconnectReason.Kind.PROTOCOL, "an answer without a request"));
    }

    private void endRefused(String leader) {
        events.refused(this, leader);
        // Only a node that announced itself can have served.
        end(
                new DisconnectReason(
                        mayHaveLed ? DisconnectReason.Kind.REFUSED : DisconnectReason.Kind.NOT_LEADING));
    }

    private void served() {
        if (hasServed) return;
        hasServed = true;
        events.served(this);
    }

    /** Returns the time at which the next probe is due, if one is needed. */
    private long probeDue() {
        if (!releases.isEmpty()) return NEVER;
        if (isGreeted && !isNegotiated()) return quietSince;
        // A level never falls, so an acquire without a claim is among the oldest.
        boolean isNeeded = !acquires.isEmpty() && !acquires.values().iterator().next().isClaimed;
        return isNeeded ? quietSince + PROBE_INTERVAL : NEVER;
    }

    /** Sets the timer for the next probe, or for the end of a server's time to answer a release. */
    private void setTick() {
        long due = releases.isEmpty() ? NEVER : releases.iterator().next().due();
        // A probe whose time has come waits for the connection to take bytes.
        long at = Math.min(due, isWriting ? NEVER : probeDue());
        // A timer that is set to an earlier time is left alone.
        if (endReason != null || at >= tickAt) return;
        if (tick != null) tick.cancel();
        tickAt = at;
        tick = time.after(Math.max(0, at - time.now()), this::tick);
    }

    private void tick() {
        tickAt = NEVER;
        if (!releases.isEmpty() && releases.iterator().next().due() <= time.now()) {
            end(new DisconnectReason(DisconnectReason.Kind.LOST, "no answer in time"));
            return;
        }
        write(List.of());
        setTick();
    }
}
