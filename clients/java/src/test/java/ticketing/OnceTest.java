package ticketing;

import static ticketing.MemoryTest.onBoth;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.stream.LongStream;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** How a run is named, when it is not recorded, and what it logs. */
public class OnceTest {
    private static final OnceOptions RUN = OnceOptions.id("v1").withRemember(Duration.ofDays(1)).withLabel("me");
    private static final OnceOptions HOURLY = OnceOptions.per(Duration.ofHours(1)).withLabel("me");

    public void testAnEarlyCallBelongsToTheNextPeriodButAtIsExact() {
        OnceOptions everySecond = OnceOptions.per(Duration.ofSeconds(1));
        for (int id : List.of(0, 1)) {
            Check.equal(HOURLY.naming.nameLocally(Instant.ofEpochMilli(3_594_999 + id)).id(), "" + id);
            Check.equal(everySecond.naming.nameLocally(Instant.ofEpochMilli(899 + id)).id(), "" + id);
            Check.equal(HOURLY.withAt(Instant.ofEpochMilli(3_599_999 + id)).naming.nameLocally(Instant.now()).id(), "" + id);
        }
        Check.equal(RUN.withAt(Instant.EPOCH).naming.nameLocally(Instant.now()).id(), "v1");
    }

    public void testAnEarlyCallSleepsUntilItsPeriod() throws Exception {
        try (Client client = new MemoryClient()) {
            // Loading the classes could take as long as the sleep.
            client.once("warm-up", RUN, Ticket::key);
            // A period must begin in one to two seconds.
            long[] found = new long[2];
            Check.eventually("that time is a multiple of a period", () -> {
                found[0] = Instant.now().getEpochSecond() + 2;
                found[1] = LongStream.range(100, 100_000).filter(period -> found[0] % period == 0).findAny().orElse(0);
                return found[1] != 0;
            });
            long start = found[0];
            OnceOptions options = OnceOptions.per(Duration.ofSeconds(found[1])).withMaxWait(Duration.ZERO);
            Check.that(client.once("k", options, ticket -> Instant.now().getEpochSecond()).value() >= start, "it has begun");
        }
        Check.equal(HOURLY.withAt(Instant.ofEpochSecond(3600)).naming.nameLocally(Instant.ofEpochSecond(3599)).early(), Duration.ZERO);
    }

    /** Starts a run whose work catches an interrupt, runs {@code handler} and returns. Returns once it is working. */
    private static Started<OnceResult<Object>> working(Client client, String key, OnceOptions options, Runnable handler)
            throws InterruptedException {
        CountDownLatch started = new CountDownLatch(1);
        Started<OnceResult<Object>> call = Started.of(() -> client.once(key, options, ticket -> {
            try {
                started.countDown();
                new CountDownLatch(1).await();
            } catch (InterruptedException interrupted) {
                handler.run();
            }
            return null;
        }));
        started.await();
        return call;
    }

    public void testWorkThatReturnsWithTheInterruptFlagIsNotRecorded() throws Exception {
        onBoth(client -> {
            try (Log log = new Log()) {
                for (OnceOptions options : List.of(RUN, RUN.withAtMostOnce())) {
                    var call = working(client, "k", options, () -> Thread.currentThread().interrupt());
                    call.thread().interrupt();
                    Check.thrown(InterruptedException.class, call::get);
                }
                Check.equal(client.once("k", RUN, Ticket::key).label(), "me started");
                Check.equal(List.of(log.count("may be repeated"), log.count("stays recorded as started")), List.of(1L, 1L));
            }
        });
    }

    /** A run whose work swallows an interrupt. After Java 17, that is surely seen only if the work outlasts {@code interrupt()}. */
    private static final class Swallowing {
        private final Semaphore mayReturn = new Semaphore(Runtime.version().feature() == 17 ? 1 : 0);
        private final Started<OnceResult<Object>> call;

        Swallowing(Client client) throws InterruptedException {
            call = working(client, "k", RUN, mayReturn::acquireUninterruptibly);
        }

        Started<OnceResult<Object>> interrupt() {
            call.thread().interrupt();
            mayReturn.release();
            return call;
        }
    }

    public void testWorkThatClearsAnInterruptIsNotRecorded() throws Exception {
        try (Client client = new MemoryClient()) {
            Check.thrown(InterruptedException.class, new Swallowing(client).interrupt()::get);
            Check.equal(client.once("k", RUN.withLabel("next"), Ticket::key).label(), "next ok");
        }
    }

    /** No test can hold up the interrupting thread inside the JDK, so this checks that it is given time. */
    public void testInterruptsAreWatchedForAMomentAfterTheWork() throws Exception {
        Locker.Work<Long, InterruptedException> work = ticket -> {
            Thread.sleep(1000);
            return System.nanoTime();
        };
        long ended = new InterruptWatch().around(work).run(null);
        Check.that(System.nanoTime() - ended >= 9_000_000, "it listens for a hundredth of the work's time");
    }

    public void testAnInterruptIsSeenAfterANestedRun() throws Exception {
        Thread caller = Thread.currentThread();
        try (Client client = new MemoryClient()) {
            Check.thrown(InterruptedException.class, () -> client.once("k", RUN, ticket -> {
                client.once("step", RUN, Ticket::key);
                CompletableFuture.runAsync(caller::interrupt).join();
                return Thread.interrupted();
            }));
        }
    }

    public void testAJobMayHandleTheLossOfANestedLock() throws Exception {
        try (MemoryClient client = new MemoryClient()) {
            Check.Step nested = () -> client.withLock("step", AcquireOptions.DEFAULT, step -> client.expire("step"));
            Check.equal(client.once("k", RUN, ticket -> Check.thrown(LockLostException.class, nested)).label(), "me ok");
        }
    }

    public void testAnIdNeedsRemember() throws Exception {
        try (Client client = new MemoryClient()) {
            var refused = Check.thrown(IllegalArgumentException.class, () -> client.once("k", OnceOptions.id("v1"), Ticket::key));
            Check.that(refused.getMessage().contains("OnceOptions.id(\"v1\").withRemember("), refused.getMessage());
            Check.that(client.once("k", RUN, Ticket::key).ran(), "it runs with remember");
        }
    }

    public void testAtNeedsRemember() throws Exception {
        onBoth(client -> {
            for (OnceOptions timed : List.of(HOURLY, OnceOptions.schedule("@daily", "UTC"))) {
                OnceOptions queued = timed.withAt(Instant.ofEpochSecond(7200));
                try (Ticket runner = client.acquire("k", AcquireOptions.DEFAULT.withRenew())) {
                    // A call that asked for the key would time out.
                    Check.Step call = () -> client.once(runner.key(), queued.withMaxWait(Duration.ZERO), Ticket::key);
                    String message = Check.thrown(IllegalArgumentException.class, call).getMessage();
                    Check.that(message.matches("withAt needs withRemember\\D*two intervals\\D*needs no withAt"), message);
                }
                Check.that(client.once("k", queued.withRemember(Duration.ofDays(1)), Ticket::key).ran(), "it runs with remember");
                Check.that(client.once("now", timed, Ticket::key).ran(), "and without at");
            }
        });
    }

    static void pass(Node node, long ms) {
        synchronized (node.cluster.dispatcher) {
            node.cluster.time.passMs(ms);
        }
    }

    static byte[] noRecord(Request begin) {
        return Request.reply2('U', "k", 2, 0x0001, begin.owner());
    }

    public void testACallThatOutwaitsTheRecordDoesNotWork() throws Exception {
        for (boolean isRecorded : List.of(false, true)) {
            Node node = new Node(4);
            OnceOptions brief = RUN.withAtMostOnce().withRemember(Duration.ofSeconds(1));
            var call = Started.of(() -> node.client.once("k", brief, StickyTest::fail));
            node.answer('a', request -> {
                pass(node, 1000);
                node.peer.grant(7, request);
            });
            Request begin = node.answer('u', request -> node.peer.send(
                    isRecorded ? Request.reply2('U', "k other ok", 2, 0x0101, request.owner()) : noRecord(request)));
            Check.equal(begin.label(), "v1", "it records no start");
            node.answer('w', node.peer::released);
            if (isRecorded) Check.equal(call.get().label(), "other ok");
            else Check.fails(TicketingException.Reason.TIMEOUT, call::get);
        }
    }

    public void testTheWorkIsInterruptedBeforeItsLeaseOrMaximumHoldEnds() throws Exception {
        checkLostAfter(20_000, RUN);
        checkLostAfter(30_000, RUN.withWorkBudget(Duration.ZERO));
        checkLostAfter(60_000, RUN.withWorkBudget(Duration.ofSeconds(40)).withLease(Duration.ofSeconds(100)));
        checkLostAfter(2_000, RUN.withMaxHold(Duration.ofSeconds(4)));
    }

    private static void checkLostAfter(long ms, OnceOptions options) throws Exception {
        Node node = new Node(4);
        boolean[] isInterrupted = new boolean[2];
        var call = Started.of(() -> node.client.once("k", options, ticket -> {
            pass(node, ms - 1);
            isInterrupted[0] = Thread.interrupted();
            pass(node, 1);
            isInterrupted[1] = Thread.interrupted();
            return null;
        }));
        node.answer('a', request -> node.peer.grant(7, request));
        node.answer('u', request -> node.peer.send(noRecord(request)));
        Check.eventually("the call ends without a finish", call.task()::isDone);
        Check.thrown(LockLostException.class, call::get);
        Check.that(!isInterrupted[0] && isInterrupted[1], "it is interrupted after " + ms + " ms");
    }

    public void testAHungRunLosesItsKeyAtTheMaximumHold() throws Exception {
        OnceOptions bounded = RUN.withLease(Duration.ofSeconds(2)).withMaxHold(Duration.ofSeconds(2));
        // On a busy machine so short a lease can end before the work starts.
        onBoth(client -> Check.eventually("the next caller runs while the work hangs", () -> {
            Check.thrown(TicketingException.class, () -> client.once("k", bounded, ticket -> {
                var next = Started.of(() -> client.once("k", RUN.withLabel("next"), Ticket::key));
                try {
                    return next.get();
                } catch (InterruptedException ignored) {
                    return next.get();
                }
            }));
            return client.holders("k@v1").stream().anyMatch(record -> record.label().equals("next ok"));
        }));
    }

    public void testASkipIsLogged() throws Exception {
        onBoth(client -> {
            try (Log log = new Log()) {
                OnceOptions backfill = HOURLY.withAt(Instant.ofEpochSecond(7200)).withRemember(Duration.ofDays(1));
                client.once("k", backfill, Ticket::key);
                client.once("k", backfill, Ticket::key);
                Check.thrown(IOException.class, () -> client.once("it's", RUN, StickyTest::fail));
                client.once("it's", RUN, Ticket::key);
                for (String words : List.of(
                        "FINE skipped the run k@2, which is recorded as \"me ok\"",
                        "WARNING skipped the run it's@v1, which is recorded as \"me failed\"",
                        "ticketing once --forget --id v1 'it'\\''s'")) {
                    Check.equal(log.count(words), 1L, words);
                }
                Check.equal(log.count("may be repeated"), 0L);
            }
        });
    }

    public void testAWaitForALeaderIsLoggedButAWaitForAHolderIsNot() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.once("k", RUN, Ticket::key));
        node.next('a');
        Check.equal(leaderWarningsIn(node, 60_000), 0L);
        synchronized (node.cluster.dispatcher) {
            node.peer.lose();
        }
        Check.equal(leaderWarningsIn(node, 29_000), 0L);
        Check.equal(leaderWarningsIn(node, 1000), 1L);
        Check.equal(leaderWarningsIn(node, 60_000), 0L);
        call.thread().interrupt();
        Check.thrown(InterruptedException.class, call::get);
    }

    private static long leaderWarningsIn(Node node, long ms) throws Exception {
        try (Log log = new Log()) {
            pass(node, ms);
            NameReleaseTest.awaitAll(log);
            return log.count("still waiting for a leader");
        }
    }
}
