package ticketing;

import static ticketing.MemoryTest.onBoth;
import static ticketing.OnceTest.noRecord;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.function.Consumer;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** Level 4: slots, schedules and the state of a job. */
public class AttributesTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final AcquireOptions POOL = AcquireOptions.DEFAULT.withLease(Duration.ofSeconds(240)).withPermits(3);
    private static final OnceOptions MINUTELY = OnceOptions.schedule("* * * * *", "Europe/Berlin");

    public void testAPermitHasTheLowestFreeSlot() throws Exception {
        onBoth(client -> {
            Ticket first = client.acquire("k", POOL);
            Check.equal(client.acquireSticky("k", "h", HOUR, POOL).slot(), OptionalInt.of(1));
            Check.equal(client.lockAll(List.of("k", "m"), POOL).slots(), Map.of("k", 2, "m", 0));
            first.release();
            Check.equal(client.acquireSticky("k", "h", HOUR, POOL).slot(), OptionalInt.of(1));
            Check.equal(client.renewSticky("k", "h").slot(), OptionalInt.of(1));
            Check.equal(client.acquire("k", POOL).slot(), OptionalInt.of(0));
            Check.equal(client.acquire("one", POOL.withPermits(1)).slot(), OptionalInt.of(0));
            Check.equal(client.acquireSticky("two", "h", HOUR, AcquireOptions.DEFAULT).slot(), OptionalInt.of(0));
            Check.equal(first.run(), Optional.empty());
        });
    }

    public void testAScheduledRunKnowsItsAttemptAndTheLastSuccess() throws Exception {
        onBoth(client -> {
            Instant before = Instant.now();
            OnceOptions first = MINUTELY.withAt(Instant.parse("2025-03-28T23:30:10Z")).withRemember(HOUR);
            OnceOptions second = MINUTELY.withAt(Instant.parse("2025-03-28T23:31:00Z")).withRemember(HOUR).withRetryFailed();
            Run run = client.once("k", first, Ticket::run).value().orElseThrow();
            Check.equal(facts(run), "2025-03-28T23:30Z 1 -");
            Instant due = run.due().orElseThrow();
            Check.that(due.isAfter(before) && due.isBefore(Instant.now().plusSeconds(76)), "the next tick is due: " + due);
            Check.equal(client.once("k", first, StickyTest::fail).outcome(), RunOutcome.OK);
            Check.thrown(IOException.class, () -> client.once("k", second, StickyTest::fail));
            Check.equal(facts(client.once("k", second, Ticket::run).value().orElseThrow()), "2025-03-28T23:31Z 2 " + run.id());
            for (String schedule : List.of(" @DAILY ", " 0  0\t* *\u00a0* ")) {
                client.once("k", OnceOptions.schedule(schedule, "UTC").withAt(Instant.EPOCH).withRemember(HOUR), Ticket::key);
            }
            for (String schedule : List.of("0 0 0 * * *", "0 0 * *", "@reboot", "@daily @daily")) {
                OnceOptions bad = OnceOptions.schedule(schedule, "UTC");
                Check.thrown(IllegalArgumentException.class, () -> client.once("k", bad, Ticket::key));
            }
            if (client instanceof MemoryClient) return;
            for (OnceOptions bad : List.of(OnceOptions.schedule("61 * * * *", "UTC"), OnceOptions.schedule("@daily", "Mars"))) {
                Check.thrown(IllegalArgumentException.class, () -> client.once("k", bad, StickyTest::fail));
            }
        });
    }

    private static String facts(Run run) {
        return run.id() + " " + run.attempt().orElse(0) + " " + run.lastSuccess().orElse("-");
    }

    public void testBadSchedulesAndGracesAreRefused() {
        for (Check.Step bad : List.<Check.Step>of(
                () -> OnceOptions.schedule("@daily", ""),
                () -> OnceOptions.schedule("@daily\n+retry", "UTC"),
                () -> OnceOptions.schedule("1,".repeat(251), "UTC"),
                () -> OnceOptions.id("v1").withGrace(HOUR),
                () -> MINUTELY.withGrace(Duration.ofDays(367)),
                () -> new MemoryClient().once("k".repeat(111), MINUTELY, StickyTest::fail))) {
            Check.thrown(IllegalArgumentException.class, bad);
        }
    }

    public void testTheOutcomeOfASkipIsTheServers() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.once("k", OnceOptions.id("v1").withRemember(HOUR), Ticket::key));
        node.answer('a', request -> node.peer.grant(7, request));
        node.answer('u', begin -> {
            node.peer.say('+', "outcome failed");
            node.peer.send(Request.reply2('U', "k looks ok", 2, 0x0101, begin.owner()));
        });
        Check.equal(call.get().outcome(), RunOutcome.FAILED);
    }

    public void testASingleServersRefusalOfAStickyLockIsReported() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.acquireSticky("k", "h", HOUR, AcquireOptions.DEFAULT));
        Check.equal(node.answer('s', refuse(node, "volatile")).attributes(), "+details\n");
        Check.that(Check.thrown(UnsupportedException.class, call::get).getMessage().endsWith(": why"), "it has the message");
    }

    /** Answers a step without a record. */
    private static Consumer<Request> proceed(Node node, String... attributes) {
        return request -> {
            for (String attribute : attributes) node.peer.say('+', attribute);
            node.peer.send(noRecord(request));
        };
    }

    private static Consumer<Request> refuse(Node node, String cause) {
        return request -> {
            node.peer.say('+', "cause " + cause);
            node.peer.say('+', "message why");
            node.peer.deny(request, Cause.FORBIDDEN);
        };
    }

    private static String withoutClock(Request begin) {
        return begin.attributes().replaceAll("now \\d{10}\n", "now\n");
    }

    public void testABeginThatIsRefusedWithACauseFailsWithTheServersMessage() throws Exception {
        for (String cause : List.of("unknown_attribute", "new")) {
            Node node = new Node(4);
            var call = Started.of(() -> node.client.once("k", MINUTELY.withMaxWait(HOUR), Ticket::key));
            node.answer('u', proceed(node, "id x", "remember 300", "due 900", "tick 5", "next 8", "late 3"));
            node.answer('a', request -> node.peer.grant(7, request));
            Check.equal(withoutClock(node.answer('u', refuse(node, cause))), "+due 8\n+tick 5\n+next 8\n+now\n");
            node.answer('w', node.peer::released);
            Check.that(Check.thrown(UnsupportedException.class, call::get).getMessage().endsWith(": why"), "it has the message");
        }
    }

    public void testAnOlderRunKeepsTheLastSuccessAndAWarningIsLoggedOnce() throws Exception {
        OnceOptions perMinute = OnceOptions.per(Duration.ofMinutes(1));
        MemoryTest.onAServer(client -> {
            try (Log log = new Log()) {
                runAt(client, perMinute, 120);
                runAt(client, perMinute, 60);
                Check.equal(runAt(client, MINUTELY, 240), "1970-01-01T00:04Z 1 2");
                runAt(client, MINUTELY, 180);
                Check.equal(runAt(client, perMinute, 300), "5 1 1970-01-01T00:04Z");
                Check.equal(log.count("what was meant"), 0L);
                // Milliseconds in place of seconds.
                runAt(client, perMinute, 1_800_000_000_000L);
                runAt(client, perMinute, 1_800_000_000_000L);
                Check.equal(log.count("WARNING the run k@30000000000 is probably not what was meant: this run's tick"), 1L);
            }
        });
    }

    private static String runAt(Client client, OnceOptions options, long at) throws InterruptedException {
        OnceOptions queued = options.withAt(Instant.ofEpochSecond(at)).withRemember(HOUR);
        return client.once("k", queued, ticket -> facts(ticket.run().orElseThrow())).value();
    }

    public void testAWarningIsNotRepeatedForTheLast64Runs() {
        WarnedRuns warned = new WarnedRuns();
        for (int run = 0; run < 64; run++) Check.that(warned.add("" + run), "it is new");
        Check.equal(List.of("0", "64", "1", "0").stream().map(warned::add).toList(), List.of(false, true, false, true));
    }

    public void testAPeekBeginsNoRunInMemory() throws Exception {
        MemoryTable table = new MemoryTable();
        try (Client client = new Client(table)) {
            Ticket ticket = client.acquire("k", POOL);
            table.step(new Step(Step.Kind.BEGIN, "k", "v1", "", 1, ticket.lease.grant, 0, Attributes.PEEK), 0).join();
            ticket.release();
            Check.equal(runAt(client, OnceOptions.id("v1").withRemember(HOUR), 0), "v1 1 -");
        }
    }

    public void testAJobRunsOnceItsLeaderOffersLevel4() throws Exception {
        Node node = new Node(3);
        OnceOptions options = OnceOptions.per(HOUR).withAt(Instant.EPOCH).withRemember(HOUR).withGrace(HOUR).withRetryFailed();
        var early = Started.of(() -> node.client.once("k", options, StickyTest::fail));
        node.answer('R', probe -> node.peer.answer('N', probe));
        Check.thrown(UnsupportedException.class, early::get);
        synchronized (node.cluster.dispatcher) {
            node.peer.offer(4);
        }
        var call = Started.of(() -> node.client.once("k", options, StickyTest::fail));
        node.answer('a', request -> node.peer.grant(7, request));
        Check.equal(withoutClock(node.answer('u', proceed(node))), "+due 7200\n+tick 0\n+next 3600\n+now\n+grace 3600\n");
        // The next connection offers level 4 a moment late, which must not cost the finish.
        node.answer('u', node::reconnect);
        node.answer('R', probe -> {
            node.peer.answer('N', probe);
            node.peer.offer(4);
        });
        Check.equal(node.answer('u', proceed(node)).attributes(), "+outcome failed\n+retry\n");
        Check.thrown(IOException.class, call::get);
    }

    public void testNamingIsRetriedAndCountsTowardsTheWait() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.once("k", MINUTELY.withMaxWait(Duration.ofSeconds(60)), Ticket::key));
        Request first = node.answer('u', node::reconnect);
        node.answer('u', request -> {
            OnceTest.pass(node, 5000);
            node.peer.deny(request, Cause.LIMIT);
        });
        Request last = node.answer('u', proceed(node, "id tick", "unknown", "remember 5", "due 99", "tick 5", "next 8"));
        Check.equal(last.attributes(), first.attributes());
        Request acquire = node.answer('a', request -> node.peer.grant(7, request));
        Check.equal(acquire.waitSeconds() + acquire.attributes(), "55");
        Check.equal(node.answer('u', proceed(node)).attributes(), "+peek\n", "it has outwaited the record");
        Check.fails(TicketingException.Reason.TIMEOUT, call::get);
    }

    public void testAnEarlyCallSleepsUntilItsTickAndThenBeginsToWait() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.once("k", MINUTELY.withMaxWait(Duration.ofSeconds(60)), Ticket::key));
        Request naming = node.next('u');
        long tick = Instant.now().getEpochSecond() + 2;
        synchronized (node.cluster.dispatcher) {
            proceed(node, "id x", "remember 300", "tick 5", "next 8", "due " + (tick + 60), "not_before " + tick).accept(naming);
        }
        Check.equal(node.next('a').waitSeconds() + " " + (Instant.now().getEpochSecond() >= tick), "60 true");
        call.thread().interrupt();
        Check.thrown(InterruptedException.class, call::get);
    }

    public void testClosingTheClientEndsTheSleepOfAnEarlyCall() throws Exception {
        Node node = new Node(4);
        var call = Started.of(() -> node.client.once("k", MINUTELY, Ticket::key));
        long tick = Instant.now().getEpochSecond() + 3600;
        node.answer('u', proceed(node, "id x", "remember 300", "tick 5", "next 8", "due " + (tick + 60), "not_before " + tick));
        node.client.close();
        Check.fails(TicketingException.Reason.CLOSED, call::get);
    }

    public void testAnUnknownCauseIsDefinitiveAndAttributesAreBounded() {
        Cluster cluster = new Cluster(1, 4);
        Peer peer = cluster.connect(0);
        Call.Acquire call = cluster.ask("k", POOL.withRetry());
        Request request = peer.next('a');
        peer.say('+', "cause new");
        peer.deny(request, Cause.LIMIT);
        Check.equal(Cluster.answerOf(call.answer), TicketingException.Reason.PROTOCOL);
        for (String name : List.of("a ", "b ", "c ")) {
            Check.that(!peer.isClosed, "1,024 bytes fit");
            peer.say('+', name + "x".repeat(508));
        }
        Check.that(peer.isClosed, "more do not");
    }
}
