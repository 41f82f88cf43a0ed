package ticketing;

import static ticketing.Cluster.answerOf;
import static ticketing.TicketingException.Reason.INDETERMINATE;

import java.util.List;
import java.util.stream.Stream;

/** Releases and withdrawals that get no answer in their 5 s. */
public class BacklogTest {
    private final Cluster cluster = new Cluster(1, 4);
    private Peer peer = cluster.connect(0);

    private Request lastRequest() {
        List<Request> requests = peer.take();
        return requests.get(requests.size() - 1);
    }

    private Grant hold(boolean retries) {
        Call.Acquire call = cluster.ask("k", 60, retries);
        peer.grant(7, lastRequest());
        return call.answer.join();
    }

    private Request failToRelease(boolean retries) {
        var outcome = cluster.dispatcher.release(hold(retries), false);
        Request first = peer.next('w');
        cluster.time.passMs(5000);
        Check.equal(answerOf(outcome), INDETERMINATE);
        return first;
    }

    private void outage(long ms) {
        peer.lose();
        cluster.time.passMs(ms);
        peer = cluster.connect(0);
    }

    public void testAReleaseWithRetryOutlastsItsLeaseAndStopsAtAnAnswer() {
        Request first = failToRelease(true);
        outage(590_000);
        Request repeat = peer.next('w');
        Check.equal(List.of(repeat.token(), repeat.claim()), List.of(7L, first.claim()));
        peer.released(repeat);
        outage(0);
        Check.equal(peer.take(), List.of());
    }

    public void testAReleaseEndsAfterFiveSecondsWithoutRetryAndAfterTenMinutesWithIt() {
        for (boolean retries : List.of(false, true)) {
            failToRelease(retries);
            outage(retries ? 601_000 : 0);
            Check.equal(peer.take(), List.of());
        }
    }

    public void testARefusedReleaseIsNotRepeated() {
        cluster.dispatcher.release(hold(true), false);
        peer.deny(peer.next('w'), Cause.FORBIDDEN);
        Check.equal(peer.take(), List.of());
    }

    public void testAWithdrawalContinuesUnlessItBelongsToARunOrAStickyLock() {
        var lock = Call.AcquireRequest.starting("k", AcquireOptions.DEFAULT.withRetry(), cluster.time.now());
        var calls = Stream.of(lock.forJob(), lock.forName("name"), lock).map(cluster.dispatcher::acquire).toList();
        Request attempt = lastRequest();
        calls.forEach(cluster.dispatcher::abandon);
        outage(10_000);
        Request repeat = peer.next('w');
        Check.equal(List.of(repeat.token(), repeat.claim()), List.of(0L, attempt.claim()));
    }

    public void testALongBacklogIsSentAFewAtATime() {
        Stream.generate(() -> hold(true)).limit(100).toList().forEach(grant -> cluster.dispatcher.release(grant, false));
        outage(10_000);
        for (int expected : List.of(64, 36, 0)) {
            List<Request> requests = peer.take();
            Check.equal(requests.size(), expected);
            requests.forEach(peer::released);
        }
    }

    public void testNeitherTheExitNorClosingWaitsForTheBacklog() {
        failToRelease(true);
        peer.next('w');
        Check.that(cluster.dispatcher.releasesEnded().isDone(), "the exit waits");
        Check.that(cluster.dispatcher.close().isDone(), "closing waits");
    }
}
