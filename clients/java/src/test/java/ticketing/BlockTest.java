package ticketing;

import static ticketing.OnceTest.pass;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** The defaults of {@code withLock} and of renewal, and resigning. */
public class BlockTest {
    private static final AcquireOptions PLAIN = AcquireOptions.DEFAULT;
    private static final AcquireOptions LONG = PLAIN.withLease(Duration.ofSeconds(240)).withRenew();

    /** A call of {@code withLock} whose work waits for an interrupt, and then returns. */
    private record Block(Ticket ticket, Started<String> call) {
        static Block enter(Client client, AcquireOptions options, Check.Step grant) throws Exception {
            CompletableFuture<Ticket> entered = new CompletableFuture<>();
            Started<String> call = Started.of(() -> client.withLock("k", options, ticket -> {
                entered.complete(ticket);
                Check.thrown(InterruptedException.class, new CountDownLatch(1)::await);
                return "stopped";
            }));
            grant.run();
            return new Block(entered.get(), call);
        }

        static Block enter(Node node, char op, AcquireOptions options) throws Exception {
            return enter(node.client, options, () -> node.answer(op, request -> node.peer.grant(7, request)));
        }
    }

    private static void checkLostAfter(long ms, Node node, Ticket ticket) {
        pass(node, ms - 1);
        Check.that(!ticket.isLost(), "it is held until " + ms + " ms");
        pass(node, 1);
        Check.that(ticket.isLost(), "it is lost after " + ms + " ms");
    }

    public void testABlockWithoutALeaseRenews() throws Exception {
        Node node = new Node(4);
        Block block = Block.enter(node, 'a', PLAIN);
        pass(node, 1000);
        node.answer('o', watch -> node.peer.list(watch, 1, new Holder(7, "")));
        pass(node, 6000);
        synchronized (node.cluster.dispatcher) {
            List<Request> renewals = node.peer.take().stream().filter(request -> request.op() == 'r').toList();
            Check.equal(renewals.stream().map(Request::lease).toList(), List.of(30));
            node.peer.renewed(renewals.get(0), 30_000);
        }
        // The renewal was sent after 6.67 s, and the margin is 10 s.
        checkLostAfter(19_667, node, block.ticket);
    }

    /** Lets this time pass, and answers the renewals in it. */
    static void renewFor(long ms, Node node) {
        for (long passed = 0; passed < ms; passed += 100) {
            synchronized (node.cluster.dispatcher) {
                node.cluster.time.passMs(100);
                for (Request request : node.peer.take()) {
                    Check.that(request.op() != 'w', "nothing is released or withdrawn");
                    if (request.op() == 'o') node.peer.deny(request, Cause.FORBIDDEN);
                    if (request.op() == 'r') node.peer.renewed(request, request.lease() * 1000);
                }
            }
        }
    }

    public void testABlockRenewsWhateverItsLease() throws Exception {
        Node node = new Node(4);
        Ticket ticket = Block.enter(node, 'a', PLAIN.withLease(Duration.ofSeconds(4))).ticket;
        renewFor(10_000, node);
        Check.that(!ticket.isLost(), "work of 10 s keeps a lease of 4 s");
        Check.that(ticket.remaining().toMillis() <= 4000, "each renewal is for that lease");
    }

    public void testAMaximumHoldLimitsABlockWithoutRenew() throws Exception {
        Node node = new Node(4);
        AcquireOptions limited = PLAIN.withLease(Duration.ofSeconds(6)).withMaxHold(Duration.ofSeconds(20));
        Ticket ticket = Block.enter(node, 'a', limited).ticket;
        renewFor(17_900, node);
        checkLostAfter(100, node, ticket);
        Check.equal(ticket.lost().get(), Loss.MAX_HOLD);
    }

    public void testOutsideABlockAMaximumHoldNeedsRenew() throws Exception {
        AcquireOptions limited = PLAIN.withLease(PLAIN.lease()).withMaxHold(Duration.ofHours(1));
        try (Client client = new MemoryClient()) {
            Check.thrown(IllegalArgumentException.class, () -> client.acquire("k", limited));
            Check.thrown(IllegalArgumentException.class, () -> client.lockAll(List.of("k"), limited));
            Check.thrown(IllegalArgumentException.class, () -> client.acquireSticky("k", "me", PLAIN.lease(), limited));
            Check.equal(limited.withRenew().maxHold(), Duration.ofHours(1));
            client.acquire("k", limited.withRenew()).close();
        }
    }

    public void testABareAcquireDoesNotRenew() throws Exception {
        Node other = new Node(4);
        var bare = Started.of(() -> other.client.acquire("k", PLAIN.withWorkBudget(Duration.ofSeconds(5))));
        other.answer('a', request -> other.peer.grant(7, request));
        checkLostAfter(30_000, other, bare.get());
    }

    public void testAtLevel1ABlockGetsAPlainLeaseUnlessItAskedForRenewal() throws Exception {
        Node node = new Node(1);
        Block block = Block.enter(node, 'A', PLAIN.withLease(Duration.ofSeconds(45)));
        for (AcquireOptions renewed : List.of(PLAIN.withRenew(), PLAIN.withMaxHold(Duration.ofHours(1)))) {
            Check.thrown(UnsupportedException.class, () -> node.client.withLock("other", renewed, Ticket::key));
        }
        checkLostAfter(45_000, node, block.ticket);
        String message = Check.thrown(LockLostException.class, block.ticket::renew).getMessage();
        Check.that(message.endsWith("finish upgrading the servers"), message);
    }

    public void testARenewedLockLeavesAThirdOfItsLeaseToStop() throws Exception {
        var signals = List.of(
                Map.entry(PLAIN.withRenew(), 20_000),
                Map.entry(PLAIN.withRenew().withMaxHold(Duration.ofSeconds(8)), 4_000),
                Map.entry(PLAIN.withRenew().withWorkBudget(Duration.ofSeconds(1)), 29_000),
                Map.entry(PLAIN.withRenew().withWorkBudget(Duration.ZERO), 30_000));
        for (var signal : signals) {
            Node node = new Node(4);
            var call = Started.of(() -> node.client.acquire("k", signal.getKey()));
            node.answer('a', request -> node.peer.grant(7, request));
            checkLostAfter(signal.getValue(), node, call.get());
        }
    }

    public void testResigningGivesTheSignalBeforeTheRelease() throws Exception {
        Node node = new Node(4);
        var elected = Started.of(() -> node.client.elect("k", "me"));
        node.answer('a', request -> node.peer.grant(7, request));
        try (Log log = new Log(); Leadership leadership = elected.get()) {
            CompletableFuture<Loss> lost = leadership.lost();
            var resigned = Started.of(leadership::resign);
            node.answer('w', request -> {
                Check.that(leadership.isLost(), "the signal comes first");
                node.peer.released(request);
            });
            Check.equal(lost.get().name() + " " + resigned.get(), "RELEASED RELEASED");
            NameReleaseTest.awaitAll(log);
            Check.equal(log.count("the lock k was lost"), 0L);
        }
    }

    public void testClosingALeadershipGivesTheSignalAndThrowsNothing() throws Exception {
        try (Client client = new MemoryClient()) {
            Leadership leadership = client.elect("k", "me");
            leadership.close();
            Check.that(leadership.isLost(), "other threads of the leader stop");
        }
    }

    public void testABareTicketBelongsToNoThread() throws Exception {
        try (Client client = new MemoryClient()) {
            Ticket bare = client.acquire("k", LONG);
            Started.of(bare::release).get();
            Check.that(!bare.isLost(), "its release gives no signal");
        }
    }
}
