package ticketing;

import static ticketing.Cluster.answerOf;

import java.util.List;

/** Connections that die without a reset. */
public class HeartbeatTest {
    /** Returns the acquire that came behind a ping. */
    static Request acquireAt(Peer peer) {
        List<Request> requests = peer.take();
        return requests.get(requests.size() - 1);
    }

    public void testOneProbeServesAllWaitersAndAGrantThatComesAtOnceCausesNone() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        cluster.ask("k", 60);
        peer.grant(7, peer.next('a'));
        peer.isFrozen = true;
        cluster.time.passMs(20_000);
        Check.equal(peer.take(), List.of());
        cluster.ask("a", 60);
        cluster.ask("b", 60);
        peer.take();
        for (long ms : new long[] {1000, 3000, 3000, 3000}) {
            cluster.time.passMs(ms - 1);
            Check.equal(peer.take(), List.of());
            cluster.time.passMs(1);
            Check.equal(peer.next('R').isHello(), true);
            peer.offer(4);
        }
    }

    public void testAStandbyReplacesItsDeadConnectionsAndLogsIt() throws Exception {
        Cluster cluster = new Cluster(2, 4);
        List<Peer> dead = List.of(cluster.connect(0), cluster.connect(1));
        dead.get(1).say('L', "b:1");
        Call.Acquire asked = cluster.ask("k", 60, true);
        cluster.time.passMs(1000);
        dead.get(1).isFrozen = true;
        cluster.time.passMs(7999);
        Check.equal(dead.stream().anyMatch(peer -> peer.isClosed), false);
        try (Log log = new Log()) {
            cluster.time.passMs(1);
            log.await("WARNING no reply to a probe for 5 s, reconnecting to b:1");
        }
        Check.equal(dead.stream().allMatch(peer -> peer.isClosed), true);
        Peer next = cluster.connect(0);
        next.say('L', "a:1");
        next.grant(7, acquireAt(next));
        Check.equal(answerOf(asked.answer), 7L);
    }

    public void testNeitherAPauseOfTheClientNorABacklogOfTheServerIsADeadConnection() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        Call.Acquire asked = cluster.ask("k", 200);
        Request request = acquireAt(peer);
        peer.isFrozen = true;
        cluster.time.passMs(1000);
        cluster.time.freezeMs(60_000);
        cluster.time.passMs(4000);
        for (int round = 0; round < 10; round++) {
            peer.send(new byte[] {'\n'});
            cluster.time.passMs(7000);
        }
        peer.grant(7, request, 137_000);
        Check.equal(answerOf(asked.answer), 7L);
    }
}
