package ticketing;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutionException;

/** A client of several addresses refuses a single server. */
public class SingleServerTest {
    private static void checkRefused(Call.Acquire call) {
        Check.that(call.answer.isDone(), "it ends at once");
        String message = Check.thrown(IllegalArgumentException.class, () -> Answers.await(call.answer)).getMessage();
        Check.that(message.startsWith("b:1 is a single server"), message);
    }

    public void testTheGrantGoesBackOnItsOwnConnection() {
        for (int level : List.of(1, 4)) {
            Cluster cluster = new Cluster(2, level);
            Peer single = cluster.connect(1);
            Call.Acquire call = cluster.ask("k", 60);
            cluster.time.passMs(100);
            Request acquire = single.next(level == 1 ? 'A' : 'a');
            Peer leader = cluster.connect(0);
            leader.say('L', "a:1");
            single.grant(7, acquire);
            checkRefused(call);
            Check.equal(single.next(level == 1 ? 'R' : 'w').token(), 7L);
            single.lose();
            Check.equal(leader.take(), List.of());
        }
    }

    public void testATimeoutIsRefusedWithoutARetry() {
        Cluster cluster = new Cluster(2, 4);
        Peer single = cluster.connect(1);
        Call.Acquire call = cluster.ask("k", 600, true);
        cluster.time.passMs(100);
        single.refuse('T', single.next('a'));
        checkRefused(call);
        Check.equal(single.take(), List.of());
    }

    public void testEveryFormOfAcquireFailsButAReleaseWorks() throws Exception {
        AcquireOptions options = AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(60)).withLease(Duration.ofSeconds(30));
        try (Service one = new Service(); Service other = new Service();
                Client client = Client.builder(one.address(), other.address()).authToken("secret").build()) {
            Check.thrown(IllegalArgumentException.class, () -> client.withLock("k", options, Ticket::key));
            Throwable failure = Check.thrown(ExecutionException.class, client.acquireAsync("m", options)::get).getCause();
            Check.that(failure instanceof IllegalArgumentException, failure.toString());
            Check.equal(client.release("k", 99), ReleaseOutcome.NOT_CURRENT);
            Check.eventually("the grants are given back", () -> one.isEmpty() && other.isEmpty());
        }
    }

    public void testAClusterAndTheDefaultListAreServed() {
        for (boolean isDefault : List.of(false, true)) {
            ManualTime time = new ManualTime();
            List<String> addresses = List.of("127.0.0.1:5226", "127.0.0.1:5225", isDefault ? "127.0.0.1:5227" : "c:1");
            Dispatcher dispatcher = new Dispatcher(addresses, 0, lock -> time, index -> {});
            Peer peer = new Peer(time, 4, 0);
            peer.session = dispatcher.connected(1, peer, 0);
            if (!isDefault) peer.say('L', addresses.get(1));
            Call.Acquire call = dispatcher.acquire(Call.AcquireRequest.starting("k", AcquireOptions.DEFAULT, 0));
            time.passMs(100);
            peer.grant(7, peer.next('a'));
            Check.equal(Cluster.answerOf(call.answer), 7L);
        }
    }
}
