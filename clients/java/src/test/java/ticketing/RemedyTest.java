package ticketing;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The exceptions of a plain lock name the option that would have avoided them. */
public class RemedyTest {
    private static void checkFailsWith(CompletableFuture<?> answer, String words) {
        String message = answer.handle((value, failure) -> String.valueOf(failure)).getNow("no answer");
        Check.equal(message.contains(words), true, message);
    }

    public void testALostAcquireNamesRetry() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        peer.next('a');
        peer.lose();
        checkFailsWith(asked.answer, "withRetry()");
    }

    public void testAWaitThatCloseEndsNamesTheClose() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        peer.next('a');
        cluster.dispatcher.close();
        checkFailsWith(asked.answer, "the client was closed while the call was waiting");
    }

    public void testAnExpiredLeaseNamesRenew() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 60);
        peer.grant(7, peer.next('a'));
        Lease lease = new Lease(asked.answer.join(), cluster.dispatcher);
        cluster.time.passMs(30_000);
        checkFailsWith(lease.startRenewal(), "withRenew()");
    }

    public void testOnlyAnUnreachableHostNamePointsToTheDnsCache() {
        for (String address : List.of("lock1:5225", "192.0.2.1:5225", "[2001:db8::1]:5225")) {
            Dispatcher dispatcher = new Dispatcher(List.of(address), 0, lock -> new ManualTime(), index -> {});
            dispatcher.unreachable(0, new DisconnectReason(DisconnectReason.Kind.NOT_LEADING));
            Check.that(dispatcher.obstacle() == null, "a node that refuses was reached");
            dispatcher.unreachable(0, new DisconnectReason(DisconnectReason.Kind.LOST));
            String advice = String.valueOf(dispatcher.obstacle());
            Check.equal(advice.contains("-Dsun.net.inetaddr.ttl=1"), address.startsWith("lock1"), address);
        }
    }

    public void testALossNamesAnUnreachableNodeOnlyAfterARenewalWasTried() {
        for (boolean isPaused : List.of(false, true)) {
            Cluster cluster = new Cluster(1, 4);
            Peer peer = cluster.connect(0);
            AcquireOptions options = AcquireOptions.DEFAULT.withRenew();
            Call.Acquire asked = cluster.ask("k", options);
            peer.grant(7, peer.next('a'));
            Lease lease = new Lease(asked.answer.join(), cluster.dispatcher);
            lease.startRenewing(options);
            if (isPaused) cluster.time.freezeMs(40_000);
            peer.lose();
            cluster.time.passMs(40_000);
            String message = lease.lossException(TicketingException.Reason.LOCK_LOST).getMessage();
            Check.equal(message.contains("its lease was not renewed in time: no connection to a:1"), !isPaused, message);
        }
    }

    public void testAnUnansweredReleaseByNameSaysToRepeatIt() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        CompletableFuture<?> released = cluster.dispatcher.releaseName("k", "host", 0);
        peer.stuck(7, peer.next('s'));
        cluster.time.passMs(5000);
        checkFailsWith(released, "repeat releaseSticky until");
    }
}
