package ticketing;

import static ticketing.MemoryTest.onBoth;
import static ticketing.OnceTest.pass;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** A wait for a key that the client holds itself. */
public class HoldingsTest {
    private static final String CAUSE = "this client itself holds k";
    private static final AcquireOptions LONG = AcquireOptions.DEFAULT.withLease(Duration.ofSeconds(240));
    private static final AcquireOptions BRIEF = LONG.withMaxWait(Duration.ofSeconds(1));

    /** On a busy machine the server's answer may miss the deadline, so this repeats the wait until it times out. */
    private static String timeoutOf(Check.Step wait) throws Exception {
        TicketingException[] failure = {null};
        Check.eventually("it times out", () -> {
            failure[0] = Check.thrown(TicketingException.class, wait);
            return failure[0].reason() == TicketingException.Reason.TIMEOUT;
        });
        return failure[0].getMessage();
    }

    public void testEachKindOfWaitNamesTheCauseInAnyThread() throws Exception {
        OnceOptions job = OnceOptions.id("v1").withRemember(Duration.ofHours(1)).withMaxWait(BRIEF.maxWait());
        onBoth(client -> {
            try (Log log = new Log(); Ticket outer = client.acquire("k", LONG)) {
                for (Check.Step wait : List.<Check.Step>of(
                        () -> Started.of(() -> client.withLock("k", BRIEF, Ticket::key)).get(),
                        () -> Answers.await(client.acquireAsync(outer.key(), BRIEF.withShared())),
                        () -> client.lockAll(List.of("a", "k"), BRIEF),
                        () -> client.acquireSticky("k", "h", Duration.ofHours(1), BRIEF),
                        () -> client.once("k", job, Ticket::key))) {
                    String message = timeoutOf(wait);
                    Check.that(message.contains(CAUSE), message);
                }
                NameReleaseTest.awaitAll(log);
                Check.equal(log.count(CAUSE), 1L, "each ticket causes one warning");
            }
        });
    }

    public void testAWaitForOthersDoesNotBlameTheClient() throws Exception {
        MemoryTest.onAServer((other, address) -> {
            try (Log log = new Log(); Client client = Client.connect(address)) {
                client.withLock("k", LONG, Ticket::key);
                try (Ticket theirs = other.acquire("k", LONG.withPermits(2))) {
                    Check.equal(timeoutOf(() -> client.acquire(theirs.key(), BRIEF)), "the wait is over");
                    try (Ticket mine = client.acquire("k", LONG.withPermits(2))) {
                        Check.equal(timeoutOf(() -> client.acquire(mine.key(), BRIEF.withPermits(2))), "the wait is over");
                    }
                }
                NameReleaseTest.awaitAll(log);
                Check.equal(log.count("itself"), 0L);
            }
        });
    }

    public void testThreadsThatTakeTurnsGetNoWarning() throws Exception {
        Node node = new Node(4);
        try (Log log = new Log()) {
            CompletableFuture<Ticket> call = node.client.acquireAsync("k", LONG);
            node.answer('a', request -> node.peer.grant(7, request));
            Ticket first = call.get();
            node.client.acquireAsync("k", LONG);
            pass(node, 899);
            first.close();
            pass(node, 1000);
            NameReleaseTest.awaitAll(log);
            Check.equal(log.count("itself"), 0L);
        }
    }

    public void testABlockThatWaitsForItselfIsWarnedAndNotCutShort() throws Exception {
        Node node = new Node(4);
        AcquireOptions endless = Candidacy.OPTIONS.withLease(Duration.ofSeconds(2));
        try (Log log = new Log()) {
            var call = Started.of(() -> node.client.withLock("k", endless, outer -> node.client.acquire("k", endless)));
            node.answer('a', request -> node.peer.grant(7, request));
            node.next('a');
            for (int step = 0; step < 40; step++) {
                synchronized (node.cluster.dispatcher) {
                    node.cluster.time.passMs(100);
                    for (Request request : node.peer.take()) {
                        Check.that(request.op() != 'w', "the wait is not withdrawn");
                        if (request.op() == 'r') node.peer.renewed(request, 2000);
                    }
                }
            }
            log.await(CAUSE);
            call.thread().interrupt();
            Check.thrown(InterruptedException.class, call::get);
        }
    }
}
