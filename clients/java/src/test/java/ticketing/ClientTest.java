package ticketing;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.function.BiPredicate;
import java.util.function.Consumer;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.net.ServerSocketFactory;

/** What {@link Client} has beyond {@link Broker}, and the client in memory. */
public class ClientTest {
    private static final AcquireOptions LONG = AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(60));

    public void testAClientThatFollowsIsReadyAtTheLeaderThatANodeNames() throws Exception {
        List<String> log = new CopyOnWriteArrayList<>();
        Logger logger = Logger.getLogger("ticketing");
        logger.setLevel(Level.ALL);
        logger.setFilter(record -> !log.add(record.getMessage()));
        try (Service leader = new Service();
                Service follower = new Service(ServerSocketFactory.getDefault(), referringTo(leader), "secret");
                Client staying = Client.builder(follower.address()).authToken("secret").build();
                Client following = Client.builder(follower.address()).authToken("secret").followLeader(true).build()) {
            Check.fails(TicketingException.Reason.NO_LEADER, () -> staying.waitReady(Duration.ofSeconds(2)));
            following.waitReady(Duration.ofSeconds(60));
            Check.that(log.contains("connected to " + leader.address()), log.toString());
        } finally {
            logger.setFilter(null);
            logger.setLevel(null);
        }
    }

    private static BiPredicate<Request, Socket> referringTo(Service leader) {
        return (request, socket) -> {
            try {
                socket.getOutputStream().write(Request.reply('M', leader.address()));
            } catch (IOException lost) {
                throw new UncheckedIOException(lost);
            }
            return true;
        };
    }

    public void testTheVariablesOfTheCommandLineAreRead() throws Exception {
        Path file = Files.writeString(Files.createTempFile("ticketing-test", ""), "\nnew\r\nold\n");
        try {
            Environment good =
                    new Environment(
                            Map.of(
                                    "TICKETING_ADDRS", "a:1, b:2",
                                    "TICKETING_AUTH_TOKEN_FILE", file.toString(),
                                    "TICKETING_CA", "",
                                    "TICKETING_FOLLOW", "true"));
            Check.equal(List.of(good.addresses()), List.of("a:1", "b:2"));
            Check.equal(new String(good.authToken()), "new");
            Check.that(good.followsLeader() && good.tls() == null, "it follows, without TLS");
            checkNamed("TICKETING_ADDRS", "http://a:1", Environment::addresses);
            checkNamed("TICKETING_FOLLOW", "maybe", Environment::followsLeader);
            checkNamed("TICKETING_CA", file.toString(), Environment::tls);
            checkNamed("TICKETING_AUTH_TOKEN_FILE", file + ".missing", Environment::authToken);
            Map<String, String> both = Map.of("TICKETING_AUTH_TOKEN", "a", "TICKETING_AUTH_TOKEN_FILE", "" + file);
            Check.thrown(IllegalArgumentException.class, new Environment(both)::authToken);
        } finally {
            Files.delete(file);
        }
    }

    private static void checkNamed(String name, String bad, Consumer<Environment> read) {
        Check.Step reading = () -> read.accept(new Environment(Map.of(name, bad)));
        String message = Check.thrown(IllegalArgumentException.class, reading).getMessage();
        Check.that(message.startsWith(name + " is "), message);
    }

    public void testAHeldLockIsNoErrorForATry() throws Exception {
        Locker client = new MemoryClient();
        Check.equal(client.tryAcquire("k").map(Ticket::token), Optional.of(1L));
        Check.equal(client.tryAcquire("k"), Optional.empty());
    }

    public void testWaitersAreServedInOrderAndACancelledOneIsSkipped() throws Exception {
        try (MemoryClient client = new MemoryClient()) {
            Ticket holder = client.acquire("k");
            CompletableFuture<Ticket> first = client.acquireAsync("k", LONG);
            CompletableFuture<Ticket> second = client.acquireAsync("k", LONG);
            CompletableFuture<Ticket> third = client.acquireAsync("k", LONG);
            first.cancel(true);
            holder.close();
            second.get().close();
            Check.equal(List.of(second.get().token(), third.get().token()), List.of(2L, 3L));
        }
    }

    public void testReadersShareAKeyAndDoNotOvertakeAWriter() throws Exception {
        try (MemoryClient client = new MemoryClient()) {
            client.acquire("p", LONG.withPermits(2));
            client.acquire("p", LONG.withShared());
            Check.equal(client.tryAcquire("p", LONG.withShared()), Optional.empty(), "a holder accepts only two");
            client.acquire("k", LONG.withShared());
            CompletableFuture<Ticket> writer = client.acquireAsync("k", LONG);
            CompletableFuture<Ticket> reader = client.acquireAsync("k", LONG.withShared());
            Check.equal(client.holders("k").size(), 1);
            writer.cancel(true);
            reader.get();
            Check.equal(client.holders("k").size(), 2);
        }
    }

    public void testAnElectionIsObservedAndHandedOver() throws Exception {
        try (MemoryClient client = new MemoryClient(); Watch<Optional<Holder>> leaders = client.watchLeader("k")) {
            Check.equal(leaders.next(), Optional.empty());
            Leadership first = client.elect("k", "first");
            CompletableFuture<Leadership> second = client.electAsync("k", "second", Duration.ofMinutes(1));
            Check.equal(leaders.next(), Optional.of(new Holder(first.token(), "first")));
            first.resign();
            Check.equal(leaders.next(), Optional.of(new Holder(second.get().token(), "second")));
            client.release("k", second.get().token());
            Check.equal(second.get().lost().get(), Loss.REFUSED);
            Check.equal(client.leader("k"), Optional.empty());
        }
    }

    public void testSeveralKeysAreLostAndReleasedTogether() throws Exception {
        try (MemoryClient client = new MemoryClient()) {
            TicketSet set = client.lockAll(List.of("y", "x", "y"), LONG);
            Check.equal(set.tokens(), Map.of("x", 1L, "y", 2L));
            AcquireOptions once = LONG.withMaxWait(Duration.ZERO);
            Check.fails(TicketingException.Reason.TIMEOUT, () -> client.lockAll(List.of("x", "a"), once));
            Check.equal(client.holders("a"), List.of());
            CompletableFuture<TicketSet> waiting = client.lockAllAsync(List.of("x", "a"), LONG);
            client.expire("a");
            Check.fails(TicketingException.Reason.LEASE_OVER, () -> Answers.await(waiting));
            client.expire("y");
            Check.equal(List.of(set.lost().get(), set.release()), List.of(Loss.EXPIRED, ReleaseOutcome.NOT_CURRENT));
            Check.equal(client.holders("x"), List.of());
        }
    }

    public void testATestCanEndALease() {
        try (MemoryClient client = new MemoryClient()) {
            Locker.Work<Void, Exception> work =
                    ticket -> {
                        Check.that(client.expire("k") && !client.expire("k"), "the lease ends once");
                        Check.that(ticket.remaining().isZero() && ticket.leaseOver().isDone(), "the ticket knows");
                        new CountDownLatch(1).await();
                        return null;
                    };
            Check.fails(TicketingException.Reason.LEASE_OVER, () -> client.withLock("k", LONG, work));
        }
    }
}
