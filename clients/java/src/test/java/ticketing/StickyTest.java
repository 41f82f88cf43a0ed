package ticketing;

import static ticketing.MemoryTest.onBoth;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.function.Consumer;

/** Sticky locks and runs: in memory and against {@code SERVER_BINARY}, and then against scripted servers. */
public class StickyTest {
    private static final Duration HOURS = Duration.ofHours(2);
    private static final AcquireOptions LONG =
            AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(60)).withLease(Duration.ofSeconds(240));
    private static final AcquireOptions TRY = LONG.withMaxWait(Duration.ZERO);
    private static final OnceOptions RUN = OnceOptions.id("v1").withRemember(Duration.ofDays(1)).withLabel("me");

    /** A blocking call in a thread of its own. */
    record Started<T>(Thread thread, FutureTask<T> task) {
        static <T> Started<T> of(Callable<T> call) {
            FutureTask<T> task = new FutureTask<>(call);
            Thread thread = Threads.background("test-call", task);
            thread.start();
            return new Started<>(thread, task);
        }

        /** Returns once it waits in this method. */
        Started<T> waitingIn(String method) throws Exception {
            Check.eventually("it waits", () -> {
                List<String> stack = List.of(thread.getStackTrace()).stream().map(StackTraceElement::getMethodName).toList();
                return stack.contains(method) && stack.contains("waitingGet");
            });
            return this;
        }

        T get() throws Exception {
            try {
                return task.get();
            } catch (ExecutionException failure) {
                throw (Exception) failure.getCause();
            }
        }
    }

    private static Started<StickyGrant> sticky(Client client, AcquireOptions options) {
        return Started.of(() -> client.acquireSticky("k", "h", HOURS, options));
    }

    static <T> T fail(Ticket ticket) throws IOException {
        throw new IOException("the work failed");
    }

    public void testANameKeepsItsToken() throws Exception {
        onBoth(client -> {
            try (Log log = new Log()) {
                StickyGrant first = client.acquireSticky("k", "h", HOURS, TRY.withLabel("a b"));
                long token = first.token();
                for (StickyGrant held : List.of(
                        first,
                        client.acquireSticky("k", "h", Duration.ofMinutes(1), TRY),
                        client.renewSticky("k", "h"))) {
                    long minutes = held.remaining().orElseThrow().toMinutes();
                    Check.that(held.token() == token && minutes > 60 && minutes <= 120, held.toString());
                }
                Check.equal(client.holders("k"), List.of(new Holder(token, "a b")));
                StickyGrant endless = new StickyGrant(token, Optional.empty(), OptionalInt.of(0));
                Check.equal(client.acquireSticky("k", "h", AcquireOptions.FOREVER, TRY.withLabel("new")), endless);
                Check.equal(client.renewSticky("k", "h", HOURS), endless);
                Check.equal(client.holders("k"), List.of(new Holder(token, "new")));
                Check.fails(TicketingException.Reason.TIMEOUT, () -> client.acquireSticky("k", "other", HOURS, TRY));
                Check.thrown(LockLostException.class, () -> client.renewSticky("k", "other"));
                Check.equal(client.releaseSticky("k", "other"), ReleaseOutcome.NOT_CURRENT);
                Check.equal(client.releaseSticky("k", "h", token + 1), ReleaseOutcome.NOT_CURRENT);
                Check.equal(client.releaseSticky("k", "h", token), ReleaseOutcome.RELEASED);
                Threads.warn("the end");
                log.await("the end");
                if (!(client instanceof MemoryClient)) Check.equal(log.count("one-node cluster"), 1L);
            }
        });
    }

    public void testOneNameGetsOnePermit() throws Exception {
        onBoth(client -> {
            // With one permit the second call is still queued when the name gets the key. With two, both are granted.
            for (int permits : List.of(1, 2)) {
                Ticket blocker = client.acquire("k", LONG);
                Started<StickyGrant> one = sticky(client, LONG.withPermits(permits)).waitingIn("acquireAndConvert");
                Started<StickyGrant> other = sticky(client, LONG.withPermits(permits)).waitingIn("acquireAndConvert");
                blocker.release();
                Check.equal(other.get().token(), one.get().token());
                Check.equal(client.holders("k"), List.of(new Holder(one.get().token(), "")));
                client.releaseSticky("k", "h");
            }
        });
    }

    public void testAnAcquireThatIsStricterThanTheNamesGrantIsRefused() throws Exception {
        onBoth(client -> {
            long token = client.acquireSticky("k", "h", HOURS, LONG.withPermits(3).withLabel("old")).token();
            for (AcquireOptions stricter : List.of(LONG, LONG.withPermits(2))) {
                checkRefused(() -> client.acquireSticky("k", "h", AcquireOptions.FOREVER, stricter.withLabel("new")));
            }
            for (AcquireOptions satisfied : List.of(LONG.withPermits(3), LONG.withShared())) {
                StickyGrant held = client.acquireSticky("k", "h", HOURS, satisfied);
                Check.that(held.token() == token && held.remaining().isPresent(), held.toString());
            }
            Check.equal(client.holders("k"), List.of(new Holder(token, "old")));
        });
    }

    public void testAQueuedAcquireIsRefusedIfItsNameGetsALessStrictGrant() throws Exception {
        onBoth(client -> {
            Ticket blocker = client.acquire("k", LONG);
            Started<StickyGrant> shared = sticky(client, LONG.withShared()).waitingIn("acquireAndConvert");
            Started<StickyGrant> exclusive = sticky(client, LONG).waitingIn("acquireAndConvert");
            blocker.release();
            checkRefused(exclusive::get);
            Check.equal(client.holders("k"), List.of(new Holder(shared.get().token(), "")));
        });
    }

    public void testInMemoryAConversionDoesNotReturnALessStrictGrant() throws Exception {
        MemoryTable table = new MemoryTable();
        try (Client client = new Client(table)) {
            Ticket strict = client.acquire("k", LONG.withPermits(2));
            long token = client.acquireSticky("k", "h", HOURS, LONG.withShared()).token();
            Step convert = new Step(Step.Kind.STICK, "k", "h", "new", 60, strict.lease.grant, 0, Attributes.NONE);
            Check.equal(Sticky.runStep(table, convert, 0), null);
            Check.equal(client.holders("k"), List.of(new Holder(token, "")));
        }
    }

    private static void checkRefused(Check.Step acquire) {
        ForbiddenException refusal = Check.thrown(ForbiddenException.class, acquire);
        String message = refusal.getMessage();
        Check.that(refusal.isDefinitive() && message.contains("\"h\" already holds \"k\" in a less strict mode"), message);
    }

    public void testAnInterruptedWaitLeavesNothingHeld() throws Exception {
        onBoth(client -> {
            Ticket blocker = client.acquire("k", LONG);
            Started<StickyGrant> waiting = sticky(client, LONG).waitingIn("acquireAndConvert");
            waiting.thread().interrupt();
            Check.thrown(InterruptedException.class, waiting::get);
            blocker.release();
            Check.equal(client.holders("k"), List.of());
        });
    }

    public void testARunIsRecordedWhateverItsOutcome() throws Exception {
        onBoth(client -> {
            // The label is cut inside a character.
            OnceOptions good = RUN.withLabel("\u00e9".repeat(64));
            String label = "\u00e9".repeat(62) + " ok";
            Check.equal(client.once("k", good, Ticket::key), new OnceResult<>(true, "k", label, RunOutcome.OK));
            Check.equal(client.once("k", good, StickyTest::fail), new OnceResult<>(false, null, label, RunOutcome.OK));
            Check.thrown(IOException.class, () -> client.once("bad", RUN, StickyTest::fail));
            Check.equal(client.once("bad", RUN, Ticket::key), new OnceResult<>(false, null, "me failed", RunOutcome.FAILED));
            Check.equal(List.of(client.holders("k"), client.holders("bad")), List.of(List.of(), List.of()));
        });
    }

    public void testAWaiterTakesOverFromALostRunnerUnlessAtMostOnce() throws Exception {
        onBoth(client -> {
            Check.equal(afterALostRunner(client, "k", RUN), new OnceResult<>(true, "k", "next ok", RunOutcome.OK));
            var skipped = new OnceResult<>(false, null, "me started", RunOutcome.STARTED);
            Check.equal(afterALostRunner(client, "m", RUN.withAtMostOnce()), skipped);
        });
    }

    private static OnceResult<String> afterALostRunner(Client client, String key, OnceOptions options) throws Exception {
        CompletableFuture<Long> token = new CompletableFuture<>();
        Started<?> runner = Started.of(() -> client.once(key, options, ticket -> {
            token.complete(ticket.token());
            new CountDownLatch(1).await();
            return null;
        }));
        token.get();
        var next = Started.of(() -> client.once(key, options.withLabel("next"), Ticket::key)).waitingIn("awaitUsable");
        client.release(key, token.get());
        Check.thrown(LockLostException.class, runner::get);
        return next.get();
    }

    public void testSomeRunsAreLeftToTheNextCaller() throws Exception {
        onBoth(client -> {
            Check.thrown(IOException.class, () -> client.once("k", RUN.withRetryFailed(), StickyTest::fail));
            Check.thrown(InterruptedException.class, () -> client.once("k", RUN, ticket -> {
                throw new InterruptedException();
            }));
            Check.thrown(IllegalArgumentException.class, () -> client.once("k", RUN.withRetryFailed(), Ticket::release));
            Check.equal(client.once("k", RUN, Ticket::key).ran(), true);
        });
    }

    public void testAPeriodNamesItsRun() throws Exception {
        onBoth(client -> {
            OnceOptions yearly = OnceOptions.per(Step.LEASE_MAX).withRemember(HOURS);
            client.once("k", yearly.withAt(Instant.EPOCH.plus(Step.LEASE_MAX)), Ticket::key);
            Check.that(client.holders("k@1").get(0).label().endsWith(ProcessHandle.current().pid() + " ok"), "it has a record");
        });
        Check.equal(OnceOptions.per(Duration.ofSeconds(1)).naming.nameLocally(Instant.EPOCH).rememberSeconds(), 300L);
        Check.equal(OnceOptions.per(HOURS).naming.nameLocally(Instant.EPOCH).rememberSeconds(), 2 * HOURS.toSeconds());
    }

    public void testBadInputRunsNothing() throws Exception {
        onBoth(client -> {
            for (Check.Step bad : List.<Check.Step>of(
                    () -> client.once("k", OnceOptions.id("x".repeat(127)).withRemember(HOURS), StickyTest::fail),
                    () -> client.once("k", OnceOptions.id("a b").withRemember(HOURS), StickyTest::fail),
                    () -> OnceOptions.id("a@b"),
                    () -> OnceOptions.per(Duration.ofMillis(1500)),
                    () -> OnceOptions.per(Step.LEASE_MAX.plusSeconds(1)),
                    () -> OnceOptions.per(HOURS).withAt(Instant.ofEpochSecond(-1)),
                    () -> RUN.withMaxHold(Duration.ZERO),
                    () -> client.once("k", RUN.withWorkBudget(HOURS), StickyTest::fail),
                    () -> RUN.withAtMostOnce().withRetryFailed(),
                    () -> RUN.withRemember(AcquireOptions.FOREVER),
                    () -> client.acquireSticky("k", "x".repeat(65), HOURS, TRY),
                    () -> client.acquireSticky("k", "h", Duration.ofDays(367), TRY),
                    () -> client.acquireSticky("k", "h", HOURS, TRY.withRenew()),
                    () -> client.releaseSticky("k", ""))) {
                Check.thrown(IllegalArgumentException.class, bad);
            }
            OnceOptions longest = OnceOptions.id("x".repeat(126)).withRemember(HOURS);
            Check.that(client.once("k", longest, Ticket::key).ran(), "the longest id fits");
        });
    }

    /** A node in memory, for calls that block in other threads. */
    static final class Node {
        final Cluster cluster;
        final Client client;
        Peer peer;

        Node(int level) {
            cluster = new Cluster(1, level);
            client = new Client(cluster.dispatcher);
            peer = cluster.connect(0);
        }

        List<Request> take() {
            synchronized (cluster.dispatcher) {
                return peer.take();
            }
        }

        Request next(char op) throws Exception {
            List<Request> taken = new ArrayList<>();
            Check.eventually("a request comes", () -> taken.addAll(take()));
            Check.equal(taken.stream().map(Request::op).toList(), List.of(op));
            return taken.get(0);
        }

        /** Takes the next request, and answers it under the lock. */
        Request answer(char op, Consumer<Request> answer) throws Exception {
            Request request = next(op);
            synchronized (cluster.dispatcher) {
                answer.accept(request);
            }
            return request;
        }

        void reconnect(Request lost) {
            peer.lose();
            peer = cluster.connect(0);
        }

        void grantShort() throws Exception {
            answer('s', request -> peer.deny(request, Cause.ENDED));
            answer('n', request -> peer.grant(7, request));
        }
    }

    public void testAnOldServerGetsNoStickyCall() throws Exception {
        Node node = new Node(3);
        var ready = node.cluster.dispatcher.release(Session.READY_KEY, 0);
        while (!ready.isDone()) node.answer('R', probe -> node.peer.answer('N', probe));
        for (Callable<?> call : List.<Callable<?>>of(
                () -> node.client.acquireSticky("k", "h", HOURS, LONG),
                () -> node.client.renewSticky("k", "h"),
                () -> node.client.releaseSticky("k", "h"),
                () -> node.client.once("k", RUN, Ticket::key))) {
            Started<?> started = Started.of(call);
            Check.eventually("it fails", () -> {
                Check.equal(node.take(), List.of());
                return started.task().isDone();
            });
            Check.thrown(UnsupportedException.class, started::get);
        }
    }

    public void testAnAcquireByNameSendsItsLimitAndIsNotRetriedAfterARefusal() throws Exception {
        Node node = new Node(4);
        Started<StickyGrant> call = sticky(node.client, LONG.withPermits(258));
        node.answer('s', node::reconnect);
        Request acquire = node.answer('s', request -> node.peer.deny(request, Cause.HELD_BY_NAME));
        Check.equal(List.of(acquire.token(), acquire.claim(), acquire.lease()), List.of(-1L, "0/258", 7200));
        checkRefused(call::get);

        call = sticky(node.client, LONG);
        node.answer('s', request -> node.peer.deny(request, Cause.FORBIDDEN));
        String message = Check.thrown(ForbiddenException.class, call::get).getMessage();
        Check.that(message.contains("counts from the name's grant"), message);

        Started.of(() -> node.client.renewSticky("k", "h"));
        Request renewal = node.answer('s', request -> node.peer.stuck(7, request));
        Check.equal(List.of(renewal.token(), renewal.claim()), List.of(0L, "0/0"));
    }

    public void testAConversionIsRepeatedAndWithdrawnIfItFails() throws Exception {
        Node node = new Node(4);
        Started<StickyGrant> call = sticky(node.client, LONG);
        node.grantShort();
        node.answer('s', request -> node.peer.deny(request, Cause.ENDED));
        node.grantShort();
        Request refused = node.answer('s', request -> node.peer.deny(request, Cause.STICKY_LIMIT));
        Check.equal(Check.thrown(TicketingException.class, call::get).busyCause(), Optional.of(BusyCause.STICKY_LIMIT));
        Check.equal(node.answer('w', node.peer::released).claim(), refused.claim());

        call = sticky(node.client, LONG);
        node.grantShort();
        node.answer('s', node::reconnect);
        node.answer('s', request -> node.peer.deny(request, Cause.LIMIT));
        Check.fails(TicketingException.Reason.INDETERMINATE, call::get);
        node.answer('w', node.peer::withdrawn);

        call = sticky(node.client, LONG);
        node.grantShort();
        node.answer('s', node::reconnect);
        node.answer('s', request -> node.peer.send(Request.reply2('S', "k", 1, 1, request.owner(), 7, -1)));
        Check.equal(call.get(), new StickyGrant(7, Optional.empty(), OptionalInt.empty()));
    }

    public void testAFinishIsRepeatedAndReleasesTheLock() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.once("k", RUN, Ticket::token));
        node.answer('a', request -> node.peer.grant(7, request));
        node.answer('u', request -> node.peer.send(Request.reply2('U', "k", 2, 0x0001, request.owner())));
        node.answer('u', node::reconnect);
        node.answer('u', request -> node.peer.send(Request.reply2('U', "k me ok", 2, 0x0101, request.owner())));
        Check.equal(call.get(), new OnceResult<>(true, 7L, "me ok", RunOutcome.OK));
        Check.equal(node.take(), List.of());
    }
}
