package ticketing;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import java.util.stream.Stream;

/**
 * The queries that one {@link Session} (a connection) has sent, and that have no reply yet. It matches each reply to
 * its query. All methods need the dispatcher's lock.
 *
 * <p>A <i>query</i> is a request that is safe to repeat on any connection: a renewal, a release or withdrawal, a poll
 * of a watch, or a step of a sticky lock or a run. A reply echoes the request's <i>owner</i> id. The exception is a
 * release by token alone, whose reply is matched by key and token.
 *
 * <p>Handles: a connection that falls silent, because its host is gone or its process is stopped. When a reply is
 * overdue, the session is closed, so that its queries are repeated on another.
 */
final class SentQueries {
    /**
     * The ticket of a renewed exclusive lock watches its own key, but can do without that. Its poll is refused while
     * this many polls are in flight, which leaves most of the server's 1,024 per session to the program's own watches.
     */
    static final int TICKET_WATCHES_MAX = 256;

    /** One sending of a query. After a change of leader, the same query may be in flight on several sessions. */
    private static final class Sent {
        final Call.Query query;
        final ClockReading at;
        /** The holders that have arrived so far, if the query is a poll. */
        final List<Holder> holders = new ArrayList<>();
        Time.Timer overdue;

        Sent(Call.Query query, ClockReading at) {
            this.query = query;
            this.at = at;
        }
    }

    private final Session session;
    private final Time time;
    private final Dispatcher dispatcher;

    /** The queries whose replies echo their owner id. */
    private final Map<Long, Sent> byOwner = new LinkedHashMap<>();

    /** The releases by token alone, in the order of sending. */
    private final Map<Long, Sent> releases = new LinkedHashMap<>();

    /** The reply to a poll whose holders are still arriving, one frame each, or null. */
    private Reply.Holders listing;

    /** The number of polls in flight. It includes cancelled ones, because the server still counts those. */
    private int watches;

    /** When a renewal last got a reply on this session. */
    private long renewedAt;

    SentQueries(Session session, Dispatcher dispatcher) {
        this.session = session;
        this.time = dispatcher.time;
        this.dispatcher = dispatcher;
    }

    boolean hasRoomFor(Call.Query query) {
        return query.kind != Call.Query.Kind.TICKET_WATCH || watches < TICKET_WATCHES_MAX;
    }

    /** Appends a query's frames to {@code out}, and starts the timer for its reply. {@code at} is the current time. */
    void put(ByteBuffer out, Call.Query query, ClockReading at) {
        long owner = dispatcher.nextOwner();
        Sent request = new Sent(query, at);
        request.overdue = time.after(query.patience, () -> replyOverdue(request));
        // Only a release by token alone gets a Released reply, which carries no owner id.
        (query.kind.answerType == Reply.Released.class ? releases : byOwner).put(owner, request);
        if (query.kind.isWatch()) {
            watches++;
            session.heartbeat.start();
        }
        query.session = session;
        out.put(query.attributes.bytes());
        query.frame.accept(out, owner);
    }

    boolean isEmpty() {
        return byOwner.isEmpty() && releases.isEmpty();
    }

    /** Returns whether a query in flight matches. Releases by token alone are not searched. */
    boolean has(Predicate<Call.Query> matches) {
        return byOwner.values().stream().anyMatch(request -> matches.test(request.query));
    }

    boolean hasWatches() {
        return watches > 0;
    }

    boolean hasReleases() {
        return !releases.isEmpty();
    }

    /** Returns whether the next frame must be a holder. */
    boolean isListing() {
        return listing != null;
    }

    /** Handles a reply with an owner id. Returns false if it matches no query, by id, key and type. */
    boolean take(Reply.Answer answer) {
        Sent request = byOwner.get(answer.owner());
        if (request == null || !request.query.key.equals(answer.key())) return false;
        // A refusal fits any query. Any other reply must have the type that the query expects.
        if (!(answer instanceof Reply.Denied) && !request.query.kind.answerType.isInstance(answer)) return false;
        // A list of holders is complete only when its last holder has arrived.
        if (answer instanceof Reply.Holders holders && holders.count() > 0) listing = holders;
        else complete(byOwner.remove(answer.owner()), answer);
        return true;
    }

    /** Handles the reply to a release by token alone. Returns false if it matches none. */
    boolean take(Reply.Released answer) {
        // Replies come in the order of sending, so the match is nearly always the first.
        for (Iterator<Sent> unanswered = releases.values().iterator(); unanswered.hasNext(); ) {
            Sent request = unanswered.next();
            if (request.query.token != answer.token() || !request.query.key.equals(answer.key())) continue;
            unanswered.remove();
            complete(request, answer);
            return true;
        }
        return false;
    }

    /** Adds one holder to the list that is arriving, and completes the poll after the last. */
    void take(Holder holder) {
        Reply.Holders answer = listing;
        List<Holder> holders = byOwner.get(answer.owner()).holders;
        holders.add(holder);
        if (holders.size() < answer.count()) return;
        listing = null;
        complete(byOwner.remove(answer.owner()), answer);
    }

    /**
     * Returns the queries that must be sent again, because this session has ended or another node leads. They also stay
     * here, so a reply on this session still counts if it is the first. {@code mayBeDone} is false if the server has
     * certainly not executed them.
     */
    List<Call.Query> takeBack(boolean mayBeDone) {
        List<Call.Query> calls = new ArrayList<>();
        for (Sent request : all()) {
            Call.Query query = request.query;
            // Skip a query that has already moved or ended. Two kinds are only meaningful on this session: a check,
            // such as the hello that asks for the protocol level, and a pinned query, which gives a grant back to the
            // single server that made it.
            if (query.session != session || query.answer.isDone() || query.kind == Call.Query.Kind.CHECK) continue;
            if (query.pinned != null) continue;
            query.session = null;
            query.wasTried |= mayBeDone;
            // A user's watch reports lost contact if no session has it at contactUntil. One that was with a leader gets
            // the full 2 s to find the next. The node counts as a leader if it has served, or has kept this request for
            // over 2 s. A follower that refuses at once does not, or each refusal would postpone that report.
            boolean hadLeader = session.hasServed || time.now() - request.at.awake() > Dispatcher.CONTACT_TIMEOUT;
            if (hadLeader) query.contactUntil = time.now() + Dispatcher.CONTACT_TIMEOUT;
            calls.add(query);
        }
        return calls;
    }

    void stopTimers() {
        all().forEach(request -> request.overdue.cancel());
    }

    private List<Sent> all() {
        return Stream.concat(byOwner.values().stream(), releases.values().stream()).toList();
    }

    /** Ends a query with its reply: a result, or an error if the server refused it. */
    private void complete(Sent request, Reply answer) {
        // From releases the session measures its round trip, and learns that its node was serving at that time.
        if (answer instanceof Reply.Released || answer instanceof Reply.Withdrawn) session.released(request.at);
        request.overdue.cancel();
        if (request.query.kind.isWatch()) watches--;
        if (request.query.kind == Call.Query.Kind.RENEWAL) renewedAt = time.now();
        if (!(answer instanceof Reply.Denied denied)) {
            request.query.answer.complete(
                    new Call.Query.Result(answer, session.attributes, request.at, request.holders));
        } else if (session.attributes.refusal() != null) {
            // The refusal's attributes explain it better than its numeric cause.
            request.query.answer.completeExceptionally(session.attributes.refusal());
        } else if (request.query.mayChangeState() && request.query.wasTried && denied.cause().isPassing()) {
            // The query changes state, and an earlier try without a reply (wasTried) may have been executed. A server
            // that is temporarily busy has not checked that. So the dispatcher reports the outcome as indeterminate.
            dispatcher.fail(request.query, denied.cause().exception());
        } else {
            request.query.answer.completeExceptionally(denied.cause().exception());
        }
    }

    /** Closes the session because a query got no reply in time, unless the node is evidently only slow. */
    private void replyOverdue(Sent request) {
        if (request.query.kind == Call.Query.Kind.RENEWAL) {
            // patience is the time allowed for a reply. A node that has replied to another renewal within that time is
            // only slow, so keep waiting. A new connection would put this renewal behind all the others.
            long left = renewedAt + request.query.patience - time.now();
            if (left > 0) {
                request.overdue = time.after(left, () -> replyOverdue(request));
                return;
            }
            // The lease is running out, so try the other nodes now, without waiting for one to announce a leader.
            dispatcher.suspected();
        }
        if (request.query.kind == Call.Query.Kind.WATCH && request.query.session == session) {
            // The poll of a user's watch has not moved to another session. This error makes the watch report lost
            // contact, and poll again.
            dispatcher.fail(request.query, new TicketingException(TicketingException.Reason.NO_LEADER));
        }
        session.end(DisconnectReason.OVERDUE);
    }
}
