import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import ticketing.AcquireOptions;
import ticketing.Client;
import ticketing.ReleaseOutcome;
import ticketing.Ticket;

/** The Java client, as benches/callers/README.md describes. */
public final class Caller {
    private static final long RUN_NANOS = 1_500_000_000L;
    private static final int WARM_UPS = 20;
    private static final AcquireOptions OPTIONS = AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(30));
    private static final AcquireOptions LEASED = OPTIONS.withLease(Duration.ofSeconds(30));

    private Caller() {}

    private static List<Long> work(Client client, String key, boolean isBlock, long nanos) throws Exception {
        List<Long> acquires = new ArrayList<>();
        for (long began = System.nanoTime(); System.nanoTime() - began < nanos; ) {
            long asked = System.nanoTime();
            if (isBlock) {
                client.withLock(key, OPTIONS, ticket -> acquires.add((System.nanoTime() - asked) / 1000));
                continue;
            }
            Ticket ticket = client.acquire(key, LEASED);
            acquires.add((System.nanoTime() - asked) / 1000);
            ticket.release();
        }
        return acquires;
    }

    private static String rate(Client client, int tasks, boolean isBlock, long nanos) throws Exception {
        ExecutorService threads = Executors.newFixedThreadPool(tasks);
        long began = System.nanoTime();
        List<Future<List<Long>>> results = new ArrayList<>();
        for (int task = 0; task < tasks; task++) {
            String key = "rate-" + task;
            results.add(threads.submit(() -> work(client, key, isBlock, nanos)));
        }
        threads.shutdown();
        List<Long> acquires = new ArrayList<>();
        for (Future<List<Long>> result : results) acquires.addAll(result.get());
        double seconds = (System.nanoTime() - began) / 1e9;
        return "{\"acquires_us\": " + acquires + ", \"seconds\": " + seconds + "}";
    }

    private static String hold(Client client, String prefix) throws Exception {
        List<Ticket> tickets = new ArrayList<>();
        for (int number = 0; number < 8; number++) {
            tickets.add(client.acquire(prefix + "-" + number, OPTIONS.withLease(Duration.ofSeconds(3)).withRenew()));
            Thread.sleep(125);
        }
        System.out.println();
        System.in.readAllBytes();
        int lost = 0;
        for (Ticket ticket : tickets) {
            if (ticket.release() != ReleaseOutcome.RELEASED) lost++;
        }
        return "{\"lost\": " + lost + "}";
    }

    public static void main(String[] arguments) throws Exception {
        try (Client client = Client.fromEnv()) {
            if (arguments[0].equals("hold")) {
                System.out.println(hold(client, arguments[1]));
            } else {
                int tasks = Integer.parseInt(arguments[1]);
                boolean isBlock = arguments[0].equals("block");
                for (int round = 0; round < WARM_UPS; round++) rate(client, tasks, isBlock, RUN_NANOS);
                int length = arguments.length > 2 ? Integer.parseInt(arguments[2]) : 1;
                System.out.println(rate(client, tasks, isBlock, length * RUN_NANOS));
            }
        }
    }
}
