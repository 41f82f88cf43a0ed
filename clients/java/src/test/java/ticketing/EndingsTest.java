package ticketing;

import static java.util.Map.entry;
import static ticketing.OnceTest.noRecord;
import static ticketing.OnceTest.pass;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Field;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.AbstractList;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** Every case of "How work ends" in docs/reference/PROTOCOL.md, for blocks and jobs, against a server and in memory. */
public class EndingsTest {
    private static final Duration LEASE = Duration.ofSeconds(240);

    /** How the work ends, and what the call then throws and records if nothing else happens. */
    private enum Way {
        RETURNS(() -> "value", null, "ok"),
        RAISES(() -> StickyTest.fail(null), IOException.class, "failed"),
        LAZY(() -> Stream.of("value"), IllegalArgumentException.class, "failed");

        final Callable<Object> result;
        final Class<? extends Exception> thrown;
        final String record;

        Way(Callable<Object> result, Class<? extends Exception> thrown, String record) {
            this.result = result;
            this.thrown = thrown;
            this.record = record;
        }
    }

    private interface Case {
        void run(Scene scene) throws Exception;
    }

    private static final Map<String, Case> CASES = Map.ofEntries(
            entry("returns", EndingsTest::returns),
            entry("raises", scene -> undisturbed(scene, Way.RAISES)),
            entry("lazy", EndingsTest::lazy),
            entry("future", EndingsTest::future),
            entry("cancel-returns", scene -> cancelled(scene, Way.RETURNS, InterruptedException.class)),
            entry("cancel-raises", scene -> cancelled(scene, Way.RAISES, IOException.class)),
            entry("cancel-lazy", scene -> cancelled(scene, Way.LAZY, InterruptedException.class)),
            entry("close-returns", scene -> closed(scene, Way.RETURNS, "ok")),
            entry("close-raises", scene -> closed(scene, Way.RAISES, "")),
            entry("close-lazy", scene -> closed(scene, Way.LAZY, "failed")),
            entry("release-returns", scene -> released(scene, Way.RETURNS)),
            entry("release-raises", scene -> released(scene, Way.RAISES)),
            entry("release-lazy", scene -> released(scene, Way.LAZY)),
            entry("resign", EndingsTest::resign),
            entry("own-release", EndingsTest::ownRelease),
            entry("helper-release", EndingsTest::helperRelease),
            entry("loss-returns", scene -> lost(scene, Way.RETURNS)),
            entry("loss-raises", scene -> lost(scene, Way.RAISES)),
            entry("loss-lazy", scene -> lost(scene, Way.LAZY)),
            entry("stall", EndingsTest::stall),
            entry("first-budget", EndingsTest::firstBudget),
            entry("nested", EndingsTest::nested));

    /** These run against a scripted server. The in-memory client cannot have them, because it has no connection to lose. */
    private static final Map<String, Check.Step> OUTAGES = Map.of(
            "outage-returns", () -> outage(Way.RETURNS),
            "outage-raises", () -> outage(Way.RAISES),
            "outage-lazy", () -> outage(Way.LAZY),
            "outage-cancel", EndingsTest::outageCancel,
            "outage-close", EndingsTest::outageClose);

    public void testEveryEndingOfTheProtocolHasACase() throws Exception {
        String page = Files.readString(Path.of("../../docs/reference/PROTOCOL.md"));
        String section = page.split("# How work ends\n")[1].split("\n#")[0];
        Set<String> names = section.lines().filter(line -> line.startsWith("|"))
                .flatMap(row -> Pattern.compile("`(.*?)`").matcher(row.split("\\|")[1]).results())
                .map(name -> name.group(1)).collect(Collectors.toSet());
        Check.equal(Stream.concat(CASES.keySet().stream(), OUTAGES.keySet().stream()).collect(Collectors.toSet()), names);
    }

    public void testEndings() {
        List<String> failed = new ArrayList<>();
        CASES.forEach((name, check) -> {
            for (boolean isJob : List.of(false, true)) {
                if (isJob ? name.equals("resign") : name.startsWith("close-")) continue;
                String form = name + (isJob ? " of a job" : " of a block");
                note(failed, form + " in memory", () -> {
                    try (Client client = new MemoryClient()) {
                        check.run(new Scene(client, client, isJob));
                    }
                });
                note(failed, form + " on a server", () -> MemoryTest.onAServer((standby, address) -> {
                    try (Client client = Client.connect(address)) {
                        check.run(new Scene(client, standby, isJob));
                    }
                }));
            }
        });
        OUTAGES.forEach((name, check) -> note(failed, name, check));
        Check.equal(failed, List.of());
    }

    private static void note(List<String> failed, String name, Check.Step check) {
        try {
            check.run();
        } catch (Exception | AssertionError failure) {
            failed.add(name);
            new AssertionError(name, failure).printStackTrace(System.out);
        }
    }

    /** A client whose blocks or jobs use the key {@code k}, and a standby that shares its locks. */
    private static final class Scene {
        final Client client;
        final Client standby;
        final boolean isJob;
        Duration budget;
        private int run;

        Scene(Client client, Client standby, boolean isJob) {
            this.client = client;
            this.standby = standby;
            this.isJob = isJob;
        }

        /** Runs a block or a new run of the job, with no limit on the wait. */
        Object call(Locker.Work<Object, Exception> work) throws Exception {
            run++;
            return again(work);
        }

        Object again(Locker.Work<Object, Exception> work) throws Exception {
            if (isJob) {
                OnceOptions job = OnceOptions.id("v" + run).withRemember(Duration.ofHours(1)).withLease(LEASE).withLabel("me");
                return client.once("k", budget == null ? job : job.withWorkBudget(budget), work).value();
            }
            AcquireOptions block = Candidacy.OPTIONS.withLease(LEASE);
            return client.withLock("k", budget == null ? block : block.withWorkBudget(budget), work);
        }

        /** Starts work that ends when it may leave. It keeps the flag of an interrupt. */
        Running start(Callable<Object> result) {
            CompletableFuture<Ticket> entered = new CompletableFuture<>();
            Semaphore leave = new Semaphore(0);
            return new Running(entered, leave, Started.of(() -> call(ticket -> {
                entered.complete(ticket);
                leave.acquireUninterruptibly();
                return result.call();
            })));
        }

        Running begin(Way way) throws Exception {
            Running running = start(way.result);
            running.ticket();
            return running;
        }

        /** Checks that the key is released, and that a job has this record, or none if it is empty. */
        void checkLeft(String record) throws Exception {
            // A closed client in memory answers no call, and has no standby.
            if (standby instanceof MemoryClient) {
                Object table = field(Client.class, "backend").get(standby);
                field(MemoryTable.class, "isClosed").set(table, false);
            }
            Check.eventually("the key is free", () -> standby.holders("k").isEmpty());
            String found = standby.holders("k@v" + run).stream().map(Holder::label).collect(Collectors.joining());
            Check.equal(found, isJob && !record.isEmpty() ? "me " + record : "");
        }
    }

    private record Running(CompletableFuture<Ticket> entered, Semaphore leave, Started<Object> call) {
        Ticket ticket() throws Exception {
            Check.eventually("the work starts", entered::isDone);
            return entered.get();
        }

        void awaitEndOr(String method) throws Exception {
            Check.eventually("it ends, or is in " + method, () -> call.task().isDone()
                    || Stream.of(call.thread().getStackTrace()).anyMatch(frame -> frame.toString().contains(method + "(")));
        }

        /** Lets the work end. {@code thrown} is null if the call must return its value. */
        void end(Class<? extends Exception> thrown) throws Exception {
            leave.release();
            Check.eventually("the call ends", call.task()::isDone);
            if (thrown == null) Check.equal(call.get(), "value");
            else Check.thrown(thrown, call::get);
        }

        void endWith(Consumer<Object> checkValue) throws Exception {
            leave.release();
            Check.eventually("the call ends", call.task()::isDone);
            checkValue.accept(call.get());
        }
    }

    private static Field field(Class<?> type, String name) throws ReflectiveOperationException {
        Field field = type.getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }

    /** Makes a ticket look as after a pause of the process, and returns whether it is lost then. */
    private static boolean isLostAfter(long seconds, Ticket ticket) throws Exception {
        return shift(ticket.lease, ticket.lease.grant.leaseSeconds(), -seconds, seconds);
    }

    private static boolean shift(Lease lease, int leaseSeconds, long sinceSeconds, long heldSeconds) throws Exception {
        synchronized (field(Lease.class, "backend").get(lease)) {
            Grant old = lease.grant;
            lease.grant = new Grant(old.key(), old.token(), old.slot(), leaseSeconds, old.renews(), old.margin(), old.isJob(),
                    old.since().plus(sinceSeconds * 1_000_000_000L), old.claim(), old.expired());
            Field heldSince = field(Lease.class, "heldSince");
            heldSince.set(lease, ((ClockReading) heldSince.get(lease)).plus(-heldSeconds * 1_000_000_000L));
            return lease.left() == 0;
        }
    }

    private static void stopRenewing(Ticket ticket) throws Exception {
        synchronized (field(Lease.class, "backend").get(ticket.lease)) {
            ticket.lease.stopRenewing();
        }
    }

    private static void undisturbed(Scene scene, Way way) throws Exception {
        scene.begin(way).end(way.thrown);
        scene.checkLeft(way.record);
    }

    private static void returns(Scene scene) throws Exception {
        undisturbed(scene, Way.RETURNS);
        // As an ORM's collection would run its query.
        int[] reads = {0};
        List<Object> unloaded = new AbstractList<>() {
            @Override
            public Object get(int index) {
                throw new IllegalStateException("its session is closed");
            }

            @Override
            public int size() {
                return ++reads[0];
            }
        };
        var iterator = List.of(1).iterator();
        for (Object finished : List.of(unloaded, iterator, Optional.of(1), Map.of("a", 1), Set.of(1), new int[1], new String[1],
                Collections.nCopies(Integer.MAX_VALUE, 1), InputStream.nullInputStream(), Path.of("a"))) {
            Check.that(scene.call(ticket -> finished) == finished, "it is returned");
        }
        Check.that(reads[0] == 0 && iterator.hasNext(), "nothing is consumed");
        List<Object> view = Collections.unmodifiableList(unloaded);
        Check.that(scene.call(ticket -> view) == view, "a view that cannot be read is returned");
    }

    private static void lazy(Scene scene) throws Exception {
        boolean[] isClosed = {false};
        Flow.Publisher<Object> publisher = subscriber -> Check.that(false, "it is consumed");
        Stream<?> stream = Stream.of(1).onClose(() -> isClosed[0] = true);
        for (Object lazy : List.of(stream, IntStream.of(1), publisher, List.of(publisher))) {
            String message = Check.thrown(IllegalArgumentException.class, () -> scene.call(ticket -> lazy)).getMessage();
            Check.that(message.contains("consume it in the work") && isClosed[0], message);
            scene.checkLeft("failed");
        }
    }

    private static void future(Scene scene) throws Exception {
        CompletableFuture<String> stage = new CompletableFuture<>();
        checkAwaited(scene, stage.minimalCompletionStage(), () -> stage.complete("done"), null, "ok");
        FutureTask<String> task = new FutureTask<>(() -> "done");
        checkAwaited(scene, task, task, null, "ok");
        FutureTask<String> last = new FutureTask<>(() -> "done");
        checkAwaited(scene, new Object[] {"done", task, last}, last, null, "ok");
        // The others still run under the lock when one has failed.
        FutureTask<String> slow = new FutureTask<>(() -> "done");
        Object failed = CompletableFuture.failedFuture(new IOException());
        checkAwaited(scene, List.of(failed, slow), slow, CompletionException.class, "failed");
        CompletableFuture<String> stopped = new CompletableFuture<>();
        Runnable stop = () -> stopped.completeExceptionally(new InterruptedException());
        checkAwaited(scene, stopped, stop, CancellationException.class, "");

        List<CompletableFuture<?>> rest = List.of(new CompletableFuture<>(), new CompletableFuture<>());
        Running interrupted = awaiting(scene, rest);
        interrupted.call.thread().interrupt();
        interrupted.end(InterruptedException.class);
        Check.that(rest.get(1).isCancelled() && interrupted.ticket().isLost(), "the rest of the work is told to stop");
        scene.checkLeft("");

        Running released = awaiting(scene, new CompletableFuture<>());
        released.ticket().release();
        released.end(LockLostException.class);
        scene.checkLeft("");
    }

    public void testAFutureThatTheWorkHasCancelledIsNoFailure() throws Exception {
        inMemory(scene -> {
            FutureTask<String> cancelled = new FutureTask<>(() -> "done");
            cancelled.cancel(true);
            FutureTask<String> last = new FutureTask<>(() -> "done");
            List<Object> futures = new ArrayList<>(Collections.nCopies(20, cancelled));
            futures.add(last);
            checkAwaited(scene, futures, last, null, "ok");
        });
    }

    public void testAnyOtherCancelledFutureIsAFailure() throws Exception {
        inMemory(scene -> {
            CompletableFuture<String> later = new CompletableFuture<>();
            checkAwaited(scene, List.of(later), () -> later.cancel(true), CompletionException.class, "failed");
            Check.thrown(CompletionException.class, () -> scene.call(ticket -> later));
            scene.checkLeft("failed");
        });
    }

    public void testTheAsyncTasksThatAPoolHasDroppedAreNotAwaited() throws Exception {
        inMemory(scene -> {
            ExecutorService pool = Executors.newSingleThreadExecutor();
            pool.submit(() -> new CompletableFuture<>().get());
            CompletableFuture.runAsync(() -> {}, pool);
            scene.start(pool::shutdownNow).endWith(dropped -> Check.equal(((List<?>) dropped).size(), 1));
            scene.checkLeft("ok");
        });
    }

    public void testPeriodicTasksInAListAreRefused() throws Exception {
        inMemory(scene -> {
            ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
            try {
                Future<?> live = timer.scheduleAtFixedRate(() -> {}, 1, 1, TimeUnit.DAYS);
                scene.start(() -> List.of(live)).end(IllegalArgumentException.class);
                Check.that(live.isCancelled(), "it cannot run after the release");
                scene.checkLeft("failed");
                scene.start(() -> List.of(live)).endWith(cancelled -> Check.equal(cancelled, List.of(live)));

                Future<?> delayed = timer.schedule(() -> {}, 1, TimeUnit.DAYS);
                checkAwaited(scene, List.of(delayed), (Runnable) delayed, null, "ok");

                timer.scheduleAtFixedRate(() -> {}, 1, 1, TimeUnit.DAYS);
                scene.start(timer::shutdownNow).end(IllegalArgumentException.class);
            } finally {
                timer.shutdownNow();
            }
        });
    }

    public void testALazyResultIsNotRetried() throws Exception {
        try (Client client = new MemoryClient()) {
            OnceOptions job = OnceOptions.id("1").withRemember(Duration.ofHours(1)).withRetryFailed();
            Check.thrown(IllegalArgumentException.class, () -> client.once("k", job, ticket -> Stream.of(1)));
            Check.equal(client.once("k", job, Ticket::key).outcome(), RunOutcome.FAILED);
        }
    }

    private static void inMemory(Case check) throws Exception {
        for (boolean isJob : List.of(false, true)) {
            try (Client client = new MemoryClient()) {
                check.run(new Scene(client, client, isJob));
            }
        }
    }

    private static Running awaiting(Scene scene, Object futures) throws Exception {
        Running running = scene.start(() -> futures);
        running.ticket();
        running.leave.release();
        running.awaitEndOr("LeaseWatch.await");
        return running;
    }

    private static void checkAwaited(
            Scene scene, Object futures, Runnable complete, Class<? extends Exception> thrown, String record) throws Exception {
        Running running = awaiting(scene, futures);
        Check.equal(scene.standby.holders("k").size(), 1);
        complete.run();
        if (thrown == null) Check.that(running.call.get() == futures, "it is returned");
        else running.end(thrown);
        scene.checkLeft(record);
    }

    private static void cancelled(Scene scene, Way way, Class<? extends Exception> thrown) throws Exception {
        Running running = scene.begin(way);
        running.call.thread().interrupt();
        running.end(thrown);
        scene.checkLeft("");
    }

    private static void closed(Scene scene, Way way, String record) throws Exception {
        AcquireOptions leased = AcquireOptions.DEFAULT.withLease(LEASE);
        Ticket plain = scene.client.acquire("other", leased);
        Running running = scene.begin(way);
        var waiter = Started.of(() -> scene.again(Ticket::key)).waitingIn("acquire");
        scene.client.close();
        Check.thrown(TicketingException.class, waiter::get);
        running.ticket().renew();
        Check.fails(TicketingException.Reason.CLOSED, plain::renew);
        Check.fails(TicketingException.Reason.CLOSED, () -> scene.client.acquire("new", leased));
        running.end(way.thrown);
        // A job without a record releases its key in the background, and the client takes releases until then.
        Check.eventually("the client has closed", () -> refusesReleases(scene.client));
        Check.fails(TicketingException.Reason.CLOSED, plain::release);
        scene.checkLeft(record);
    }

    private static boolean refusesReleases(Client client) throws InterruptedException {
        try {
            client.release("nobodys", 1);
            return false;
        } catch (TicketingException failure) {
            return failure.reason() == TicketingException.Reason.CLOSED;
        }
    }

    private static void released(Scene scene, Way way) throws Exception {
        Running running = scene.begin(way);
        running.ticket().close();
        Check.equal(running.ticket().lost().getNow(null), Loss.RELEASED);
        running.end(scene.isJob && way == Way.RETURNS ? NotRecordedException.class : LockLostException.class);
        scene.checkLeft("");
    }

    private static void resign(Scene scene) throws Exception {
        try (Leadership leadership = scene.client.elect("k", "me", LEASE)) {
            Check.equal(Started.of(leadership::resign).get(), ReleaseOutcome.RELEASED);
            Check.equal(leadership.lost().get(), Loss.RELEASED);
        }
        scene.checkLeft("");
    }

    private static void ownRelease(Scene scene) throws Exception {
        Locker.Work<Object, Exception> work = ticket -> {
            ticket.release();
            Check.that(!ticket.isLost() && !Thread.interrupted(), "the work continues");
            return "value";
        };
        // A record needs the lock.
        if (scene.isJob) Check.thrown(NotRecordedException.class, () -> scene.call(work));
        else Check.equal(scene.call(work), "value");
        scene.checkLeft("");
    }

    /** Java cannot tell a helper thread from an outsider. */
    private static void helperRelease(Scene scene) throws Exception {
        Locker.Work<Object, Exception> work = ticket -> {
            Started.of(ticket::release).get();
            Thread.sleep(60_000);
            return "value";
        };
        String message = Check.thrown(LockLostException.class, () -> scene.call(work)).getMessage();
        Check.that(message.contains("in another thread") && !Thread.interrupted(), message);
        scene.checkLeft("");
    }

    private static void lost(Scene scene, Way way) throws Exception {
        Running running = scene.begin(way);
        scene.standby.release("k", running.ticket().token());
        Check.eventually("the signal comes", running.ticket()::isLost);
        running.end(LockLostException.class);
        scene.checkLeft("");
    }

    private static void stall(Scene scene) throws Exception {
        Running running = scene.begin(Way.RETURNS);
        Check.that(!isLostAfter(176, running.ticket()), "it tries to renew first");
        Check.eventually("it is renewed", () -> running.ticket().remaining().toSeconds() > 160);
        running.end(null);
        scene.checkLeft("ok");

        Running expired = scene.begin(Way.RETURNS);
        Check.that(isLostAfter(240, expired.ticket()), "a stall beyond the lease is a loss");
        expired.end(LockLostException.class);
        scene.budget = LEASE.dividedBy(3);
        Running budgeted = scene.begin(Way.RETURNS);
        Check.that(isLostAfter(176, budgeted.ticket()), "so is one beyond a margin that the caller chose");
        budgeted.end(LockLostException.class);
        scene.checkLeft("");
    }

    private static void firstBudget(Scene scene) throws Exception {
        scene.budget = Duration.ofSeconds(200);
        for (int seconds : List.of(136, 200)) {
            Running running = scene.begin(Way.RETURNS);
            stopRenewing(running.ticket());
            Check.equal(isLostAfter(seconds, running.ticket()), seconds == 200);
            running.end(seconds == 200 ? LockLostException.class : null);
            scene.checkLeft(seconds == 200 ? "" : "ok");
        }
    }

    /** Makes a ticket's lease one second, which begins in the future, so that a busy machine cannot lose it. */
    private static void shortenLease(Ticket ticket) throws Exception {
        stopRenewing(ticket);
        shift(ticket.lease, 1, LEASE.toSeconds(), 0);
    }

    private static void nested(Scene scene) throws Exception {
        AcquireOptions endless = AcquireOptions.DEFAULT.withRetry().withMaxWait(AcquireOptions.FOREVER);
        Map<Check.Step, Long> seconds = Map.of(
                () -> scene.again(Ticket::key), 1L,
                () -> scene.client.acquireSticky("k", "h", LEASE, endless), 1L,
                () -> scene.client.lockAll(List.of("a", "k"), endless.withRenew()), 1L,
                () -> scene.client.acquire("k", endless.withRenew().withMaxWait(Duration.ofSeconds(3))), 2L);
        var call = Started.of(() -> scene.call(ticket -> {
            shortenLease(ticket);
            for (var wait : seconds.entrySet()) {
                long started = System.nanoTime();
                // On a busy machine the answer to a limited wait may miss its deadline.
                Check.eventually("it names the cause",
                        () -> Check.thrown(TicketingException.class, wait.getKey()).getMessage().contains("holds k itself"));
                Check.that(System.nanoTime() - started >= wait.getValue() * 1_000_000_000L, "it is not cut early");
            }
            return "value";
        }));
        Check.eventually("the call ends", call.task()::isDone);
        Check.equal(call.get(), "value");
        scene.checkLeft("ok");
        Check.eventually("the earlier key is free", () -> scene.standby.holders("a").isEmpty());
    }

    public void testAThreadMayWaitForABareTicketThatItHasHandedOn() throws Exception {
        try (Client client = new MemoryClient()) {
            AcquireOptions endless = Candidacy.OPTIONS.withLease(LEASE);
            Ticket first = client.acquire("k", endless);
            shortenLease(first);
            CompletableFuture.delayedExecutor(2, TimeUnit.SECONDS).execute(first::close);
            Check.equal(client.acquire("k", endless).token(), first.token() + 1);
        }
    }

    public void testAfterAStallTheSignalComesWhenTheFirstTryHasFailed() throws Exception {
        // The pause, and the time of the signal: after one renewal interval of 53.3 s, or at the deadline.
        for (var ms : Map.of(1L, 160_000L, 170_000L, 223_334L, 200_000L, 240_000L).entrySet()) {
            Node node = new Node(4);
            Ticket ticket = begin(node, false, Way.RETURNS).ticket();
            synchronized (node.cluster.dispatcher) {
                node.peer.lose();
                node.cluster.time.freezeMs(ms.getKey());
            }
            pass(node, ms.getValue() - ms.getKey() - 1);
            Check.that(!ticket.isLost(), "it is held until " + ms);
            pass(node, 1);
            Check.that(ticket.isLost(), "it is lost at " + ms);
        }
    }

    private static Running begin(Node node, boolean isJob, Way way) throws Exception {
        Running running = new Scene(node.client, null, isJob).start(way.result);
        node.answer('a', request -> node.peer.grant(7, request));
        if (isJob) node.answer('u', request -> node.peer.send(noRecord(request)));
        running.ticket();
        return running;
    }

    /** Returns a call whose finish or release was lost together with the only connection. */
    private static Running endInAnOutage(Node node, boolean isJob, Way way) throws Exception {
        Running running = begin(node, isJob, way);
        running.leave.release();
        node.answer(isJob ? 'u' : 'w', request -> node.peer.lose());
        return running;
    }

    /** Ends the outage, and returns the attributes of the finish. */
    private static String recover(Node node) throws Exception {
        synchronized (node.cluster.dispatcher) {
            node.peer = node.cluster.connect(0);
        }
        return node.answer('u', finish -> node.peer.send(noRecord(finish))).attributes();
    }

    private static void outage(Way way) throws Exception {
        Node node = new Node(4);
        Running job = endInAnOutage(node, true, way);
        pass(node, 3_600_000);
        Check.equal(recover(node), "+outcome " + way.record + "\n");
        job.end(way.thrown);

        Node other = new Node(4);
        Running block = endInAnOutage(other, false, way);
        pass(other, 5000);
        block.end(way.thrown);
    }

    private static void outageCancel() throws Exception {
        for (boolean isInTime : List.of(true, false)) {
            Node node = new Node(4);
            Running job = endInAnOutage(node, true, Way.RETURNS);
            pass(node, 60_000);
            job.call.thread().interrupt();
            job.awaitEndOr("CompletableFuture.join");
            pass(node, isInTime ? 4999 : 5000);
            if (isInTime) recover(node);
            job.end(isInTime ? null : NotRecordedException.class);
        }
    }

    private static void outageClose() throws Exception {
        for (boolean isClosedFirst : List.of(true, false)) {
            for (boolean isInTime : List.of(true, false)) {
                Node node = new Node(4);
                Running job = begin(node, true, Way.RETURNS);
                if (isClosedFirst) node.client.close();
                job.leave.release();
                node.answer('u', finish -> node.peer.lose());
                if (!isClosedFirst) node.cluster.dispatcher.close();
                pass(node, isInTime ? 599_999 : 600_000);
                if (isInTime) recover(node);
                job.end(isInTime ? null : NotRecordedException.class);
            }
        }
    }
}
