package ticketing;

import java.time.Duration;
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
        checkFailsWith(lease.renewOnce(), "withRenew()");
    }

    private static Ticket hold(Cluster cluster, Peer peer) {
        Call.Acquire asked = cluster.ask("k", 60);
        peer.grant(7, peer.next('a'));
        return new Ticket(asked.answer.join(), cluster.dispatcher);
    }

    public void testATicketThatWasRenewedByHandGetsNoAdvice() {
        for (boolean isAnswered : List.of(true, false)) {
            Cluster cluster = new Cluster(1, 4);
            Peer peer = cluster.connect(0);
            Ticket ticket = hold(cluster, peer);
            ticket.renewAsync();
            if (isAnswered) peer.renewed(peer.next('r'), 30_000);
            cluster.time.passMs(30_000);
            String message = Check.thrown(LockLostException.class, ticket::renew).getMessage();
            Check.equal(message, "the lock k was lost: its lease was not renewed in time");
        }
    }

    public void testASetThatWasRenewedByHandGetsNoAdvice() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        TicketSet set = new TicketSet(cluster.dispatcher, List.of(hold(cluster, peer)));
        set.renewAsync();
        peer.renewed(peer.next('r'), 30_000);
        cluster.time.passMs(30_000);
        String message = Check.thrown(LockLostException.class, set::close).getMessage();
        Check.equal(message, "the lock k was lost: its lease was not renewed in time");
    }

    public void testAFirstRenewalAfterTheExpiryKeepsTheAdvice() {
        Cluster cluster = new Cluster(1, 4);
        Ticket ticket = hold(cluster, cluster.connect(0));
        cluster.time.freezeMs(30_000);
        checkFailsWith(ticket.renewAsync(), "withRenew()");
    }

    public void testTheClientsOwnRenewalOfASetKeepsTheAdvice() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        AcquireOptions options = AcquireOptions.DEFAULT.withWorkBudget(Duration.ofSeconds(28));
        SetAcquisition acquisition = new SetAcquisition(cluster.dispatcher, List.of("a", "b"), options);
        peer.grant(7, peer.next('a'));
        Request second = peer.next('a');
        cluster.time.freezeMs(3000);
        peer.grant(8, second, 3000);
        List<Request> renewals = peer.take().stream().filter(request -> request.op() == 'r').toList();
        Check.equal(renewals.stream().map(Request::key).toList(), List.of("a", "b"));
        renewals.forEach(renewal -> peer.renewed(renewal, 30_000));
        cluster.time.passMs(30_000);
        checkFailsWith(acquisition.answer.join().tickets.get(1).renewAsync(), "withRenew()");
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
            lease.startAutoRenewal(options);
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
