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
    private static final String NOTE = "k; this client holds the key itself, perhaps in another thread";
    private static final String WARNING = "waited 30 s for k, which this client holds itself. If the call is nested";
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

    public void testEachKindOfTimeoutSaysThatTheClientHoldsTheKey() throws Exception {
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
                    Check.that(message.contains(NOTE), message);
                }
                NameReleaseTest.awaitAll(log);
                Check.equal(log.count("itself"), 0L, "a short wait is not logged");
            }
        });
    }

    public void testAWaitForOthersDoesNotBlameTheClient() throws Exception {
        MemoryTest.onAServer((other, address) -> {
            try (Log log = new Log(); Client client = Client.connect(address)) {
                client.withLock("k", LONG, Ticket::key);
                try (Ticket theirs = other.acquire("k", LONG.withPermits(2))) {
                    Check.equal(timeoutOf(() -> client.acquire(theirs.key(), BRIEF)), "timed out waiting for k");
                    try (Ticket mine = client.acquire("k", LONG.withPermits(2))) {
                        Check.equal(timeoutOf(() -> client.acquire(mine.key(), BRIEF.withPermits(2))), "timed out waiting for k");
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
            node.client.acquireAsync("k", Candidacy.OPTIONS);
            pass(node, 29_999);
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
            node.client.acquireAsync("k", endless);
            BlockTest.renewFor(31_000, node);
            NameReleaseTest.awaitAll(log);
            Check.equal(log.count(WARNING), 1L, "each grant causes one warning");
            call.thread().interrupt();
            Check.thrown(InterruptedException.class, call::get);
        }
    }
}
