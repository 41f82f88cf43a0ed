package ticketing;

import static ticketing.Cluster.answerOf;
import static ticketing.TicketingException.Reason.BUSY;
import static ticketing.TicketingException.Reason.INDETERMINATE;
import static ticketing.TicketingException.Reason.TIMEOUT;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;

/** Negotiation, and acquires at level 4, against scripted servers in memory. */
public class ClaimTest {
    private static final AcquireOptions ENDLESS =
            AcquireOptions.DEFAULT.withRetry().withMaxWait(AcquireOptions.FOREVER);

    private final Cluster cluster = new Cluster(1, 4);
    private Peer peer = cluster.connect(0);

    private static TicketingException failureOf(CompletableFuture<?> answer) {
        Check.that(answer.isDone(), "there is no answer");
        return Check.thrown(TicketingException.class, () -> Answers.await(answer));
    }

    public void testOnlyALeadersLevelDecidesAndWhatItLacksIsNotSent() {
        for (int level = 1; level < 4; level++) checkCountsAsLevel1(level);
    }

    private static void checkCountsAsLevel1(int level) {
        Cluster older = new Cluster(1, 0);
        Peer node = older.connect(0);
        Call.Acquire shared = older.ask("k", ENDLESS.withShared());
        Call.Acquire plain = older.ask("plain", ENDLESS.withLabel("dropped"));
        Check.that(node.next('R').isHello(), "a hello comes first");
        node.offer(level);
        Request probe = node.next('R');
        Check.equal(answerOf(shared.answer), null, "it may be a follower that lags");
        node.answer('N', probe);
        Check.that(failureOf(shared.answer) instanceof UnsupportedException, "it needs level 4");
        Request unclaimed = node.next('A');
        // The cluster switches. The earlier acquire has no claim, so its grant is still released by token.
        node.offer(4);
        node.grant(7, unclaimed);
        older.dispatcher.release(plain.answer.join(), false);
        Check.equal(node.next('R').token(), 7L);
        older.ask("k", ENDLESS.withShared().withLabel("a b"));
        Request request = node.next('a');
        Check.equal(List.of(request.limit(), request.label(), request.attempt()), List.of(1024, "a b", 1));
    }

    public void testAReleaseWaitsForANewLeaderThatOffersLevel4Late() {
        Cluster switching = new Cluster(1, 3);
        Peer former = switching.connect(0);
        former.offer(4);
        Call.Acquire call = switching.ask("k", 60);
        former.grant(7, former.next('a'));
        former.lose();
        Peer next = switching.connect(0);
        CompletableFuture<ReleaseOutcome> released = switching.dispatcher.release(call.answer.join(), false);
        next.answer('N', next.next('R'));
        Check.equal(next.take(), List.of());
        next.offer(4);
        next.released(next.next('w'));
        Check.equal(answerOf(released), ReleaseOutcome.RELEASED);
    }

    public void testALeaseCountsFromTheEndOfTheWaitWithoutProbes() {
        Call.Acquire call = cluster.ask("k", 60);
        Request request = peer.next('a');
        cluster.time.passMs(40_000);
        Check.equal(peer.take(), List.of());
        peer.grant(1, request, 39_000);
        Check.equal(call.answer.join().remaining(cluster.time.read()), 29_000_000_000L);
    }

    public void testACancelledCallIsWithdrawnAndClosingWaitsForThat() {
        Call.Acquire call = cluster.ask("k", 60);
        Request request = peer.next('a');
        cluster.dispatcher.abandon(call);
        peer.next('w');
        CompletableFuture<Void> closed = cluster.dispatcher.close();
        peer.lose();
        peer = cluster.connect(0);
        Request withdrawal = peer.next('w');
        Check.that(withdrawal.claim().equals(request.claim()) && !closed.isDone(), "it is withdrawn again");
        peer.withdrawn(withdrawal);
        Check.that(closed.isDone(), "all is done");
    }

    public void testALostRequestIsReportedAndWithdrawn() {
        Call.Acquire call = cluster.ask("k", 60);
        Request request = peer.next('a');
        peer.lose();
        Check.equal(answerOf(call.answer), INDETERMINATE);
        Check.equal(cluster.connect(0).next('w').claim(), request.claim());
    }

    public void testARefusalNamesItsCauseAndLeavesNothingToWithdraw() {
        for (Cause cause : List.of(Cause.LIMIT, Cause.QUARANTINE, Cause.DISK_FULL, Cause.FORBIDDEN)) {
            Call.Acquire call = cluster.ask("k", 60, cause == Cause.FORBIDDEN);
            peer.deny(peer.next('a'), cause);
            TicketingException failure = failureOf(call.answer);
            Check.equal(failure.reason(), BUSY);
            Check.that(failure.getMessage().endsWith(cause.description), failure.getMessage());
            Check.equal(failure.busyCause().map(BusyCause::name).orElse("FORBIDDEN"), cause.name());
            Check.equal(failure instanceof ForbiddenException, cause == Cause.FORBIDDEN);
        }
        Check.equal(peer.take(), List.of());
    }

    public void testARetryRepeatsItsClaimAfterALostConnectionAndABusyServer() {
        Call.Acquire call = cluster.ask("k", 60, true);
        Request first = peer.next('a');
        peer.lose();
        peer = cluster.connect(0);
        peer.deny(peer.next('a'), Cause.QUARANTINE);
        Check.equal(peer.take(), List.of(), "it pauses");
        cluster.time.passMs(100);
        Request third = peer.next('a');
        Check.equal(List.of(third.claim(), third.attempt()), List.of(first.claim(), 3));
        peer.refuse('T', third);
        Check.equal(answerOf(call.answer), TIMEOUT);
        Check.equal(peer.next('w').claim(), first.claim(), "the first attempt has no answer");
    }

    public void testAServerThatStaysBusyEndsARetryAtItsDeadline() {
        Call.Acquire call = cluster.ask("k", 2, true);
        for (int step = 0; step < 20; step++) {
            Check.equal(answerOf(call.answer), null);
            for (Request request : peer.take()) peer.deny(request, Cause.LIMIT);
            cluster.time.passMs(100);
        }
        // The last attempt may have been sent just before the deadline.
        for (Request request : peer.take()) peer.deny(request, Cause.LIMIT);
        Check.equal(answerOf(call.answer), BUSY);
    }

    public void testALongWaitKeepsItsPlaceAndIgnoresAnOlderGrant() {
        Call.Acquire call = cluster.ask("k", ENDLESS);
        Request first = peer.next('a');
        cluster.time.passMs(250_000);
        Request second = peer.next('a');
        Check.equal(List.of(second.claim(), second.attempt(), second.waitSeconds()), List.of(first.claim(), 2, 255));
        peer.grant(1, first);
        peer.grant(2, second);
        Check.equal(answerOf(call.answer), 2L);
        Check.equal(peer.take(), List.of(), "nothing is released or withdrawn");
    }

    public void testALongWaitLeavesAConnectionThatHasFallenSilent() {
        cluster.ask("k", ENDLESS);
        cluster.time.passMs(256_499);
        Check.that(!peer.isClosed, "the answer to the first attempt may be on its way");
        cluster.time.passMs(1);
        Check.that(peer.isClosed, "it is overdue");
        Check.equal(cluster.connect(0).next('a').attempt(), 3);
    }

    public void testALongWaitAtLevel1SendsANewRequestAfterEachTimeout() {
        Cluster older = new Cluster(1);
        Peer node = older.connect(0);
        Call.Acquire call = older.ask("k", ENDLESS);
        node.refuse('T', node.next('A'));
        node.grant(1, node.next('A'));
        Check.equal(answerOf(call.answer), 1L);
    }

    public void testAWaiterPingsAndRepeatsAnAttemptThatWasDroppedAsSilent() {
        Cluster current = new Cluster(1, 4);
        Peer node = current.connect(0);
        node.showsPings = true;
        Call.Acquire call = current.ask("k", 60);
        // A probe takes the place of the second ping.
        current.time.passMs(1500);
        List<Request> sent = node.take();
        Check.equal(sent.stream().map(Request::op).toList(), List.of('p', 'a', 'p', 'p'));
        node.deny(sent.get(1), Cause.SILENT);
        Request again = node.next('a');
        Check.equal(List.of(again.claim(), again.attempt(), again.waitSeconds()), List.of(sent.get(1).claim(), 2, 59));
        node.grant(1, again);
        current.time.passMs(5000);
        Check.equal(List.of(answerOf(call.answer), node.take()), List.of(1L, List.of()));
    }

    public void testALostTicketWithoutAClaimSendsNoRelease() {
        Cluster older = new Cluster(1);
        Peer node = older.connect(0);
        Call.Acquire call = older.ask("k", 60);
        node.grant(1, node.next('A'));
        Ticket ticket = new Ticket(call.answer.join(), older.dispatcher);
        older.time.passMs(30_000);
        Check.equal(answerOf(ticket.startRelease()), ReleaseOutcome.NOT_CURRENT);
        Check.equal(node.take(), List.of());
    }

    public void testALastingWaitOutlastsARefusedToken() {
        Call.Acquire lasting = cluster.ask("k", 60, true);
        Call.Acquire brief = cluster.ask("k", 2, true);
        peer.take();
        peer.say('E', "auth_failed");
        cluster.time.passMs(2000);
        Check.equal(answerOf(brief.answer), TicketingException.Reason.AUTH);
        peer = cluster.connect(0);
        peer.grant(1, peer.next('a'));
        Check.equal(answerOf(lasting.answer), 1L);
    }

    public void testACallLeavesANodeThatWasNeverAnnouncedAndReturnsFromAStaleLeader() {
        Cluster two = new Cluster(2, 4);
        Peer silent = two.connect(0);
        Peer next = two.connect(1);
        two.ask("k", ENDLESS);
        two.time.passMs(50);
        silent.next('a');
        next.say('L', "b:1");
        next.next('a');
        silent.isFrozen = true;
        silent.say('L', "a:1");
        two.time.passMs(6500);
        Check.equal(next.next('a').attempt(), 4);
    }

    public void testAWatchReportsItsContact() throws Exception {
        BlockingQueue<Boolean> contacts = new LinkedBlockingQueue<>();
        Watch<List<Holder>> watch = new Client(cluster.dispatcher).watch("k").onContact(contacts::add);
        peer.list(peer.next('o'), 5);
        watch.next();
        // A failover within 2 s is not reported, and neither is a quiet key.
        peer.lose();
        cluster.time.passMs(1999);
        peer = cluster.connect(0);
        cluster.time.passMs(30_000);
        peer.list(peer.next('o'), 5);
        for (long silence : new long[] {2000, 36_500}) {
            if (silence == 2000) peer.lose();
            cluster.time.passMs(silence);
            Check.equal(contacts.take(), false);
            peer = cluster.connect(0);
            Request poll = peer.next('o');
            peer.list(poll, 5);
            Check.equal(List.of(poll.token(), contacts.take()), List.of(0L, true));
        }
        Check.that(contacts.isEmpty() && !watch.nextAsync().isDone(), "nothing else is reported");
    }

    public void testARetryMovesToANewLeaderAtOnce() {
        Cluster two = new Cluster(2, 4);
        Peer former = two.connect(0);
        Peer next = two.connect(1);
        former.say('L', "a:1");
        two.ask("retried", ENDLESS);
        two.ask("plain", 60);
        Check.equal(former.take().size(), 2);
        next.say('L', "b:1");
        Check.equal(next.next('a').key(), "retried");
    }

    public void testSeveralKeysAreRenewedWhileWaitingAndReleasedWhenTheClientCloses() {
        Client client = new Client(cluster.dispatcher);
        AcquireOptions options = ENDLESS.withLease(Duration.ofSeconds(3)).withShared();
        client.lockAllAsync(List.of("\ud83d\ude00", "\uffee", "\uffee"), options);
        Request first = peer.next('a');
        Check.equal(first.key(), "\uffee", "the order is that of the bytes");
        peer.grant(1, first);
        Request second = peer.next('a');
        cluster.time.passMs(1000);
        peer.renewed(peer.next('r'), 3000);
        // The second key is not with any server as the client closes.
        peer.deny(second, Cause.LIMIT);
        cluster.dispatcher.close();
        Check.equal(peer.next('w').token(), 1L);
    }

    public void testAWatchSurvivesItsConnectionAndEndsWhenForbidden() throws Exception {
        Watch<List<Holder>> watch = new Client(cluster.dispatcher).watch("k");
        peer.list(peer.next('o'), 5, new Holder(7, "a b"), new Holder(8, ""));
        Check.equal(watch.next(), List.of(new Holder(7, "a b"), new Holder(8, "")));
        watch.nextAsync().cancel(true);
        peer.next('o');
        peer.lose();
        peer = cluster.connect(0);
        peer.deny(peer.next('o'), Cause.LIMIT);
        cluster.time.passMs(100);
        Request poll = peer.next('o');
        Check.equal(poll.token(), 5L);
        peer.list(poll, 6);
        peer.deny(peer.next('o'), Cause.FORBIDDEN);
        Check.equal(watch.next(), List.of());
        Check.thrown(ForbiddenException.class, watch::next);
    }
}
