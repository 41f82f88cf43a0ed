package ticketing;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/** {@code close()} throws after a loss if, and only if, the program has not seen that. */
public class CloseTest {
    private static final AcquireOptions LONG = AcquireOptions.DEFAULT.withLease(Duration.ofSeconds(240)).withRenew();

    /** The calls that a ticket, a set and a leadership share. {@code lose} ends the lease. */
    private record Held(
            BooleanSupplier isLost,
            Supplier<Duration> remaining,
            Supplier<CompletableFuture<Loss>> lost,
            Runnable lose,
            Runnable close) {}

    private interface Program {
        void run(Held held) throws Exception;
    }

    /** What a program does with the future of the loss. */
    private interface Use {
        void of(CompletableFuture<Loss> lost) throws Exception;
    }

    private static final Use NOTHING = lost -> {};
    private static final Use POLL = lost -> Check.that(!lost.isDone(), "it is held");

    private static Program using(Use before, Use after) {
        return held -> {
            CompletableFuture<Loss> lost = held.lost.get();
            before.of(lost);
            held.lose.run();
            after.of(lost);
        };
    }

    private static Program afterTheLoss(Program program) {
        return held -> {
            held.lose.run();
            program.run(held);
        };
    }

    private static List<Held> allKinds(MemoryClient client) throws InterruptedException {
        Ticket ticket = client.acquire("ticket", LONG);
        TicketSet set = client.lockAll(List.of("a", "b"), LONG);
        TicketSet whole = client.lockAll(List.of("c", "d"), LONG);
        Leadership leader = client.elect("leader", "", LONG.lease());
        Runnable expireBoth = () -> List.of("d", "c").forEach(client::expire);
        return List.of(
                new Held(ticket::isLost, ticket::remaining, ticket::lost, () -> client.expire("ticket"), ticket::close),
                new Held(set::isLost, set::remaining, set::lost, () -> client.expire("b"), set::close),
                new Held(whole::isLost, whole::remaining, whole::lost, expireBoth, whole::close),
                new Held(leader::isLost, leader::remaining, leader::lost, () -> client.expire("leader"), leader::close));
    }

    private static boolean throwsLoss(Runnable close) {
        try {
            close.run();
            return false;
        } catch (LockLostException lost) {
            return true;
        }
    }

    private static void checkClosing(boolean mustThrow, Map<String, Program> programs) throws Exception {
        for (Map.Entry<String, Program> program : programs.entrySet()) {
            try (MemoryClient client = new MemoryClient()) {
                for (Held held : allKinds(client)) {
                    program.getValue().run(held);
                    Check.equal(throwsLoss(held.close), mustThrow, program.getKey());
                }
                Check.equal(client.holders("a"), List.of(), "the other key of a set is released");
            }
        }
    }

    public void testCloseIsSilentAfterACallShowedTheLoss() throws Exception {
        checkClosing(false, Map.of(
                "isLost", afterTheLoss(held -> Check.that(held.isLost.getAsBoolean(), "it is lost")),
                "remaining", afterTheLoss(held -> Check.equal(held.remaining.get(), Duration.ZERO)),
                "a new future", afterTheLoss(held -> held.lost.get().get())));
    }

    public void testCloseIsSilentAfterAFutureShowedTheLoss() throws Exception {
        Use callback = lost -> lost.thenRun(() -> {});
        Use either = lost -> new CompletableFuture<>().runAfterEither(lost, () -> {}).get();
        checkClosing(false, Map.of(
                "get", using(POLL, CompletableFuture::get),
                "get in time", using(POLL, lost -> lost.get(1, TimeUnit.MINUTES)),
                "join", using(POLL, CompletableFuture::join),
                "isDone", using(POLL, lost -> Check.eventually("it is done", lost::isDone)),
                "getNow", using(POLL, lost -> Check.eventually("it has a result", () -> hasResult(lost))),
                "an early callback", using(lost -> { callback.of(lost); POLL.of(lost); }, NOTHING),
                "a late callback", using(POLL, callback),
                "either", using(POLL, either),
                "anyOf", using(NOTHING, lost -> CompletableFuture.anyOf(lost, new CompletableFuture<>()).get())));
    }

    public void testALossStaysSeenWhileItsCallbackIsDelivered() {
        for (int round = 0; round < 50_000; round++) {
            CompletableFuture<Loss> event = new CompletableFuture<>();
            Signal signal = new Signal(event, event::isDone);
            CompletableFuture<Loss> lost = signal.future();
            CompletableFuture<Void> callback = lost.thenRun(() -> {});
            Check.that(!lost.isDone(), "it is held");
            event.complete(Loss.EXPIRED);
            // The limit keeps a busy machine from spinning through a time slice in each round.
            for (int look = 0; look < 1_000 && !callback.isDone(); look++) Check.that(signal.wasSeen(), "it is seen");
            callback.join();
        }
    }

    /** These leases only expire, so any other reason is the default. */
    private static boolean hasResult(CompletableFuture<Loss> future) {
        return future.getNow(Loss.REFUSED) != Loss.REFUSED;
    }

    public void testCloseThrowsIfTheProgramOnlyCheckedBeforeTheLoss() throws Exception {
        Use wait = lost -> Check.thrown(TimeoutException.class, () -> lost.get(1, TimeUnit.MILLISECONDS));
        checkClosing(true, Map.of(
                "no check", held -> held.lose.run(),
                "isLost and remaining", held -> {
                    Check.that(!held.isLost.getAsBoolean() && !held.remaining.get().isZero(), "it is held");
                    held.lose.run();
                },
                "isDone", using(POLL, NOTHING),
                "getNow", using(lost -> Check.that(!hasResult(lost), "it is held"), NOTHING),
                "a wait that timed out", using(wait, NOTHING),
                "a cancelled future", using(lost -> lost.cancel(true), NOTHING)));
    }

    public void testCloseIsSilentOnlyAfterARenewalThatFailed() throws Exception {
        try (MemoryClient client = new MemoryClient()) {
            for (boolean isAsync : List.of(false, true)) {
                for (boolean isLate : List.of(false, true)) {
                    Ticket ticket = client.acquire("k", LONG);
                    TicketSet set = client.lockAll(List.of("a", "b"), LONG);
                    Callable<?> ofTicket = isAsync ? () -> ticket.renewAsync().get() : ticket::renew;
                    Callable<?> ofSet = isAsync ? () -> set.renewAsync().get() : set::renew;
                    for (Callable<?> renewal : List.of(ofTicket, ofSet)) renewal.call();
                    List.of("k", "b").forEach(client::expire);
                    Class<? extends Exception> failure = isAsync ? ExecutionException.class : LockLostException.class;
                    if (isLate) List.of(ofTicket, ofSet).forEach(renewal -> Check.thrown(failure, renewal::call));
                    Check.equal(List.of(throwsLoss(ticket::close), throwsLoss(set::close)), List.of(!isLate, !isLate));
                }
            }
        }
    }
}
