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
        final Call.Query call;
        final ClockReading at;
        final List<Holder> holders = new ArrayList<>();
        Time.Timer overdue;

        Sent(Call.Query call, ClockReading at) {
            this.call = call;
            this.at = at;
        }
    }

    private final Session session;
    private final Time time;
    private final Dispatcher dispatcher;

    /** By owner. */
    private final Map<Long, Sent> sent = new LinkedHashMap<>();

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

    boolean hasRoomFor(Call.Query call) {
        return call.kind != Call.Query.Kind.TICKET_WATCH || watches < TICKET_WATCHES_MAX;
    }

    /** Appends the frame of a query. */
    void put(ByteBuffer out, Call.Query call, ClockReading at) {
        long owner = dispatcher.nextOwner();
        Sent query = new Sent(call, at);
        query.overdue = time.after(call.patience, () -> suspect(query));
        (call.kind.answerType == Reply.Released.class ? releases : sent).put(owner, query);
        if (call.kind.isWatch()) {
            watches++;
            session.heartbeat.start();
        }
        call.session = session;
        out.put(call.attributes.bytes());
        call.frame.accept(out, owner);
    }

    boolean isEmpty() {
        return sent.isEmpty() && releases.isEmpty();
    }

    boolean has(Predicate<Call.Query> matches) {
        return sent.values().stream().anyMatch(query -> matches.test(query.call));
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
        Sent query = sent.get(answer.owner());
        if (query == null || !query.call.key.equals(answer.key())) return false;
        if (!(answer instanceof Reply.Denied) && !query.call.kind.answerType.isInstance(answer)) return false;
        if (answer instanceof Reply.Holders holders && holders.count() > 0) listing = holders;
        else complete(sent.remove(answer.owner()), answer);
        return true;
    }

    /** Takes the answer to a release. Returns false if it fits none. */
    boolean take(Reply.Released answer) {
        // Answers come in the order of sending, so it is nearly always the first.
        for (Iterator<Sent> unanswered = releases.values().iterator(); unanswered.hasNext(); ) {
            Sent query = unanswered.next();
            if (query.call.token != answer.token() || !query.call.key.equals(answer.key())) continue;
            unanswered.remove();
            complete(query, answer);
            return true;
        }
        return false;
    }

    void take(Holder holder) {
        Reply.Holders answer = listing;
        List<Holder> holders = sent.get(answer.owner()).holders;
        holders.add(holder);
        if (holders.size() < answer.count()) return;
        listing = null;
        complete(sent.remove(answer.owner()), answer);
    }

    /** Returns the queries that still need an answer, to be tried elsewhere. */
    List<Call.Query> takeBack(boolean mayBeDone) {
        List<Call.Query> calls = new ArrayList<>();
        for (Sent query : all()) {
            Call.Query call = query.call;
            if (call.session != session || call.answer.isDone() || call.kind == Call.Query.Kind.CHECK) continue;
            if (call.pinned != null) continue;
            call.session = null;
            call.wasTried |= mayBeDone;
            // A follower that refuses at once does not count as contact.
            boolean hadLeader = session.hasServed || time.now() - query.at.awake() > Dispatcher.CONTACT_TIMEOUT;
            if (hadLeader) call.contactUntil = time.now() + Dispatcher.CONTACT_TIMEOUT;
            calls.add(call);
        }
        return calls;
    }

    void stopTimers() {
        all().forEach(query -> query.overdue.cancel());
    }

    private List<Sent> all() {
        return Stream.concat(sent.values().stream(), releases.values().stream()).toList();
    }

    private void complete(Sent query, Reply answer) {
        if (answer instanceof Reply.Released || answer instanceof Reply.Withdrawn) session.released(query.at);
        query.overdue.cancel();
        if (query.call.kind.isWatch()) watches--;
        if (query.call.kind == Call.Query.Kind.RENEWAL) renewedAt = time.now();
        if (!(answer instanceof Reply.Denied denied)) {
            query.call.answer.complete(new Call.Query.Result(answer, session.attributes, query.at, query.holders));
        } else if (session.attributes.refusal() != null) {
            query.call.answer.completeExceptionally(session.attributes.refusal());
        } else if (query.call.mayChangeState() && query.call.wasTried && denied.cause().isPassing()) {
            // A busy server has not looked at what an earlier try did.
            dispatcher.fail(query.call, denied.cause().exception());
        } else {
            query.call.answer.completeExceptionally(denied.cause().exception());
        }
    }

    private void suspect(Sent query) {
        if (query.call.kind == Call.Query.Kind.RENEWAL) {
            // A node that answers other renewals is only slow. A new connection would put this one behind them all.
            long left = renewedAt + query.call.patience - time.now();
            if (left > 0) {
                query.overdue = time.after(left, () -> suspect(query));
                return;
            }
            dispatcher.suspected();
        }
        if (query.call.kind == Call.Query.Kind.WATCH && query.call.session == session) {
            dispatcher.fail(query.call, new TicketingException(TicketingException.Reason.NO_LEADER));
        }
        session.end(DisconnectReason.OVERDUE);
    }
}
