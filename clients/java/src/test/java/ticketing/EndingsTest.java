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
import java.util.concurrent.ForkJoinTask;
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
            entry("cancel-returns", scene -> cancelled(scene, Way.RETURNS)),
            entry("cancel-raises", scene -> cancelled(scene, Way.RAISES)),
            entry("cancel-lazy", scene -> cancelled(scene, Way.LAZY)),
            entry("close-returns", scene -> closed(scene, Way.RETURNS, "ok")),
            entry("close-raises", scene -> closed(scene, Way.RAISES, "")),
            entry("close-lazy", scene -> closed(scene, Way.LAZY, "failed")),
            entry("release", EndingsTest::release),
            entry("resign", EndingsTest::resign),
            entry("loss-returns", scene -> lost(scene, Way.RETURNS)),
            entry("loss-raises", scene -> lost(scene, Way.RAISES)),
            entry("loss-lazy", scene -> lost(scene, Way.LAZY)),
            entry("stall", EndingsTest::stall),
            entry("stall-check", EndingsTest::stallCheck),
            entry("first-budget", EndingsTest::firstBudget));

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
        volatile boolean wasLeftInterrupted;
        private int run;

        Scene(Client client, Client standby, boolean isJob) {
            this.client = client;
            this.standby = standby;
            this.isJob = isJob;
        }

        /** Runs a block or a new run of the job, with no limit on the wait. */
        Object call(Locker.Work<Object, Exception> work) throws Exception {
            run++;
            try {
                return again(work);
            } finally {
                wasLeftInterrupted = Thread.currentThread().isInterrupted();
            }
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

    /** Makes a ticket look as after a pause of the process, and returns whether its signal comes at once. */
    private static boolean isLostAfter(long seconds, Ticket ticket) throws Exception {
        return stalled(seconds, ticket, () -> ticket.lease.left() == 0);
    }

    /** Makes a ticket look as after a pause of the process, and does {@code first} before a renewal can start. */
    private static boolean stalled(long seconds, Ticket ticket, Callable<Boolean> first) throws Exception {
        Lease lease = ticket.lease;
        synchronized (field(Lease.class, "backend").get(lease)) {
            Grant old = lease.grant;
            lease.grant = new Grant(old.key(), old.token(), old.slot(), old.leaseSeconds(), old.renews(), old.margin(),
                    old.isJob(), old.since().plus(-seconds * 1_000_000_000L), old.claim(), old.expired());
            Field heldSince = field(Lease.class, "heldSince");
            heldSince.set(lease, ((ClockReading) heldSince.get(lease)).plus(-seconds * 1_000_000_000L));
            // As the timer does when the process resumes.
            lease.left();
            return first.call();
        }
    }

    private static void stopRenewing(Ticket ticket) throws Exception {
        synchronized (field(Lease.class, "backend").get(ticket.lease)) {
            ticket.lease.stopAutoRenewal();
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
        FutureTask<String> declined = new FutureTask<>(() -> StickyTest.fail(null));
        checkAwaited(scene, declined, declined, CompletionException.class, "failed");
        CompletableFuture<String> stopped = new CompletableFuture<>();
        Runnable stop = () -> stopped.completeExceptionally(new InterruptedException());
        checkAwaited(scene, stopped, stop, CancellationException.class, "");

        List<CompletableFuture<?>> rest = List.of(new CompletableFuture<>(), new CompletableFuture<>());
        Running interrupted = awaiting(scene, rest);
        interrupted.call.thread().interrupt();
        interrupted.end(InterruptedException.class);
        if (scene.isJob) checkMayBeComplete(interrupted);
        Check.that(rest.get(1).isCancelled() && interrupted.ticket().isLost(), "the rest of the work is told to stop");
        scene.checkLeft("");

        Running lost = awaiting(scene, new CompletableFuture<>());
        scene.standby.release("k", lost.ticket().token());
        lost.end(LockLostException.class);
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

    public void testAnyOtherCancelledFutureFailsAJob() throws Exception {
        inMemory(scene -> {
            CompletableFuture<String> later = new CompletableFuture<>();
            checkAwaited(scene, List.of(later), () -> later.cancel(true), CompletionException.class, "failed");
            if (scene.isJob) Check.thrown(CompletionException.class, () -> scene.call(ticket -> later));
            else Check.that(scene.call(ticket -> later) == later, "it is returned");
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

    /** A job throws {@code thrown} unless that is null. A block always returns the futures. */
    private static void checkAwaited(
            Scene scene, Object futures, Runnable complete, Class<? extends Exception> thrown, String record) throws Exception {
        Running running = awaiting(scene, futures);
        Check.equal(scene.standby.holders("k").size(), 1);
        complete.run();
        if (thrown == null || !scene.isJob) Check.that(running.call.get() == futures, "it is returned");
        else running.end(thrown);
        scene.checkLeft(record);
    }

    private static void cancelled(Scene scene, Way way) throws Exception {
        Running running = scene.begin(way);
        running.call.thread().interrupt();
        boolean isUnknown = scene.isJob && way != Way.RAISES;
        running.end(isUnknown ? InterruptedException.class : way.thrown);
        if (isUnknown) checkMayBeComplete(running);
        Check.equal(scene.wasLeftInterrupted, !isUnknown, "an interrupt that is not thrown stays pending");
        scene.checkLeft("");
    }

    private static void checkMayBeComplete(Running job) {
        Exception thrown = Check.thrown(InterruptedException.class, job.call::get);
        Check.that(thrown.getMessage().contains("may be complete and may run again"), thrown.toString());
        Check.that(thrown.getCause() instanceof TicketingException cause && !cause.isDefinitive(), "it is indeterminate");
    }

    public void testAnInterruptedBlockReturnsFuturesThatAreDone() throws Exception {
        try (Client client = new MemoryClient()) {
            ForkJoinTask<String> paid = ForkJoinTask.adapt(() -> "paid");
            paid.invoke();
            Scene scene = new Scene(client, client, false);
            Running running = scene.start(() -> List.of(paid));
            running.ticket();
            running.call.thread().interrupt();
            running.endWith(futures -> Check.equal(futures, List.of(paid)));
            Check.that(scene.wasLeftInterrupted, "the interrupt stays pending");
        }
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

    private static void release(Scene scene) throws Exception {
        Ticket ended = (Ticket) scene.call(ticket -> {
            for (Check.Step release : List.<Check.Step>of(ticket::release, ticket::releaseAsync, ticket::close)) {
                Callable<Exception> refusal = () -> Check.thrown(IllegalArgumentException.class, release);
                for (Exception refused : List.of(refusal.call(), Started.of(refusal).get())) {
                    Check.that(refused.getMessage().contains("use a bare acquire"), refused.getMessage());
                }
            }
            Check.that(!ticket.isLost() && !Thread.interrupted(), "the work continues");
            Check.equal(scene.standby.holders("k").stream().map(Holder::token).toList(), List.of(ticket.token()));
            return ticket;
        });
        scene.checkLeft("ok");
        Running next = scene.begin(Way.RETURNS);
        ended.close();
        Check.equal(ended.release(), ReleaseOutcome.RELEASED, "a late release is harmless");
        next.end(null);

        Check.thrown(IllegalArgumentException.class, () -> scene.call(Ticket::release));
        scene.checkLeft("failed");
    }

    private static void resign(Scene scene) throws Exception {
        try (Leadership leadership = scene.client.elect("k", "me", LEASE)) {
            Check.equal(Started.of(leadership::resign).get(), ReleaseOutcome.RELEASED);
            Check.equal(leadership.lost().get(), Loss.RELEASED);
        }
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
        Check.eventually("it is renewed", () -> running.ticket().lease.remaining().toSeconds() > 160);
        Check.that(!running.ticket().isLost(), "a check after the renewal finds it held");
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

    private static void stallCheck(Scene scene) throws Exception {
        for (int index = 0; index < 4; index++) {
            Running running = scene.begin(Way.RETURNS);
            Ticket ticket = running.ticket();
            CompletableFuture<Loss> earlier = ticket.lost();
            Callable<Boolean> check = List.<Callable<Boolean>>of(
                    ticket::isLost, () -> ticket.remaining().isZero(), () -> ticket.lost().isDone(), earlier::isDone).get(index);
            Check.that(!stalled(150, ticket, check), "it is held before the margin");
            Check.eventually("it is renewed", () -> ticket.lease.remaining().toSeconds() > 160);
            Check.that(stalled(176, ticket, check), "check " + index + " finds it lost");
            Check.thrown(LockLostException.class, ticket::renew);
            running.end(LockLostException.class);
            scene.checkLeft("");
        }
    }

    public void testEachCheckOfASetOrALeadershipIsCautious() throws Exception {
        for (int index = 0; index < 6; index++) {
            try (Client client = new MemoryClient()) {
                TicketSet set = client.lockAll(List.of("a", "b"), Candidacy.OPTIONS.withLease(LEASE));
                Leadership leadership = client.elect("k", "me", LEASE);
                CompletableFuture<Loss> ofSet = set.lost();
                CompletableFuture<Loss> ofLeader = leadership.lost();
                Callable<Boolean> check = List.<Callable<Boolean>>of(
                        set::isLost, () -> set.remaining().isZero(), () -> set.lost().isDone(), ofSet::isDone,
                        leadership::isLost, () -> ofLeader.get(0, TimeUnit.SECONDS) == Loss.EXPIRED).get(index);
                Check.that(stalled(176, index < 4 ? set.tickets.get(1) : leadership.ticket, check), "check " + index);
            }
        }
    }

    private static void firstBudget(Scene scene) throws Exception {
        scene.budget = Duration.ofSeconds(200);
        for (int seconds : List.of(136, 200)) {
            Running running = scene.begin(Way.RETURNS);
            stopRenewing(running.ticket());
            Check.equal(stalled(seconds, running.ticket(), running.ticket()::isLost), seconds == 200);
            running.end(seconds == 200 ? LockLostException.class : null);
            scene.checkLeft(seconds == 200 ? "" : "ok");
        }
    }

    public void testAfterAStallTheSignalComesWhenTheFirstTryHasFailed() throws Exception {
        // The pause, and the time of the signal: after one renewal interval of 53.3 s, or half of what was left.
        for (var ms : Map.of(1L, 160_000L, 120_000L, 173_334L, 170_000L, 205_000L, 200_000L, 220_000L).entrySet()) {
            Node node = new Node(4);
            Ticket ticket = begin(node, false, Way.RETURNS).ticket();
            synchronized (node.cluster.dispatcher) {
                node.peer.lose();
                node.cluster.time.freezeMs(ms.getKey());
            }
            pass(node, ms.getValue() - ms.getKey() - 1);
            Check.that(!ticket.lease.loss.isDone(), "it is held until " + ms);
            pass(node, 1);
            Check.that(ticket.lease.loss.isDone(), "it is lost at " + ms);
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
