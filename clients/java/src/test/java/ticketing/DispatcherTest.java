package ticketing;

import static ticketing.Cluster.answerOf;
import static ticketing.TicketingException.Reason.AUTH;
import static ticketing.TicketingException.Reason.BUSY;
import static ticketing.TicketingException.Reason.CLOSED;
import static ticketing.TicketingException.Reason.INDETERMINATE;
import static ticketing.TicketingException.Reason.NOT_CONNECTED;
import static ticketing.TicketingException.Reason.NO_LEADER;
import static ticketing.TicketingException.Reason.TIMEOUT;

import java.util.List;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;

/** The client's promises, against scripted servers in memory. */
public class DispatcherTest {
    public void testALockIsGrantedRefusedAndReleasedAsTheServerSays() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire granted = cluster.ask("k", 5);
        Request acquire = peer.next('A');
        Check.equal(List.of(acquire.key(), acquire.waitSeconds(), acquire.lease()), List.of("k", 5, 30));
        peer.grant(7, acquire);
        Check.equal(answerOf(granted.answer), 7L);
        for (char op : new char[] {'T', 'B'}) {
            Call.Acquire refused = cluster.ask("k", 0);
            Request request = peer.next('A');
            Check.equal(request.waitSeconds(), 0);
            peer.refuse(op, request);
            Check.equal(answerOf(refused.answer), op == 'T' ? TIMEOUT : BUSY);
        }
        for (char op : new char[] {'R', 'N'}) {
            CompletableFuture<?> released = cluster.dispatcher.release("k", 7);
            peer.answer(op, peer.next('R'));
            ReleaseOutcome expected = op == 'R' ? ReleaseOutcome.RELEASED : ReleaseOutcome.NOT_CURRENT;
            Check.equal(answerOf(released), expected);
        }
    }

    public void testAHolderHurriesToADeadNodeOnlyWithoutTheLeaderOrAMajority() {
        for (int lost = 0; lost < 2; lost++) {
            Cluster cluster = new Cluster(3);
            List<Peer> peers = List.of(cluster.connect(0), cluster.connect(1));
            peers.get(1).say('L', "a:1");
            var request = Call.AcquireRequest.starting("k", AcquireOptions.DEFAULT, cluster.time.now());
            new Lease(request.grant(7, OptionalInt.empty(), cluster.time.read(), null), cluster.dispatcher);
            Check.equal(cluster.dispatcher.isDialUrgent(cluster.time.now()), false);
            peers.get(lost).lose();
            Check.equal(cluster.dispatcher.isDialUrgent(cluster.time.now()), true);
        }
    }

    public void testALateConnectionDoesNotStartTheWaitAnew() {
        Cluster cluster = new Cluster(1);
        cluster.ask("k", 5);
        cluster.time.passMs(2500);
        Check.equal(cluster.connect(0).next('A').waitSeconds(), 3, "2.5 s, rounded up");
    }

    public void testAfterALateConnectionTheCallWaitsForTheAnswerThatTheServerOwes() {
        Cluster cluster = new Cluster(1);
        Call.Acquire asked = cluster.ask("k", 1);
        cluster.time.passMs(400);
        Peer peer = cluster.connect(0);
        Request request = peer.next('A');
        cluster.time.passMs(900);
        peer.refuse('T', request);
        Check.equal(answerOf(asked.answer), TIMEOUT);
    }

    public void testAFollowerThatRefusedWasReachedAndTheErrorNamesItsLeader() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 1);
        peer.say('M', "x:1");
        cluster.time.passMs(1000);
        String message = Check.thrown(TicketingException.class, () -> Answers.await(asked.answer)).getMessage();
        Check.that(message.matches("no server that leads.*x:1, which is not among the addresses.*followLeader.*"), message);
    }

    public void testFollowedAddressesAreBoundedAndADeadOneMakesRoom() {
        Routes<String> routes = new Routes<>(List.of("a:1"), 1, former -> {});
        routes.connected(0, "a", 0);
        Check.equal(List.of("a:1", "b:1", "b:1", "c:1").stream().map(routes::follow).toList(), List.of(-1, 1, -1, -1));
        routes.leaderAnnounced(0, "b:1", 0);
        Check.that(!routes.stopFollowing(1), "it is named as the leader");
        routes.leaderAnnounced(0, "a:1", 0);
        Check.that(!routes.stopFollowing(0) && routes.stopFollowing(1), "only a followed address is dropped");
        Check.equal(routes.follow("c:1"), 1);
    }

    public void testARequestThatWasLostWithItsConnectionIsNotSentAgain() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire lost = cluster.ask("k", 5);
        peer.next('A');
        peer.lose();
        Check.equal(answerOf(lost.answer), INDETERMINATE);
        Check.equal(cluster.connect(0).take(), List.of());
    }

    public void testARefusedRequestGoesToTheLeaderAndTheRefusingConnectionIsClosed() {
        Cluster cluster = new Cluster(2);
        Peer former = cluster.connect(0);
        Peer next = cluster.connect(1);
        former.say('L', "a:1");
        Call.Acquire asked = cluster.ask("k", 5);
        Request first = former.next('A');
        former.say('M', "b:1");
        Check.that(former.isClosed, "it refuses all that follows, too");
        Request second = next.next('A');
        Check.equal(second, first);
        next.say('L', "b:1");
        next.grant(1, second);
        Check.equal(answerOf(asked.answer), 1L);
    }

    public void testTheAnnouncedLeaderGetsTheCallsAndIsDialledIfItIsAway() {
        Cluster cluster = new Cluster(3);
        Peer follower = cluster.connect(1);
        follower.say('L', "c:1");
        Check.equal(cluster.dialled, List.of(2));
        cluster.ask("k", 5);
        Check.equal(follower.take(), List.of());
        Check.equal(cluster.connect(2).next('A').key(), "k");
    }

    public void testAServerThatAnnouncesNothingIsTriedAfterAMoment() {
        Cluster cluster = new Cluster(2);
        Peer peer = cluster.connect(1);
        cluster.ask("k", 5);
        cluster.time.passMs(49);
        Check.equal(peer.take(), List.of());
        cluster.time.passMs(1);
        Check.equal(peer.next('A').key(), "k");
    }

    public void testAWaitWithoutALeaderIsNoWaitForOthers() {
        Cluster cluster = new Cluster(2);
        Call.Acquire away = cluster.ask("k", 1);
        cluster.time.passMs(1000);
        Check.equal(answerOf(away.answer), NOT_CONNECTED);
        cluster.connect(0).say('L', "b:1");
        Call.Acquire unserved = cluster.ask("k", 1);
        cluster.time.passMs(1000);
        Check.equal(answerOf(unserved.answer), NO_LEADER);
    }

    public void testAWaitInALeadersQueueWasOneForOthersThoughTheLeaderStopped() {
        for (boolean wasSeenToLead : new boolean[] {false, true}) {
            Cluster cluster = new Cluster(2);
            Peer peer = cluster.connect(0);
            peer.say('L', "a:1");
            Call.Acquire asked = cluster.ask("k", 3);
            peer.next('A');
            cluster.time.passMs(1000);
            Request probe = peer.next('R');
            if (wasSeenToLead) peer.answer('N', probe);
            peer.say('E', "not_active");
            cluster.time.passMs(2000);
            Check.equal(answerOf(asked.answer), wasSeenToLead ? TIMEOUT : NO_LEADER);
        }
    }

    public void testAfterItsDeadlineACallTakesARefusalForOneRoundTripAndNoGrant() {
        for (int[] times : new int[][] {{0, 0}, {200, 200}, {900, 500}}) {
            int more = times[1];
            Cluster cluster = new Cluster(1);
            Peer peer = cluster.connect(0, times[0]);
            // The hello measures the round trip.
            cluster.ask("first", 0);
            cluster.time.passMs(times[0]);
            peer.refuse('T', peer.next('A'));
            Call.Acquire silent = cluster.ask("silent", 1);
            Call.Acquire late = cluster.ask("late", 1);
            Request request = peer.take().get(1);
            cluster.time.passMs(1000 + more - 1);
            Check.equal(answerOf(silent.answer), null);
            if (more > 0) {
                peer.grant(9, request);
                Check.equal(answerOf(late.answer), INDETERMINATE);
                boolean isGivenBack = peer.take().stream().anyMatch(release -> release.token() == 9);
                Check.that(isGivenBack, "the late grant is given back");
            }
            cluster.time.passMs(1);
            Check.equal(answerOf(silent.answer), INDETERMINATE);
        }
    }

    public void testAGrantThatComesWhenNoCallerWaitsIsGivenBack() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        Request request = peer.next('A');
        cluster.dispatcher.abandon(asked);
        Call.Acquire other = cluster.ask("other", 200);
        Request waiting = peer.next('A');
        for (int second = 0; second < 59; second++) {
            cluster.time.passMs(1000);
            for (Request probe : peer.take()) peer.answer('N', probe);
        }
        Check.that(!peer.isClosed, "the server may still wait for the lock");
        peer.grant(3, request);
        Request release = peer.next('R');
        Check.equal(release.token(), 3L);
        peer.answer('R', release);
        peer.grant(4, waiting);
        Check.equal(answerOf(other.answer), 4L);
    }

    public void testAGrantThatItsCallerDidNotTakeIsGivenBack() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        peer.grant(3, peer.next('A'));
        cluster.dispatcher.abandon(asked);
        Check.equal(peer.next('R').token(), 3L);
    }

    public void testAServerThatOwesAnAnswerForTooLongLosesItsConnection() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 2);
        peer.next('A');
        cluster.time.passMs(2000);
        Check.equal(answerOf(asked.answer), INDETERMINATE);
        cluster.time.passMs(1499);
        Check.that(!peer.isClosed, "the answer may be on its way");
        cluster.time.passMs(1);
        Check.that(peer.isClosed, "the answer is too late");
    }

    public void testAGrantThatWasNotAskedForIsGivenBack() {
        Peer peer = new Cluster(1).connect(0);
        peer.say('A', "k", 5, 77);
        Check.equal(peer.next('R').token(), 5L);
    }

    public void testALeaseCountsFromTheNewestProbeThatWasAnsweredBeforeTheGrant() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        Request request = peer.next('A');
        for (int second = 1; second <= 40; second++) {
            cluster.time.passMs(1000);
            Request probe = peer.next('R');
            Check.equal(probe.token(), 0L);
            if (second < 40) peer.answer('N', probe);
        }
        cluster.time.passMs(300);
        peer.grant(1, request);
        long remaining = asked.answer.join().remaining(cluster.time.read());
        Check.equal(remaining, (30_000 - 1300) * 1_000_000L, "the last probe has no answer");
    }

    public void testALeaseGoesOnWhileTheMachineSleeps() {
        long ms = 1_000_000;
        ClockReading start = new ClockReading(1000 * ms, 50_000 * ms);
        long precision = new ClockReading(3000 * ms, 52_010 * ms).since(start);
        Check.equal(precision, 2000 * ms, "that is the precision");
        Check.equal(new ClockReading(3000 * ms, 60_000 * ms).since(start), 10_010 * ms);
        Check.equal(new ClockReading(3000 * ms, 0).since(start), 2000 * ms, "the wall clock was set back");
        SystemTime.Sample sample = new SystemTime.Sample(7, start);
        Check.equal(sample.at(7, 1000 * ms + 5), start.plus(5));
        Check.equal(sample.at(8, 1000 * ms + 5), null, "a sleep moves only the wall clock");
        Check.equal(sample.at(7, 1001 * ms), null, "the wall clock may hide a sleep");
    }

    public void testTheEndOfALeaseIsTold() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        peer.grant(1, peer.next('A'));
        Ticket ticket = new Ticket(asked.answer.join(), cluster.dispatcher);
        CompletableFuture<Loss> over = ticket.lost();
        cluster.time.passMs(29_999);
        Check.that(!ticket.remaining().isZero() && !over.isDone(), "it is not over");
        cluster.time.passMs(1);
        Check.that(ticket.remaining().isZero(), "it is over");
        over.join();
    }

    public void testWorkIsInterruptedWhenTheLeaseIsOver() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        peer.grant(1, peer.next('A'));
        LeaseWatch watch = new LeaseWatch(new Ticket(asked.answer.join(), cluster.dispatcher));
        cluster.time.passMs(30_000);
        Check.thrown(InterruptedException.class, () -> new CountDownLatch(1).await());
        Check.that(watch.end(), "it was this that interrupted the work");
        Check.that(!Thread.currentThread().isInterrupted(), "the interrupt is taken back");
    }

    public void testAReleaseIsTriedAgainUntilItIsAnsweredAndSaysWhatItKnows() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        CompletableFuture<?> released = cluster.dispatcher.release("k", 7);
        peer.next('R');
        peer.lose();
        Peer next = cluster.connect(0);
        next.answer('N', next.next('R'));
        Check.equal(answerOf(released), ReleaseOutcome.OVER, "the first try may have ended the grant");
        CompletableFuture<?> silent = cluster.dispatcher.release("k", 8);
        next.next('R');
        cluster.time.passMs(5000);
        Check.equal(answerOf(silent), INDETERMINATE);
        next.lose();
        CompletableFuture<?> unsent = cluster.dispatcher.release("k", 9);
        cluster.time.passMs(5000);
        Check.equal(answerOf(unsent), NOT_CONNECTED);
    }

    public void testAReleaseIsTriedAtTheNextLeaderTooAndTheFirstAnswerCounts() {
        for (int first : new int[] {0, 1}) {
            Cluster cluster = new Cluster(2);
            List<Peer> peers = List.of(cluster.connect(0), cluster.connect(1));
            peers.get(0).say('L', "a:1");
            CompletableFuture<?> released = cluster.dispatcher.release("k", 7);
            Request sent = peers.get(0).next('R');
            peers.get(1).say('L', "b:1");
            Check.equal(peers.get(1).next('R').token(), 7L);
            peers.get(first).answer('R', sent);
            Check.equal(answerOf(released), ReleaseOutcome.RELEASED);
            peers.get(1 - first).answer('N', sent);
            Check.that(!peers.get(0).isClosed && !peers.get(1).isClosed, "both answers were owed");
        }
    }

    public void testACallThatAsksAgainSurvivesItsLeaderAndForgetsNoLostRequest() {
        Cluster cluster = new Cluster(2);
        Peer former = cluster.connect(0);
        Peer next = cluster.connect(1);
        former.say('L', "a:1");
        Call.Acquire granted = cluster.ask("granted", 5, true);
        Request lost = former.next('A');
        Call.Acquire held = cluster.ask("held", 5, true);
        former.next('A');
        cluster.time.passMs(900);
        former.lose();
        next.say('L', "b:1");
        List<Request> requests = next.take();
        Check.equal(requests.size(), 2);
        Check.that(requests.get(0).owner() != lost.owner(), "it is another request");
        Check.equal(requests.get(0).waitSeconds(), 5, "what is left of the same wait");
        next.grant(2, requests.get(0));
        Check.equal(answerOf(granted.answer), 2L);
        next.refuse('T', requests.get(1));
        Check.equal(answerOf(held.answer), INDETERMINATE, "the lost request may hold it");
    }

    public void testARefusedAuthTokenEndsTheCallsAtOnce() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 5);
        peer.say('E', "auth_failed");
        Check.equal(answerOf(asked.answer), AUTH);
        Check.equal(answerOf(cluster.ask("k", 5).answer), AUTH);
    }

    public void testAReasonThatIsNotKnownRefusesNothing() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 5);
        peer.next('A');
        peer.say('E', "new reason");
        Check.equal(answerOf(asked.answer), INDETERMINATE);
    }

    public void testClosingEndsTheAcquiresAndFinishesTheReleases() {
        Cluster cluster = new Cluster(1);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        Request request = peer.next('A');
        CompletableFuture<?> released = cluster.dispatcher.release("other", 7);
        Request release = peer.next('R');
        CompletableFuture<Void> closed = cluster.dispatcher.close();
        Check.equal(answerOf(asked.answer), INDETERMINATE);
        Check.equal(answerOf(cluster.ask("k", 5).answer), CLOSED);
        peer.answer('R', release);
        Check.equal(answerOf(released), ReleaseOutcome.RELEASED);
        Check.that(!peer.isClosed, "the lock may still be granted");
        peer.grant(8, request);
        Request last = peer.next('R');
        Check.equal(last.token(), 8L);
        peer.answer('R', last);
        Check.that(peer.isClosed && closed.isDone(), "all is done");
    }
}
