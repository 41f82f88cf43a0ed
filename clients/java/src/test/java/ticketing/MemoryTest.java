package ticketing;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;

/** The client in memory. Most cases also run against the server in {@code SERVER_BINARY}, if that is set. */
public class MemoryTest {
    private static final AcquireOptions LONG =
            AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(60)).withLease(Duration.ofSeconds(240));

    interface Case {
        void run(Client client) throws Exception;
    }

    static void onBoth(Case check) throws Exception {
        try (Client client = new MemoryClient()) {
            check.run(client);
        }
        onAServer(check);
    }

    interface ServerCase {
        void run(Client client, String address) throws Exception;
    }

    static void onAServer(Case check) throws Exception {
        onAServer((client, address) -> check.run(client));
    }

    static void onAServer(ServerCase check) throws Exception {
        String binary = System.getenv("SERVER_BINARY");
        if (binary == null) return;
        DatagramSocket reservation = reservePort();
        int port = reservation.getLocalPort();
        ProcessBuilder command = new ProcessBuilder(binary, "serve", "--port", "" + port).redirectErrorStream(true);
        command.environment().clear();
        command.environment().put("ALLOW_VOLATILE_STATE", "true");
        Process server = command.redirectOutput(ProcessBuilder.Redirect.DISCARD).start();
        try (reservation; Client client = Client.connect("127.0.0.1:" + port)) {
            Check.eventually("the server is ready", () -> isReady(client));
            check.run(client, "127.0.0.1:" + port);
        } finally {
            server.destroyForcibly().waitFor();
        }
    }

    /** Reserves a port below those that the kernel gives to connections, with a UDP socket like clients/test. */
    private static DatagramSocket reservePort() throws IOException {
        InetAddress loopback = InetAddress.getByName("127.0.0.1");
        for (int port = 10_000 + (int) (ProcessHandle.current().pid() * 31 % 18_000); ; port++) {
            DatagramSocket reservation = null;
            try {
                reservation = new DatagramSocket(port, loopback);
                new ServerSocket(port, 1, loopback).close();
                return reservation;
            } catch (IOException taken) {
                if (reservation != null) reservation.close();
            }
        }
    }

    private static boolean isReady(Client client) throws InterruptedException {
        try {
            client.waitReady(Duration.ofSeconds(5));
            return true;
        } catch (TicketingException notYet) {
            return false;
        }
    }

    private static ReleaseOutcome forceRelease(Client client, String key) throws InterruptedException {
        return client.release(key, client.holders(key).get(0).token());
    }

    public void testAHeldLockIsNoErrorForATry() throws Exception {
        onBoth(client -> {
            Check.equal(client.tryAcquire("k", LONG).map(Ticket::key), Optional.of("k"));
            Check.equal(client.tryAcquire("k", LONG), Optional.empty());
        });
    }

    public void testALockThatNothingRenewsSaysHowLongItIsNeeded() throws Exception {
        interface Bare {
            Object call(Client client, AcquireOptions options) throws Exception;
        }
        AcquireOptions unsaid = AcquireOptions.DEFAULT.withRetry();
        for (Bare bare : List.<Bare>of(
                (client, options) -> client.acquire("k", options),
                (client, options) -> client.acquireAsync("k", options).get(),
                (client, options) -> client.tryAcquire("k", options).orElseThrow(),
                (client, options) -> client.lockAll(List.of("k", "m"), options),
                (client, options) -> client.lockAllAsync(List.of("k", "m"), options).get())) {
            try (Client client = new MemoryClient()) {
                long before = client.withLock("k", unsaid, Ticket::token);
                String message = Check.thrown(IllegalArgumentException.class, () -> bare.call(client, unsaid)).getMessage();
                Check.that(message.matches(".*withWorkBudget.*withLease.*withRenew.*"), message);
                Check.equal(client.withLock("k", unsaid, Ticket::token), before + 1, "nothing was locked");
                for (AcquireOptions said : List.of(unsaid.withWorkBudget(Duration.ofSeconds(1)), LONG, unsaid.withRenew())) {
                    ((AutoCloseable) bare.call(client, said)).close();
                }
            }
        }
    }

    public void testWaitersAreServedInOrderAndACancelledOneIsSkipped() throws Exception {
        onBoth(client -> {
            Ticket holder = client.acquire("k", LONG);
            CompletableFuture<Ticket> first = client.acquireAsync("k", LONG);
            CompletableFuture<Ticket> second = client.acquireAsync("k", LONG);
            CompletableFuture<Ticket> third = client.acquireAsync("k", LONG);
            first.cancel(true);
            holder.close();
            second.get().close();
            Check.equal(List.of(second.get().token(), third.get().token()), List.of(holder.token() + 1, holder.token() + 2));
        });
    }

    public void testReadersShareAKeyAndDoNotOvertakeAWriter() throws Exception {
        onBoth(client -> {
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
        });
    }

    public void testAnElectionIsObservedAndHandedOver() throws Exception {
        onBoth(client -> {
            Watch<Optional<Holder>> leaders = client.watchLeader("k");
            Check.equal(leaders.next(), Optional.empty());
            Leadership first = client.elect("k", "first");
            CompletableFuture<Leadership> second = client.electAsync("k", "second", Duration.ofMinutes(1));
            Check.equal(leaders.next(), Optional.of(new Holder(first.token(), "first")));
            first.resign();
            // A watch may see the moment between two leaders.
            Optional<Holder> next = leaders.next();
            if (next.isEmpty()) next = leaders.next();
            Check.equal(next, Optional.of(new Holder(second.get().token(), "second")));
            client.release("k", second.get().token());
            Check.equal(second.get().lost().get(), Loss.REFUSED);
            Check.equal(client.leader("k"), Optional.empty());
        });
    }

    public void testSeveralKeysAreLostAndReleasedTogether() throws Exception {
        onBoth(client -> {
            long before = client.withLock("x", LONG, Ticket::token);
            TicketSet set = client.lockAll(List.of("y", "x", "y"), LONG.withRenew());
            Check.equal(set.tokens(), Map.of("x", before + 1, "y", before + 2));
            AcquireOptions once = LONG.withMaxWait(Duration.ZERO);
            Check.fails(TicketingException.Reason.TIMEOUT, () -> client.lockAll(List.of("x", "a"), once));
            Check.eventually("the earlier key is released", () -> client.holders("a").isEmpty());
            CompletableFuture<TicketSet> waiting = client.lockAllAsync(List.of("x", "a"), LONG);
            Check.eventually("it holds the first key", () -> !client.holders("a").isEmpty());
            forceRelease(client, "a");
            Check.fails(TicketingException.Reason.LEASE_OVER, () -> Answers.await(waiting));
            forceRelease(client, "y");
            Check.equal(List.of(set.lost().get(), set.release()), List.of(Loss.REFUSED, ReleaseOutcome.NOT_CURRENT));
            Check.equal(client.holders("x"), List.of());
        });
    }

    public void testTheWaitForALaterKeyCountsAsHeld() throws Exception {
        onBoth(client -> {
            try (Ticket blocker = client.acquire("y", LONG)) {
                AcquireOptions limited =
                        LONG.withMaxWait(Duration.ofSeconds(20)).withRenew().withMaxHold(Duration.ofSeconds(2));
                Check.thrown(LockLostException.class, () -> client.lockAll(List.of("x", blocker.key()), limited));
            }
        });
    }

    public void testAWaitThatTheClientsEndCutsShortHasAnUnknownOutcome() throws Exception {
        onBoth(client -> {
            client.acquire("k", LONG);
            CompletableFuture<Ticket> waiting = client.acquireAsync("k", LONG);
            client.holders("k");
            client.close();
            Check.fails(TicketingException.Reason.INDETERMINATE, () -> Answers.await(waiting));
        });
    }

    public void testTryWithResourcesReportsALossWhichIsLoggedOnce() throws Exception {
        onBoth(client -> {
            try (Log log = new Log()) {
                Check.thrown(LockLostException.class, () -> {
                    try (Ticket ticket = client.acquire("scoped", LONG.withRenew())) {
                        forceRelease(client, "scoped");
                        // The program does not see this future.
                        ticket.lease.loss.get();
                    }
                });
                client.holders("scoped");
                Threads.warn("the end");
                log.await("the end");
                Check.equal(log.count("the lock scoped was lost"), 1L);
            }
        });
    }

    public void testTokensInMemoryStartAtTheClock() throws Exception {
        long newest = System.currentTimeMillis() * 1000 - 1;
        for (int round = 0; round < 100; round++) {
            try (Client client = new MemoryClient()) {
                for (int grant = 0; grant < 5; grant++) {
                    long token = client.withLock("k", LONG, Ticket::token);
                    Check.that(token > newest, token + " follows " + newest);
                    newest = token;
                }
            }
        }
    }

    public void testAForgottenTicketIsLogged() throws Exception {
        onBoth(client -> {
            try (Log log = new Log()) {
                client.acquire("closed", LONG).close();
                client.acquire("forgotten", LONG.withRenew());
                client.lockAll(List.of("forgotten-a", "forgotten-b"), LONG.withRenew());
                Check.eventually("three are logged", () -> {
                    System.gc();
                    return log.count("the ticket of forgotten") == 3;
                });
                Check.equal(log.count("the ticket of closed"), 0L);
                Check.equal(client.holders("forgotten").size(), 1, "it is not released");
            }
        });
    }

    public void testAskingForALossAllocatesNothing() throws Exception {
        var threads = (com.sun.management.ThreadMXBean) ManagementFactory.getThreadMXBean();
        try (MemoryClient client = new MemoryClient()) {
            Ticket ticket = client.acquire("k", LONG);
            TicketSet set = client.lockAll(List.of("x", "y"), LONG);
            long before = threads.getCurrentThreadAllocatedBytes();
            for (int poll = 0; poll < 100_000; poll++) {
                boolean isLost = ticket.isLost() || ticket.lost().isDone();
                Check.that(!isLost && !set.isLost() && !set.lost().isDone(), "it is held");
            }
            long bytes = threads.getCurrentThreadAllocatedBytes() - before;
            Check.that(bytes < 100_000, bytes + " bytes");
            CompletableFuture<Loss> mine = ticket.lost().thenApply(reason -> reason);
            ticket.lost().cancel(true);
            client.expire("k");
            Check.equal(mine.get(), Loss.EXPIRED, "another caller's cancellation changes nothing");
        }
    }

    public void testATestCanInjectFailures() throws Exception {
        try (MemoryClient client = new MemoryClient()) {
            var reasons = List.of(TicketingException.Reason.BUSY, TicketingException.Reason.INDETERMINATE);
            reasons.forEach(client::failNext);
            reasons.forEach(reason -> Check.fails(reason, () -> client.acquire("k", LONG)));
            reasons.forEach(client::failNext);
            client.acquire("k", LONG.withRetry()).close();
        }
    }

    public void testATestCanEndALease() {
        try (MemoryClient client = new MemoryClient()) {
            Locker.Work<Void, Exception> work =
                    ticket -> {
                        Check.that(client.expire("k") && !client.expire("k"), "the lease ends once");
                        Check.that(ticket.remaining().isZero() && ticket.lost().isDone(), "the ticket knows");
                        new CountDownLatch(1).await();
                        return null;
                    };
            Check.fails(TicketingException.Reason.LEASE_OVER, () -> client.withLock("k", LONG, work));
        }
    }
}
