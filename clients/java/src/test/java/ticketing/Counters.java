package ticketing;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;

/** Holds a renewed lock, and increments counters under locks, until its input ends, see clients/README.md. */
public final class Counters {
    private static final int KEYS = 8;
    private static final int TASKS = 24;

    private static final AcquireOptions OPTIONS =
            AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(5)).withLease(Duration.ofSeconds(3)).withRetry();

    private static final AcquireOptions RENEWED =
            OPTIONS.withMaxWait(Duration.ofSeconds(60)).withLease(Duration.ofSeconds(10))
                    .withLabel("counters").withRenew();

    private static volatile boolean isOver;

    private Counters() {}

    /** What one lock protects. It does nothing for a holder that was too slow and lost the lock. */
    private static final class Counter {
        private long value;
        private long operations;
        private long fence;

        synchronized long read(Ticket ticket) {
            if (ticket.remaining().isZero()) return 0;
            Check.that(ticket.token() > fence, "a later holder has a greater token");
            fence = ticket.token();
            return value;
        }

        synchronized void write(Ticket ticket, long value) {
            if (ticket.remaining().isZero()) return;
            Check.that(ticket.token() == fence, "two hold the lock at once");
            this.value = value;
            operations++;
        }
    }

    public static void main(String[] arguments) throws Exception {
        List<Counter> counters = Stream.generate(Counter::new).limit(KEYS).toList();
        ExecutorService threads = Executors.newFixedThreadPool(TASKS);
        String token;
        try (Client client = Client.fromEnv()) {
            Ticket renewed = client.acquire("renewed", RENEWED);
            token = Long.toUnsignedString(renewed.token());
            System.out.println("{\"holding\": \"" + token + "\"}");
            List<Future<?>> working = new ArrayList<>();
            for (int task = 0; task < TASKS; task++) {
                int first = task;
                working.add(threads.submit(() -> work(client, counters, first)));
            }
            while (System.in.read() >= 0) {}
            isOver = true;
            for (Future<?> task : working) task.get();
            Check.that(!renewed.remaining().isZero(), "the renewed lock was lost");
            Check.that(renewed.release() != ReleaseOutcome.NOT_CURRENT, "the renewed lock had ended");
        } finally {
            threads.shutdownNow();
        }
        long operations = 0;
        for (Counter counter : counters) {
            Check.equal(counter.value, counter.operations, "every counter is exact");
            operations += counter.operations;
        }
        System.out.println("{\"operations\": " + operations + ", \"token\": \"" + token + "\"}");
    }

    private static Void work(Client client, List<Counter> counters, int task) throws InterruptedException {
        for (int operation = task; !isOver; operation++) {
            int index = operation % KEYS;
            try {
                Ticket ticket = client.acquire("counter-" + index, OPTIONS);
                long value = counters.get(index).read(ticket);
                Thread.sleep(1);
                counters.get(index).write(ticket, value + 1);
                ticket.release();
            } catch (TicketingException killedLeader) {
                Thread.sleep(10);
            }
        }
        return null;
    }
}
