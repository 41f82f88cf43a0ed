import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import ticketing.AcquireOptions;
import ticketing.Client;
import ticketing.Leadership;
import ticketing.MemoryClient;
import ticketing.ReleaseOutcome;
import ticketing.Ticket;
import ticketing.TicketSet;
import ticketing.TicketingException;

/**
 * Correct uses of the Java client of the release f291808 that the release bae2010 broke. They must keep working, so do
 * not update them.
 */
public class Program {
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static final AcquireOptions RENEWED = AcquireOptions.DEFAULT.withMaxWait(MINUTE).withLease(MINUTE).withRenew();
    private static final List<String> KEYS = List.of("java-lost-a", "java-lost-b");

    private interface Use<T> {
        void of(T held) throws Exception;
    }

    public static void main(String[] addresses) throws Exception {
        try (Client client = Client.connect(addresses); MemoryClient memory = new MemoryClient()) {
            client.waitReady(MINUTE);
            // They mostly wait, so they run side by side.
            List<FutureTask<Void>> parts = List.of(
                    start(client, Program::standAgain),
                    start(memory, Program::standAgain),
                    start(memory, Program::closeAfterSeeingTheLoss),
                    start(client, Program::workWithinTheBudget),
                    start(memory, Program::workWithinTheBudget));
            int failures = 0;
            for (FutureTask<Void> part : parts) {
                try {
                    part.get();
                } catch (ExecutionException failure) {
                    failure.getCause().printStackTrace();
                    failures++;
                }
            }
            require(failures == 0);
        }
    }

    /** A candidate leads until it loses, and then stands again. */
    private static void standAgain(Client client) throws Exception {
        for (int term = 0; term < 2; term++) {
            try (Leadership leadership = client.elect("java-stand-again", "me", MINUTE)) {
                CompletableFuture<?> lost = leadership.lost();
                require(client.release("java-stand-again", leadership.token()) == ReleaseOutcome.RELEASED);
                lost.get();
            }
        }
    }

    private static void closeAfterSeeingTheLoss(MemoryClient memory) throws Exception {
        for (Use<Ticket> seeing : List.<Use<Ticket>>of(
                ticket -> ticket.lost().get(),
                ticket -> ticket.leaseOver().get(),
                ticket -> require(ticket.remaining().isZero()),
                ticket -> requireLeaseOver(ticket::renew),
                ticket -> require(ticket.renewAsync().exceptionally(failure -> null).get() == null))) {
            try (Ticket ticket = memory.acquire(KEYS.get(0), RENEWED)) {
                memory.expire(KEYS.get(0));
                seeing.of(ticket);
            }
        }
        for (Use<TicketSet> seeing : List.<Use<TicketSet>>of(
                set -> set.lost().get(),
                set -> require(set.remaining().isZero()),
                set -> requireLeaseOver(set::renew),
                set -> require(set.renewAsync().exceptionally(failure -> null).get() == null))) {
            try (TicketSet set = memory.lockAll(KEYS, RENEWED)) {
                memory.expire(KEYS.get(1));
                seeing.of(set);
            }
        }
        try (Ticket ticket = memory.acquire(KEYS.get(0), RENEWED)) {
            CountDownLatch stopped = new CountDownLatch(1);
            ticket.lost().thenRun(stopped::countDown);
            memory.expire(KEYS.get(0));
            stopped.await();
        }
    }

    /** The work fits its budget, but takes more than half of the maximum hold. */
    private static void workWithinTheBudget(Client client) throws Exception {
        AcquireOptions options = RENEWED.withRenew(Duration.ofSeconds(15)).withWorkBudget(Duration.ofSeconds(12));
        try (TicketSet set = client.lockAll(List.of("java-budget-a", "java-budget-b"), options)) {
            client.withLock("java-budget", options, ticket -> {
                Thread.sleep(8000);
                require(!set.lost().isDone());
                return null;
            });
        }
    }

    private static <C> FutureTask<Void> start(C client, Use<C> part) {
        FutureTask<Void> task = new FutureTask<>(() -> {
            part.of(client);
            return null;
        });
        new Thread(task).start();
        return task;
    }

    private static void requireLeaseOver(Callable<?> call) throws Exception {
        try {
            throw new AssertionError(call.call());
        } catch (TicketingException error) {
            require(error.reason() == TicketingException.Reason.LEASE_OVER);
        }
    }

    private static void require(boolean isTrue) {
        if (!isTrue) throw new AssertionError();
    }
}
