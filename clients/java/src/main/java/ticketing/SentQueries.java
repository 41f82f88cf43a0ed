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
 * The queries that one session has sent and that have no answer. All methods need the
 * dispatcher's lock.
 *
 * <p>It handles a connection that falls silent, because its host is gone or its process stopped: that is closed when
 * a query is overdue, so the query can be repeated elsewhere.
 */
final class SentQueries {
    /** The number of unanswered watches at which tickets start no more. It leaves most of the server's 1,024 free. */
    static final int TICKET_WATCHES_MAX = 256;

    private static final class Sent {
        final Call.Query query;
        final ClockReading at;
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

    /** By owner. */
    private final Map<Long, Sent> byOwner = new LinkedHashMap<>();

    /** The same for those whose answers have no owner, in the order of sending. */
    private final Map<Long, Sent> releases = new LinkedHashMap<>();

    /** The answer whose holders are arriving, or null. */
    private Reply.Holders listing;

    /** The unanswered watches, which the server counts even if no one waits for them. */
    private int watches;

    /** The time at which a renewal was last answered. */
    private long renewedAt;

    SentQueries(Session session, Dispatcher dispatcher) {
        this.session = session;
        this.time = dispatcher.time;
        this.dispatcher = dispatcher;
    }

    boolean hasRoomFor(Call.Query query) {
        return query.kind != Call.Query.Kind.TICKET_WATCH || watches < TICKET_WATCHES_MAX;
    }

    /** Appends the frame of a query. */
    void put(ByteBuffer out, Call.Query query, ClockReading at) {
        long owner = dispatcher.nextOwner();
        Sent request = new Sent(query, at);
        request.overdue = time.after(query.patience, () -> replyOverdue(request));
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

    /** Takes an answer. Returns false if it fits no query. */
    boolean take(Reply.Answer answer) {
        Sent request = byOwner.get(answer.owner());
        if (request == null || !request.query.key.equals(answer.key())) return false;
        if (!(answer instanceof Reply.Denied) && !request.query.kind.answerType.isInstance(answer)) return false;
        if (answer instanceof Reply.Holders holders && holders.count() > 0) listing = holders;
        else complete(byOwner.remove(answer.owner()), answer);
        return true;
    }

    /** Takes the answer to a release. Returns false if it fits none. */
    boolean take(Reply.Released answer) {
        // Answers come in the order of sending, so it is nearly always the first.
        for (Iterator<Sent> unanswered = releases.values().iterator(); unanswered.hasNext(); ) {
            Sent request = unanswered.next();
            if (request.query.token != answer.token() || !request.query.key.equals(answer.key())) continue;
            unanswered.remove();
            complete(request, answer);
            return true;
        }
        return false;
    }

    void take(Holder holder) {
        Reply.Holders answer = listing;
        List<Holder> holders = byOwner.get(answer.owner()).holders;
        holders.add(holder);
        if (holders.size() < answer.count()) return;
        listing = null;
        complete(byOwner.remove(answer.owner()), answer);
    }

    /** Returns the queries that still need an answer, to be tried elsewhere. */
    List<Call.Query> takeBack(boolean mayBeDone) {
        List<Call.Query> calls = new ArrayList<>();
        for (Sent request : all()) {
            Call.Query query = request.query;
            if (query.session != session || query.answer.isDone() || query.kind == Call.Query.Kind.CHECK) continue;
            if (query.pinned != null) continue;
            query.session = null;
            query.wasTried |= mayBeDone;
            // A follower that refuses at once does not count as contact.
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

    private void complete(Sent request, Reply answer) {
        if (answer instanceof Reply.Released || answer instanceof Reply.Withdrawn) session.released(request.at);
        request.overdue.cancel();
        if (request.query.kind.isWatch()) watches--;
        if (request.query.kind == Call.Query.Kind.RENEWAL) renewedAt = time.now();
        if (!(answer instanceof Reply.Denied denied)) {
            request.query.answer.complete(
                    new Call.Query.Result(answer, session.attributes, request.at, request.holders));
        } else if (session.attributes.refusal() != null) {
            request.query.answer.completeExceptionally(session.attributes.refusal());
        } else if (request.query.mayChangeState() && request.query.wasTried && denied.cause().isPassing()) {
            // A busy server has not looked at what an earlier try did.
            dispatcher.fail(request.query, denied.cause().exception());
        } else {
            request.query.answer.completeExceptionally(denied.cause().exception());
        }
    }

    private void replyOverdue(Sent request) {
        if (request.query.kind == Call.Query.Kind.RENEWAL) {
            // A node that answers other renewals is only slow. A new connection would put this one behind them all.
            long left = renewedAt + request.query.patience - time.now();
            if (left > 0) {
                request.overdue = time.after(left, () -> replyOverdue(request));
                return;
            }
            dispatcher.suspected();
        }
        if (request.query.kind == Call.Query.Kind.WATCH && request.query.session == session) {
            dispatcher.fail(request.query, new TicketingException(TicketingException.Reason.NO_LEADER));
        }
        session.end(DisconnectReason.OVERDUE);
    }
}
