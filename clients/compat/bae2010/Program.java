import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import ticketing.AcquireOptions;
import ticketing.Broker;
import ticketing.BusyCause;
import ticketing.Client;
import ticketing.Holder;
import ticketing.Leadership;
import ticketing.LockLostException;
import ticketing.Locker;
import ticketing.MemoryClient;
import ticketing.NotRecordedException;
import ticketing.OnceOptions;
import ticketing.OnceResult;
import ticketing.ReleaseOutcome;
import ticketing.StickyGrant;
import ticketing.Ticket;
import ticketing.TicketSet;
import ticketing.TicketingException;
import ticketing.Watch;

/** Written against the Java client of the release bae2010. It must keep working, so do not update it. */
public class Program {
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static final Duration HOUR = Duration.ofHours(1);
    private static final AcquireOptions PLAIN = AcquireOptions.DEFAULT.withRetry().withMaxWait(MINUTE).withLease(MINUTE);

    /** Records outlive the program, so each run of it has keys of its own. */
    private static final String PREFIX = "java-fourth-" + System.nanoTime() + "-";

    public static void main(String[] addresses) throws Exception {
        require(PLAIN.retry());
        for (Client client : List.of(Client.connect(addresses), new MemoryClient())) {
            try (client) {
                client.waitReady(MINUTE);
                useStickyLocks(client);
                useRuns(client);
                useLosses(new Wrapper(client));
            }
        }
        try (MemoryClient memory = new MemoryClient()) {
            useFailures(memory);
        }
        useFiles(addresses);
    }

    private static void useStickyLocks(Client client) throws Exception {
        String key = PREFIX + "sticky";
        StickyGrant held = client.acquireSticky(key, "me", HOUR, PLAIN.withLabel("fourth"));
        require(held.remaining().orElseThrow().compareTo(MINUTE) > 0);
        require(client.acquireSticky(key, "me", HOUR, PLAIN).token() == held.token());
        require(client.renewSticky(key, "me").token() == held.token());
        require(client.renewSticky(key, "me", AcquireOptions.FOREVER).equals(new StickyGrant(held.token(), Optional.empty())));
        require(client.holders(key).equals(List.of(new Holder(held.token(), "fourth"))));
        require(client.releaseSticky(key, "me", held.token() + 1) == ReleaseOutcome.NOT_CURRENT);
        require(client.releaseSticky(key, "me", held.token()) == ReleaseOutcome.RELEASED);
        require(client.releaseSticky(key, "me") == ReleaseOutcome.NOT_CURRENT);
        require(thrown(LockLostException.class, () -> client.renewSticky(key, "me")).reason() == TicketingException.Reason.LEASE_OVER);

        long shared = client.acquireSticky(key, "me", HOUR, PLAIN.withShared()).token();
        require(client.acquireSticky(key, "me", HOUR, PLAIN.withShared()).token() == shared);
        require(client.releaseSticky(key, "me") == ReleaseOutcome.RELEASED);
    }

    private static void useRuns(Client client) throws Exception {
        OnceOptions run = OnceOptions.id("v1").withLabel("me").withRemember(HOUR).withMaxWait(MINUTE).withLease(MINUTE);
        Locker.Work<String, IOException> failing = new Failing();
        thrown(IOException.class, () -> client.once(PREFIX + "job", run.withRetryFailed(), failing));
        OnceResult<String> done = client.once(PREFIX + "job", run.withAtMostOnce(), ticket -> "done");
        require(done.ran() && done.value().equals("done") && done.label().equals("me ok"));
        require(client.once(PREFIX + "job", run, failing).equals(new OnceResult<String>(false, null, "me ok")));
        Broker.Work<Long, RuntimeException> token = Ticket::token;
        require(client.once(PREFIX + "hourly", OnceOptions.per(HOUR), token).ran());
        require(!thrown(NotRecordedException.class, () -> client.once(PREFIX + "unrecorded", run, Ticket::release)).isDefinitive());
    }

    private static void useLosses(Locker locker) throws Exception {
        Consumer<Boolean> contact = hasContact -> {};
        try (Ticket ticket = locker.acquire(PREFIX + "ticket", PLAIN);
                TicketSet set = locker.lockAll(List.of(PREFIX + "a", PREFIX + "b"), PLAIN);
                Leadership leadership = locker.elect(PREFIX + "election", "me", MINUTE);
                Watch<List<Holder>> watch = locker.watch(ticket.key()).onContact(contact)) {
            require(!ticket.isLost() && !set.isLost() && !leadership.isLost() && watch.next().size() == 1);
        }
    }

    private static void useFailures(MemoryClient memory) throws Exception {
        memory.failNext(TicketingException.Reason.BUSY);
        Optional<BusyCause> cause = thrown(TicketingException.class, () -> memory.acquire("k")).busyCause();
        require(passes(cause.orElseThrow()));

        // The program relies on close() to report a loss that came after its last check.
        thrown(LockLostException.class, () -> {
            try (Ticket ticket = memory.acquire("k", PLAIN)) {
                require(!ticket.isLost() && !ticket.lost().isDone());
                return memory.expire("k");
            }
        });
        thrown(LockLostException.class, () -> {
            try (TicketSet set = memory.lockAll(List.of("a", "b"), PLAIN)) {
                require(!set.isLost());
                return memory.expire("b");
            }
        });
        thrown(LockLostException.class, () -> {
            try (Leadership leadership = memory.elect("election", "me", MINUTE)) {
                require(!leadership.isLost());
                return memory.expire("election");
            }
        });
    }

    private static void useFiles(String[] addresses) throws Exception {
        Path file = Files.writeString(Files.createTempFile("ticketing", ""), "#Secret\n");
        try {
            Client.builder(addresses).tokenFile(file);
            Client.builder(addresses).caFile(file);
            throw new AssertionError("it has no certificate");
        } catch (GeneralSecurityException expected) {
            // The token was read, and the certificate was not.
        } finally {
            Files.delete(file);
        }
    }

    /** It has no default, so a new cause would break it. */
    private static boolean passes(BusyCause cause) {
        return switch (cause) {
            case LIMIT, QUARANTINE, DISK_FULL -> true;
            case STICKY_LIMIT -> false;
        };
    }

    private static <E extends Exception> E thrown(Class<E> expected, Callable<?> call) {
        try {
            throw new AssertionError(call.call());
        } catch (Exception error) {
            if (!expected.isInstance(error)) throw new AssertionError(error);
            return expected.cast(error);
        }
    }

    private static void require(boolean isTrue) {
        if (!isTrue) throw new AssertionError();
    }

    private static final class Failing implements Locker.Work<String, IOException> {
        public String run(Ticket ticket) throws IOException {
            throw new IOException("the work failed");
        }
    }

    /** A program's own locker, which a new abstract method would break. */
    private record Wrapper(Locker inner) implements Locker {
        public Ticket acquire(String key, AcquireOptions options) throws InterruptedException {
            return inner.acquire(key, options);
        }

        public CompletableFuture<Ticket> acquireAsync(String key, AcquireOptions options) {
            return inner.acquireAsync(key, options);
        }

        public <T, E extends Exception> T withLock(String key, AcquireOptions options, Work<T, E> work) throws E, InterruptedException {
            return inner.withLock(key, options, work);
        }

        public ReleaseOutcome release(String key, long token) throws InterruptedException {
            return inner.release(key, token);
        }

        public TicketSet lockAll(Collection<String> keys, AcquireOptions options) throws InterruptedException {
            return inner.lockAll(keys, options);
        }

        public CompletableFuture<TicketSet> lockAllAsync(Collection<String> keys, AcquireOptions options) {
            return inner.lockAllAsync(keys, options);
        }

        public List<Holder> holders(String key) throws InterruptedException {
            return inner.holders(key);
        }

        public Watch<List<Holder>> watch(String key) {
            return inner.watch(key);
        }

        public Leadership elect(String key, String label, Duration lease) throws InterruptedException {
            return inner.elect(key, label, lease);
        }

        public CompletableFuture<Leadership> electAsync(String key, String label, Duration lease) {
            return inner.electAsync(key, label, lease);
        }

        public Watch<Optional<Holder>> watchLeader(String key) {
            return inner.watchLeader(key);
        }
    }
}
