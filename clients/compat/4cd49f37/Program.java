import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.Callable;
import ticketing.AcquireOptions;
import ticketing.Client;
import ticketing.ForbiddenException;
import ticketing.Locker;
import ticketing.MemoryClient;
import ticketing.OnceOptions;
import ticketing.OnceResult;
import ticketing.Run;
import ticketing.RunOutcome;
import ticketing.StickyPermit;
import ticketing.Ticket;
import ticketing.TicketSet;

/** Written against the Java client of the release 4cd49f37. It must keep working, so do not update it. */
public class Program {
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static final Duration HOUR = Duration.ofHours(1);
    private static final AcquireOptions PLAIN = AcquireOptions.DEFAULT.withRetry().withMaxWait(MINUTE).withLease(MINUTE);

    /** Records outlive the program, so each run of it has keys of its own. */
    private static final String PREFIX = "java-fifth-" + System.nanoTime() + "-";

    /** A tick of each of these schedules. In 2023 the year began on a Sunday. */
    private static final Instant NEW_YEAR = Instant.parse("2023-01-01T00:00:00Z");

    private static final List<String> SCHEDULES = List.of("@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly",
            "@annually", "@DAILY", " @daily ", "0 0 * * *", " 0  0\t1 jan sun ", "0/15 0-6 * * *");

    private static final Locker.Work<Run, RuntimeException> RUN = ticket -> ticket.run().orElseThrow();
    private static final Locker.Work<Run, IOException> FAIL = ticket -> {
        throw new IOException("the work failed");
    };

    public static void main(String[] addresses) throws Exception {
        for (Client client : List.of(Client.connect(addresses), new MemoryClient())) {
            try (client) {
                client.waitReady(MINUTE);
                useSlots(client);
                useSchedules(client);
                usePeriods(client);
            }
        }
        try (Client client = Client.connect(addresses)) {
            for (OnceOptions bad : List.of(OnceOptions.schedule("61 * * * *", "UTC"), OnceOptions.schedule("@daily", "Mars"))) {
                thrown(IllegalArgumentException.class, () -> client.once(PREFIX + "bad", bad, RUN));
            }
        }
    }

    private static void useSlots(Client client) throws Exception {
        String key = PREFIX + "pool";
        String other = PREFIX + "other";
        AcquireOptions three = PLAIN.withPermits(3);
        try (Ticket first = client.acquire(key, three)) {
            require(first.slot().equals(OptionalInt.of(0)) && first.run().isEmpty());
            StickyPermit permit = client.acquireStickyPermit(key, "me", HOUR, three);
            require(permit.equals(new StickyPermit(permit.grant(), OptionalInt.of(1))));
            require(client.renewStickyPermit(key, "me", null).slot().equals(permit.slot()));
            require(client.renewStickyPermit(key, "me", HOUR).grant().token() == permit.grant().token());
            try (TicketSet both = client.lockAll(List.of(key, other), three)) {
                require(both.slots().equals(Map.of(key, 2, other, 0)));
            }
            thrown(ForbiddenException.class, () -> client.acquireSticky(key, "me", HOUR, PLAIN));
            client.releaseSticky(key, "me");
        }
    }

    private static void useSchedules(Client client) throws Exception {
        for (int number = 0; number < SCHEDULES.size(); number++) {
            OnceOptions options = OnceOptions.schedule(SCHEDULES.get(number), "UTC").withAt(NEW_YEAR).withMaxWait(MINUTE);
            require(client.once(PREFIX + number, options, RUN).value().id().equals("2023-01-01T00:00Z"));
            OnceResult<Run> skipped = client.once(PREFIX + number, options, RUN);
            require(!skipped.ran() && skipped.outcome() == RunOutcome.OK);
        }

        String key = PREFIX + "hourly";
        OnceOptions hourly = OnceOptions.schedule("0 * * * *", "Europe/Berlin").withGrace(HOUR).withMaxWait(MINUTE).withRetryFailed();
        client.once(key, hourly.withAt(Instant.ofEpochSecond(3600)), RUN);
        OnceOptions second = hourly.withAt(Instant.ofEpochSecond(7200));
        thrown(IOException.class, () -> client.once(key, second, FAIL));
        Run run = client.once(key, second, RUN).value();
        require(run.attempt().equals(OptionalInt.of(2)) && run.lastSuccess().equals(Optional.of("1970-01-01T01:00Z")));
        require(run.due().orElseThrow().isAfter(NEW_YEAR) && run.toString().contains("1970-01-01T02:00Z"));
        require(client.once(PREFIX + "now", OnceOptions.schedule("@yearly", "UTC").withMaxWait(MINUTE), RUN).ran());
    }

    private static void usePeriods(Client client) throws Exception {
        OnceOptions period = OnceOptions.per(HOUR).withAt(Instant.ofEpochSecond(7199)).withGrace(Duration.ZERO)
                .withWorkBudget(Duration.ofSeconds(5)).withMaxHold(HOUR);
        Run run = client.once(PREFIX + "period", period, RUN).value();
        require(run.id().equals("1") && run.lastSuccess().isEmpty() && run.due().orElseThrow().isAfter(Instant.now()));

        thrown(IOException.class, () -> client.once(PREFIX + "id", OnceOptions.id("v1"), FAIL));
        require(describe(client.once(PREFIX + "id", OnceOptions.id("v1"), RUN).outcome()).equals("failed"));
        require(client.once(PREFIX + "id", OnceOptions.id("v2"), RUN).value().due().isEmpty());
        require(describe(new OnceResult<>(false, null, "me started").outcome()).equals("started"));
    }

    /** It stops compiling if the enum gains a constant. */
    private static String describe(RunOutcome outcome) {
        return switch (outcome) {
            case OK -> "ok";
            case FAILED -> "failed";
            case STARTED -> "started";
        };
    }

    private static void require(boolean isTrue) {
        if (!isTrue) throw new AssertionError("an expectation failed");
    }

    private static void thrown(Class<? extends Exception> kind, Callable<?> call) throws Exception {
        try {
            call.call();
        } catch (Exception failure) {
            if (kind.isInstance(failure)) return;
            throw failure;
        }
        throw new AssertionError("no " + kind.getSimpleName());
    }
}
