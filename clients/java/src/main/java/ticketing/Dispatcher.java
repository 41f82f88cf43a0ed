package ticketing;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.function.IntConsumer;
import java.util.function.ObjLongConsumer;
import java.util.stream.Stream;

/**
 * Gives each call to the connection of the node that leads, or queues it until there is one.
 *
 * <p>It is the one thing that callers and connections share. Its lock is held for a few steps on plain
 * data, and never while a thread waits for anything else. Sessions report their events under that lock.
 *
 * <p>A call is in one place: in the queue, or with one connection. Queries are the exception: when
 * another node leads, they are tried there too, and the first answer counts. However often a token is released, that
 * ends at most one grant. {@link Acquires} decides what becomes of an acquire.
 */
final class Dispatcher extends Backend {
    /** The most releases that can be under way: as many as the locks that a cluster can hold. */
    private static final int RELEASES_MAX = 65_536;

    /** The seconds for which a server keeps a watch on a key that does not change. */
    private static final int WATCH_WAIT_SECONDS = 30;

    /** The time without a leader after which a watch has lost contact. */
    static final long CONTACT_TIMEOUT = 2_000_000_000L;

    /** The longest time that closing takes. */
    private static final long CLOSE_TIMEOUT = 5_000_000_000L;

    /** The longest time for which the JVM's exit waits: both steps of a release by name. A finish may take far longer. */
    private static final long EXIT_TIMEOUT = 2 * RELEASE_TIMEOUT;

    private final Routes<Session> routes;
    private final IntConsumer dialNow;

    /** The calls that no connection has, in the order of their arrival. */
    private Set<Call> queue = new LinkedHashSet<>();

    /** The same for renewals, which no other call may delay. */
    private final Set<Call> renewals = new LinkedHashSet<>();

    private final Acquires acquires;
    private final Backlog backlog;
    private final Set<Call.Query> queries = new HashSet<>();

    /** The releases by name in progress. Closing and the JVM's exit must not stop between their two queries. */
    private final Set<CompletableFuture<?>> nameReleases = new HashSet<>();

    /** Is completed when closing has nothing left to wait for, except running jobs. */
    private final CompletableFuture<Void> drained = new CompletableFuture<>();

    /** Is completed when those have ended too. */
    private final CompletableFuture<Void> closed = new CompletableFuture<>();

    private final boolean needsCluster;
    private Time.Timer drainTimer;
    private int jobs;
    private long nextOwner = 1;
    private Time.Timer routeTimer;
    private boolean isClosing;
    private boolean hasWarnedOfSingleMode;
    private int releases;
    private long submittedAt;

    /** True once credentials have worked. Until then a refusal is a mistake in the settings. */
    private boolean wasAccepted;

    /** True once closing has ended the calls, and so started the releases that they cause. */
    private boolean isDraining;

    /** {@code dialNow} is told the index of a node that is said to lead and is worth dialling. */
    Dispatcher(List<String> addresses, int followedMax, Function<Object, Time> time, IntConsumer dialNow) {
        super(time);
        this.routes = new Routes<>(addresses, followedMax, this::superseded);
        this.dialNow = dialNow;
        this.needsCluster = addresses.size() > 1 && !Set.copyOf(addresses).equals(Set.of(Environment.DEV_ADDRESSES));
        this.acquires = new Acquires(this);
        this.backlog = new Backlog(this.time, (query, timeout) -> ask(query, timeout, Function.identity()));
    }

    @Override
    synchronized Call.Acquire acquire(Call.AcquireRequest request) {
        return acquires.start(request);
    }

    @Override
    synchronized void abandon(Call.Acquire call) {
        acquires.abandon(call);
    }

    @Override
    synchronized CompletableFuture<Renewal> renew(Grant grant, int leaseSeconds, long timeout) {
        if (grant.claim() == null) return CompletableFuture.failedFuture(new UnsupportedException());
        byte[] key = Frames.keyBytes(grant.key());
        ObjLongConsumer<ByteBuffer> frame =
                (out, owner) -> Frames.putRenew(out, leaseSeconds, owner, grant.token(), grant.claim(), key);
        Call.Query query = new Call.Query(Call.Query.Kind.RENEWAL, grant.key(), grant.renewalInterval(), frame);
        query.outlastsClose = grant.isJob();
        return ask(
                query,
                timeout,
                result -> new Renewal(result.sentAt(), ((Reply.Renewed) result.answer()).leaseMs() * 1_000_000));
    }

    @Override
    synchronized CompletableFuture<Listing> holders(String key, long version, Call.Query.Kind kind) {
        byte[] keyBytes = Frames.keyBytes(key);
        int wait = version == 0 ? 0 : WATCH_WAIT_SECONDS;
        long timeout = kind == Call.Query.Kind.LOOKUP ? RELEASE_TIMEOUT : AcquireOptions.FOREVER.toNanos();
        long patience = wait * 1_000_000_000L + Session.RELEASE_ANSWER_TIMEOUT;
        ObjLongConsumer<ByteBuffer> frame = (out, owner) -> Frames.putWatch(out, wait, owner, version, keyBytes);
        return ask(
                new Call.Query(kind, key, patience, frame),
                timeout,
                result -> new Listing(((Reply.Holders) result.answer()).version(), List.copyOf(result.holders())));
    }

    @Override
    synchronized CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout) {
        return askToEnd(Call.Query.release(Call.Query.Kind.RELEASE, key, token), timeout);
    }

    @Override
    synchronized CompletableFuture<ReleaseOutcome> release(Grant grant, boolean isLost) {
        if (grant.claim() == null) return Level1.release(this, grant, isLost);
        // The claim tells this grant from a later one with the same token, as after the restart of a single server.
        return withdraw(grant.key(), grant.token(), grant.claim())
                .exceptionallyCompose(
                        failure ->
                                failure instanceof ForbiddenException
                                        ? CompletableFuture.completedFuture(ReleaseOutcome.NOT_CURRENT)
                                        : CompletableFuture.failedFuture(failure));
    }

    /** Ends the claim's grant with this token, or with token 0 whatever the claim holds or waits for. */
    CompletableFuture<ReleaseOutcome> withdraw(String key, long token, Claim claim) {
        return askToEnd(withdrawal(key, token, claim), RELEASE_TIMEOUT);
    }

    private static Call.Query withdrawal(String key, long token, Claim claim) {
        byte[] keyBytes = Frames.keyBytes(key);
        ObjLongConsumer<ByteBuffer> frame = (out, owner) -> Frames.putWithdraw(out, owner, token, claim, keyBytes);
        Call.Query query = new Call.Query(Call.Query.Kind.WITHDRAWAL, key, Session.RELEASE_ANSWER_TIMEOUT, frame);
        query.claim = claim;
        return query;
    }

    @Override
    synchronized CompletableFuture<ReleaseOutcome> releaseName(String key, String holder, long token) {
        NameRelease release = new NameRelease(this, key, holder, token);
        CompletableFuture<ReleaseOutcome> outcome = release.start();
        nameReleases.add(outcome);
        // The caller gets a copy, because cancelling a stage would skip its action.
        CompletableFuture<ReleaseOutcome> answer = outcome.whenComplete(
                (ended, failure) -> {
                    nameReleases.remove(outcome);
                    endIfIdle();
                }).copy();
        answer.whenComplete((ended, failure) -> release.callerLeft());
        return answer;
    }

    /** Returns the token of a name's grant. */
    CompletableFuture<Long> lookUpName(String key, String holder) {
        ObjLongConsumer<ByteBuffer> frame = (out, owner) -> Frames.putLookUpName(out, owner, key, holder);
        Call.Query query = new Call.Query(Call.Query.Kind.NAME_LOOKUP, key, Session.RELEASE_ANSWER_TIMEOUT, frame);
        return ask(query, RELEASE_TIMEOUT, result -> ((Reply.Stuck) result.answer()).token());
    }

    /**
     * Ends a name's grant if it has this token.
     *
     * <p>Handles: a release that the kernel delivers after an outage. If the name has acquired again by then, it has the same
     * token, and would lose its lock unnoticed. So a failure resets the connections on which the release is unanswered.
     */
    CompletableFuture<ReleaseOutcome> endNamedGrant(String key, String holder, long token) {
        ObjLongConsumer<ByteBuffer> frame = (out, owner) -> Frames.putReleaseName(out, owner, token, key, holder);
        Call.Query query = new Call.Query(Call.Query.Kind.NAME_RELEASE, key, Session.RELEASE_ANSWER_TIMEOUT, frame);
        return askToEnd(query, RELEASE_TIMEOUT).whenComplete((outcome, failure) -> {
            if (failure == null) return;
            for (Session session : routes.sessions()) {
                if (session.queries.has(query::equals)) session.end(DisconnectReason.OVERDUE);
            }
        });
    }

    @Override
    synchronized CompletableFuture<Step.Result> step(Step step, long timeout) {
        ObjLongConsumer<ByteBuffer> frame = (out, owner) -> Frames.putStep(out, owner, step);
        Call.Query query = new Call.Query(step.kind().query, step.key(), Session.RELEASE_ANSWER_TIMEOUT, frame);
        query.attributes = step.attributes();
        return ask(query, isClosing ? Math.min(timeout, FINISH_TIMEOUT) : timeout, result -> resultOf(step, result));
    }

    /** Ends a finish that began before {@link #close}, whose call may have set no limit. */
    private void limitFinish(Call.Query finish) {
        Runnable end = () -> fail(finish, new TicketingException(TicketingException.Reason.CLOSED));
        Time.Timer limit = time.after(FINISH_TIMEOUT, end);
        finish.answer.whenComplete((result, failure) -> limit.cancel());
    }

    private Step.Result resultOf(Step step, Call.Query.Result result) {
        if (result.answer() instanceof Reply.Recorded run) {
            warnUnless(run.isDurable() || step.kind() == Step.Kind.NAME_RUN);
            return new Step.Result(null, run.label(), result.attributes());
        }
        Reply.Stuck stuck = (Reply.Stuck) result.answer();
        warnUnless(stuck.isDurable());
        Duration left = Duration.ofNanos(Math.max(0, stuck.leftMs() * 1_000_000 - time.read().since(result.sentAt())));
        Optional<Duration> remaining = stuck.leftMs() < 0 ? Optional.empty() : Optional.of(left);
        OptionalInt slot = step.limit() == 1 ? OptionalInt.of(0) : result.attributes().integer("slot");
        return new Step.Result(new StickyGrant(stuck.token(), remaining, slot), null, result.attributes());
    }

    private void warnUnless(boolean isDurable) {
        if (isDurable || hasWarnedOfSingleMode) return;
        hasWarnedOfSingleMode = true;
        Threads.warn("this server runs in single mode, so a restart forgets its sticky locks and the records of runs;"
                + " a one-node cluster is the durable choice");
    }

    private CompletableFuture<ReleaseOutcome> askToEnd(Call.Query query, long timeout) {
        if (releases >= RELEASES_MAX) {
            return CompletableFuture.failedFuture(new TicketingException(TicketingException.Reason.TOO_MANY_CALLS));
        }
        releases++;
        CompletableFuture<ReleaseOutcome> outcome = ask(query, timeout, result -> outcomeOf(query, result.answer()));
        outcome.whenComplete(
                (ended, failure) -> {
                    releases--;
                    if (failure != null && query.mayEndGrant()) releaseFailed(query, failure);
                });
        return outcome;
    }

    private void releaseFailed(Call.Query query, Throwable failure) {
        boolean isRefusal = Answers.hasReason(failure, TicketingException.Reason.BUSY);
        if (isRefusal || !backlog.add(query)) warnOfFailedRelease(query.key, failure);
        else Threads.warn("releasing " + query.key + " failed; retrying while the client is open: " + failure.getMessage());
    }

    static void warnOfFailedRelease(String key, Throwable failure) {
        Threads.warn("releasing " + key + " failed; its lease will end it: " + failure.getMessage());
    }

    private static ReleaseOutcome outcomeOf(Call.Query query, Reply answer) {
        boolean wasCurrent =
                answer instanceof Reply.Released reply ? reply.wasCurrent() : ((Reply.Withdrawn) answer).wasCurrent();
        if (wasCurrent) return ReleaseOutcome.RELEASED;
        return query.wasTried ? ReleaseOutcome.OVER : ReleaseOutcome.NOT_CURRENT;
    }

    /** Starts a query. Cancelling the future that this returns ends it. */
    private <T> CompletableFuture<T> ask(Call.Query query, long timeout, Function<Call.Query.Result, T> convert) {
        if (closed.isDone() || isClosing && !query.isEnding()) {
            return CompletableFuture.failedFuture(new TicketingException(TicketingException.Reason.CLOSED));
        }
        CompletableFuture<T> converted = new CompletableFuture<>();
        queries.add(query);
        query.timer = time.after(timeout, () -> fail(query, unserved()));
        query.contactUntil = time.now() + CONTACT_TIMEOUT;
        awaitContact(query);
        query.answer.whenComplete(
                (result, failure) -> {
                    queries.remove(query);
                    end(query);
                    if (failure == null) converted.complete(convert.apply(result));
                    else converted.completeExceptionally(failure);
                });
        converted.whenComplete((value, failure) -> query.answer.cancel(false));
        submit(query);
        return converted;
    }

    /** Fails a watch unless a connection has it in time. */
    private void awaitContact(Call call) {
        if (!(call instanceof Call.Query query) || query.kind != Call.Query.Kind.WATCH) return;
        query.timer.cancel();
        Runnable check =
                () -> {
                    if (query.session == null) fail(query, new TicketingException(TicketingException.Reason.NO_LEADER));
                };
        query.timer = time.after(Math.max(0, query.contactUntil - time.now()), check);
    }

    /** Returns the end of the releases, withdrawals and finishes in progress, or of {@link #EXIT_TIMEOUT}. It has no failure. */
    synchronized CompletableFuture<?> releasesEnded() {
        var answers = queries.stream().filter(Call.Query::delaysExit).map(call -> call.answer);
        var all = Stream.concat(answers, nameReleases.stream()).toArray(CompletableFuture<?>[]::new);
        return CompletableFuture.allOf(all).exceptionally(failure -> null)
                .completeOnTimeout(null, EXIT_TIMEOUT, TimeUnit.NANOSECONDS);
    }

    @Override
    synchronized void countJobs(int change) {
        jobs += change;
        if (jobs == 0 && isDraining) drain();
    }

    /**
     * Returns whether a dial is urgent: a ticket is held, a call is pending, or one was made after this time. It is
     * not while the client is well connected, because thousands of holders would flood a node that is down.
     */
    synchronized boolean isDialUrgent(long since) {
        if (routes.isWellConnected()) return false;
        return !holdings.isEmpty() || !acquires.isEmpty() || !queries.isEmpty() || submittedAt > since;
    }

    @Override
    synchronized TicketingException obstacle() {
        TicketingException misconfiguration = routes.misconfiguration();
        return misconfiguration != null ? misconfiguration : routes.unreachableName();
    }

    @Override
    synchronized TicketingException outage() {
        ClockReading now = time.read();
        for (Session session : routes.sessions()) {
            if (session.hasServed) return null;
            // A waiter gets no reply, but a node that does not lead would have refused it by now.
            if (session.acquires().stream().anyMatch(call -> now.since(call.sentAt) > CONTACT_TIMEOUT)) return null;
        }
        return unserved();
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
    synchronized CompletableFuture<Void> close() {
        if (!isClosing) {
            isClosing = true;
            backlog.close();
            acquires.close();
            for (Call.Query query : List.copyOf(queries)) {
                if (!query.isEnding()) fail(query, new TicketingException(TicketingException.Reason.CLOSED));
                else if (query.kind == Call.Query.Kind.FINISH) limitFinish(query);
            }
            isDraining = true;
            drain();
        }
        return drained;
    }

    private void drain() {
        if (drainTimer != null) drainTimer.cancel();
        drainTimer = time.after(CLOSE_TIMEOUT, this::endDraining);
        endIfIdle();
    }

    /** The node at {@code index} is connected. */
    synchronized Session connected(int index, Link link, long roundTrip) {
        Session session = new Session(index, roundTrip, link, this, acquires);
        routes.connected(index, session, time.now());
        sendQueued();
        if (closed.isDone()) session.end(new DisconnectReason(DisconnectReason.Kind.CLOSED));
        return session;
    }

    synchronized void setMute(int index, boolean isMute) {
        routes.setMute(index, isMute);
    }

    /** The node at {@code index} can't be connected. */
    synchronized void unreachable(int index, DisconnectReason reason) {
        routes.disconnected(index, reason, time.now());
        sendQueued();
    }

    long nextOwner() {
        return nextOwner++;
    }

    /** Ends a call that no connection has. */
    void fail(Call call, TicketingException failure) {
        if (call instanceof Call.Acquire acquire) acquires.fail(acquire, failure);
        if (!(call instanceof Call.Query query)) return;
        boolean isUnknown = query.mayChangeState() && (query.wasTried || query.session != null);
        String remedy = query.kind == Call.Query.Kind.NAME_RELEASE ? ": " + NameRelease.REMEDY : "";
        if (isUnknown) {
            failure = new TicketingException(TicketingException.Reason.INDETERMINATE, failure.getMessage() + remedy);
        }
        query.answer.completeExceptionally(failure);
    }

    /** A renewal is overdue, so the session is about to be closed. */
    void suspected() {
        routes.hurry();
    }

    /** Replaces a connection whose probe got no answer. */
    void foundDead(Session session) {
        Threads.warn("no reply to a probe for 5 s, reconnecting to " + routes.address(session.index));
        DisconnectReason replaced = new DisconnectReason(DisconnectReason.Kind.REPLACED, "no answer in time");
        session.end(replaced);
        // A firewall that forgot one connection has probably forgotten all, unless another one has brought news of a
        // leader. Finding them dead one by one would take seconds for each.
        if (routes.isLeaderKnown()) return;
        for (Session other : routes.sessions()) {
            if (other.isIdle()) other.end(replaced);
        }
    }

    /** Replaces an idle connection that has stayed silent after its keep-alive, if it is still outdated. */
    void replaceIfOutdated(Session session) {
        if (!routes.isOutdated(session.index)) return;
        // Only this one: the others work, and a name server may have failed with the leader.
        session.end(new DisconnectReason(DisconnectReason.Kind.REPLACED, "no answer in time"));
    }

    /** A frame shows that the node accepts the credentials. */
    void accepted(Session session) {
        wasAccepted = true;
        routes.accepted(session.index);
    }

    /**
     * A single server has granted an acquire, or with token 0 timed it out. If the client must not use such a server,
     * this gives the grant back, fails the call and returns true.
     *
     * <p>Handles: single servers in one list of addresses. They share no locks, so two clients could each get a key from a
     * different one. The default list is exempt, because its first address is that of {@code ticketing serve} too.
     */
    boolean refuseSingleServer(Session session, Call.Acquire call, long token) {
        if (!needsCluster) return false;
        if (token != 0) {
            Call.Query release =
                    call.isClaimed
                            ? withdrawal(call.key, token, call.claim)
                            : Call.Query.release(Call.Query.Kind.RELEASE, call.key, token);
            // On another server the token might be another holder's.
            release.pinned = session;
            askToEnd(release, RELEASE_TIMEOUT);
            if (call.isClaimed) call.openAttempts--;
        }
        acquires.failAsInvalid(call, routes.address(session.index) + " is a single server, which shares no locks with the"
                + " other addresses: list only that one, or run a cluster");
        return true;
    }

    /** The first answer from the lock table came. */
    void served(Session session) {
        routes.answered(session.index);
        sendQueued();
    }

    /** The node announces a leader. Returns whether that may be this node. */
    boolean leaderAnnounced(Session session, String address) {
        follow(address);
        dial(routes.leaderAnnounced(session.index, address, time.now()));
        sendQueued();
        return !routes.isOtherNode(session.index, address);
    }

    /** The node refuses the session; the leader is at {@code address}, or null if it knows none. */
    void refused(Session session, String address) {
        if (address == null) {
            routes.noLeaderKnown();
        } else {
            follow(address);
            dial(routes.moved(session.index, address, time.now()));
        }
    }

    void ended(Session session, DisconnectReason reason) {
        routes.disconnected(session.index, reason, time.now());
        List<Call> rerouted = new ArrayList<>(acquires.sessionEnded(session, reason));
        // A server that refuses the auth token has read nothing behind it, and one that does not lead has
        // done nothing.
        DisconnectReason.Kind kind = reason.kind();
        boolean mayBeDone =
                kind != DisconnectReason.Kind.AUTH && kind != DisconnectReason.Kind.NOT_LEADING;
        rerouted.addAll(session.queries.takeBack(mayBeDone));
        queueFirst(rerouted);
        sendQueued();
    }

    /** Another node leads. */
    private void superseded(Session former) {
        queueFirst(acquires.superseded(former));
        queueFirst(former.queries.takeBack(true));
        former.superseded();
        if (routes.isOutdated(former.index)) former.heartbeat.scheduleKeepAlive();
    }

    /** Puts calls that a connection had before those in the queue, which are newer. */
    private void queueFirst(Collection<? extends Call> calls) {
        Set<Call> former = queue;
        queue = new LinkedHashSet<>();
        for (Call call : calls) queueOf(call).add(call);
        queue.addAll(former);
        calls.forEach(this::awaitContact);
    }

    private Set<Call> queueOf(Call call) {
        return call instanceof Call.Query query && query.kind == Call.Query.Kind.RENEWAL ? renewals : queue;
    }

    void submit(Call call) {
        submittedAt = time.now();
        if (call instanceof Call.Query query && query.pinned != null) {
            query.pinned.writePinned(query);
            return;
        }
        queueOf(call).add(call);
        sendQueued();
    }

    /** Returns the exception of a call whose time is over before a leader answered. */
    TicketingException unserved() {
        return routes.unserved();
    }

    /** Gives the queued calls to the node that leads, if there is one and it takes them. */
    void sendQueued() {
        if (queue.isEmpty() && renewals.isEmpty()) return;
        Routes.Route<Session> route = routes.choose(time.now());
        if (route.session() != null) {
            route.session().write(renewals);
            route.session().write(queue);
        } else if (route.failure() != null) {
            // A call that fails may queue another one, which must not fail these again.
            List<Call> failed = new ArrayList<>(renewals);
            failed.addAll(queue);
            // The malformed frame that ended a call must not end its withdrawal too, or a finish. The next connection may work.
            failed.removeIf(call -> call instanceof Call.Query query && query.kind.outlastsFaults());
            if (wasAccepted && route.failure().isCredentialFault()) failed.removeIf(Call::isLasting);
            for (Call call : failed) queueOf(call).remove(call);
            for (Call call : failed) fail(call, route.failure().unsentException());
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

    /** Forgets a call that has ended. */
    void end(Call call) {
        call.timer.cancel();
        queueOf(call).remove(call);
        endIfIdle();
    }

    private void endIfIdle() {
        if (!isDraining || !acquires.isEmpty() || !nameReleases.isEmpty()) return;
        if (queries.stream().allMatch(query -> query.outlastsClose)) endDraining();
    }

    private void endDraining() {
        if (jobs == 0) endAll();
        drained.complete(null);
    }

    /** Ends all calls and connections. */
    private void endAll() {
        if (!closed.complete(null)) return;
        if (routeTimer != null) routeTimer.cancel();
        for (Call call : List.copyOf(queries)) {
            fail(call, new TicketingException(TicketingException.Reason.CLOSED));
        }
        for (Session session : routes.sessions()) {
            session.end(new DisconnectReason(DisconnectReason.Kind.CLOSED));
        }
    }
}
