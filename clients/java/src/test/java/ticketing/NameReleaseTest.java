package ticketing;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The two steps of a release by name, against a scripted server in memory. */
public class NameReleaseTest {
    private final Cluster cluster = new Cluster(1, 4);
    private Peer peer = cluster.connect(0);

    private CompletableFuture<ReleaseOutcome> release(long token) {
        return cluster.dispatcher.releaseName("k", "h", token);
    }

    private Request lookUp() {
        Request request = peer.next('s');
        Check.equal(List.of(request.lease(), request.token(), request.claim(), request.label()), List.of(1, -1L, "-1/-1", "h"));
        return request;
    }

    private Request releaseOf(long token) {
        Request request = peer.next('x');
        Check.equal(List.of(request.token(), request.label()), List.of(token, "h"));
        return request;
    }

    private void reconnect() {
        peer.lose();
        peer = cluster.connect(0);
    }

    static void awaitAll(Log log) throws Exception {
        Threads.warn("the end");
        log.await("the end");
    }

    public void testOnlyAFailedReleaseByNameResetsItsConnection() {
        CompletableFuture<ReleaseOutcome> byName = release(0);
        peer.stuck(7, lookUp());
        releaseOf(7);
        cluster.time.passMs(5000);
        Check.equal(List.of(Cluster.answerOf(byName), peer.isReset), List.of(TicketingException.Reason.INDETERMINATE, true));

        peer = cluster.connect(0);
        cluster.dispatcher.release("k", 7);
        cluster.dispatcher.close();
        cluster.time.passMs(5000);
        Check.that(peer.isClosed && !peer.isReset, "an ordinary release is still delivered");
    }

    public void testAReleaseByNameSendsTheTokenThatItLookedUp() throws Exception {
        // Earlier tests may have left warnings in the log's queue.
        try (Log log = new Log()) {
            awaitAll(log);
        }
        try (Log log = new Log()) {
            for (long given : List.of(0L, 7L)) {
                CompletableFuture<ReleaseOutcome> outcome = release(given);
                peer.stuck(7, lookUp());
                peer.released(releaseOf(7));
                Check.equal(Cluster.answerOf(outcome), ReleaseOutcome.RELEASED);
            }
            awaitAll(log);
            Check.equal(log.count("single mode"), 0L);
        }
    }

    public void testNothingIsReleasedUnlessTheNameHasTheGrant() throws Exception {
        try (Log log = new Log()) {
            CompletableFuture<ReleaseOutcome> otherToken = release(6);
            peer.stuck(7, lookUp());
            CompletableFuture<ReleaseOutcome> notHeld = release(0);
            peer.deny(lookUp(), Cause.ENDED);
            CompletableFuture<ReleaseOutcome> otherIdentity = release(0);
            peer.deny(lookUp(), Cause.HELD_BY_NAME);
            Check.equal(peer.take(), List.of());
            for (var outcome : List.of(otherToken, notHeld, otherIdentity)) {
                Check.equal(Cluster.answerOf(outcome), ReleaseOutcome.NOT_CURRENT);
            }
            awaitAll(log);
            Check.equal(log.count("\"h\" holds \"k\" under another identity"), 1L);
        }
    }

    public void testAForbiddenLookUpFailsTheRelease() {
        CompletableFuture<ReleaseOutcome> outcome = release(0);
        peer.deny(lookUp(), Cause.FORBIDDEN);
        Check.equal(peer.take(), List.of());
        Check.thrown(ForbiddenException.class, () -> Answers.await(outcome));
    }

    public void testALookUpWithoutAnAnswerHasReleasedNothing() {
        CompletableFuture<ReleaseOutcome> outcome = release(0);
        lookUp();
        peer.lose();
        cluster.time.passMs(5000);
        Check.equal(Cluster.answerOf(outcome), TicketingException.Reason.NOT_CONNECTED);
        Check.equal(cluster.connect(0).take(), List.of());
    }

    public void testNoFrameOfAnAbandonedReleaseCanEndALaterGrant() {
        CompletableFuture<ReleaseOutcome> abandoned = release(0);
        peer.stuck(7, lookUp());
        // However late these arrive, they name the old grant.
        releaseOf(7);
        reconnect();
        releaseOf(7);
        peer.lose();
        cluster.time.passMs(5000);
        Check.equal(Cluster.answerOf(abandoned), TicketingException.Reason.INDETERMINATE);

        peer = cluster.connect(0);
        abandoned = release(0);
        cluster.time.passMs(4000);
        lookUp();
        reconnect();
        Request late = lookUp();
        cluster.time.passMs(1000);
        Check.that(abandoned.isCompletedExceptionally(), "the call has failed");
        peer.stuck(8, late);
        Check.equal(peer.take(), List.of(), "the late answer has the token of a later grant");
    }

    public void testAfterAnInterruptAReleaseContinuesOnlyWithAToken() throws Exception {
        for (long given : List.of(0L, 7L)) {
            var node = new StickyTest.Node(4);
            var call = StickyTest.Started.of(() -> node.client.releaseSticky("k", "h", given));
            Request lookUp = node.next('s');
            call.thread().interrupt();
            Check.thrown(InterruptedException.class, call::get);
            // Without a token, this may be a grant that another process has acquired since.
            node.peer.stuck(7, lookUp);
            if (given != 0) node.answer('x', node.peer::released);
            Check.equal(node.take(), List.of());
            Check.that(node.cluster.dispatcher.close().isDone(), "nothing is left for closing to wait for");
        }
    }

    public void testCleanupInAnInterruptedThreadStillReleasesByName() throws Exception {
        MemoryTest.onBoth(client -> {
            client.acquireSticky("k", "h", AcquireOptions.FOREVER, AcquireOptions.DEFAULT);
            Thread.currentThread().interrupt();
            ReleaseOutcome outcome = client.releaseSticky("k", "h");
            Check.equal(List.of(Thread.interrupted(), outcome), List.of(true, ReleaseOutcome.RELEASED));
        });
    }

    public void testEachStepOfAReleaseByNameHasItsOwnTime() {
        peer.lose();
        CompletableFuture<ReleaseOutcome> outcome = release(0);
        cluster.time.passMs(4999);
        peer = cluster.connect(0);
        peer.stuck(7, lookUp());
        releaseOf(7);
        peer.lose();
        cluster.time.passMs(4999);
        peer = cluster.connect(0);
        peer.withdrawn(releaseOf(7));
        Check.equal(Cluster.answerOf(outcome), ReleaseOutcome.OVER);
    }

    public void testClosingAndTheExitWaitForBothStepsOfAReleaseByName() {
        CompletableFuture<ReleaseOutcome> outcome = release(0);
        CompletableFuture<?> exit = cluster.dispatcher.releasesEnded();
        CompletableFuture<?> closed = cluster.dispatcher.close();
        peer.stuck(7, lookUp());
        Request release = releaseOf(7);
        Check.that(!exit.isDone() && !closed.isDone(), "both wait");
        peer.released(release);
        Check.that(exit.isDone() && closed.isDone(), "both have ended");
        Check.equal(Cluster.answerOf(outcome), ReleaseOutcome.RELEASED);
    }
}
