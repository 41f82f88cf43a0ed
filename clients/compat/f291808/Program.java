import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;
import ticketing.AcquireOptions;
import ticketing.Client;
import ticketing.ForbiddenException;
import ticketing.Holder;
import ticketing.Leadership;
import ticketing.Locker;
import ticketing.Loss;
import ticketing.MemoryClient;
import ticketing.ReleaseOutcome;
import ticketing.Ticket;
import ticketing.TicketSet;
import ticketing.TicketingException;
import ticketing.Tls;
import ticketing.UnsupportedException;
import ticketing.Watch;

/** Written against the Java client of the release f291808. It must keep working, so do not update it. */
public class Program {
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static final AcquireOptions PLAIN =
            AcquireOptions.DEFAULT.withMaxWait(MINUTE).withLease(MINUTE).withWorkBudget(Duration.ofSeconds(1));

    public static void main(String[] addresses) throws Exception {
        Client.Builder builder = Client.builder(addresses).authToken("").authToken(new byte[0]).followLeader(false);
        Map<String, String> environment = Map.of("TICKETING_ADDRS", String.join(",", addresses));
        for (Client client : List.of(builder.build(), Client.connect(addresses), Client.fromEnv(environment), new MemoryClient())) {
            try (client) {
                client.waitReady(MINUTE);
                useTickets(new Wrapper(client));
                useKindsOfLock(client);
            }
        }
        try (MemoryClient memory = new MemoryClient()) {
            require(reasonOf(() -> memory.withLock("third", PLAIN, ticket -> memory.expire("third"))) == TicketingException.Reason.LOCK_LOST);
        }
        useOptions();
        Callable<SSLContext> trust = () -> Tls.trust(Path.of("ca.pem"));
        Callable<Client> unused = () -> Client.builder(addresses).tls(trust.call()).build();
        List<Class<? extends TicketingException>> errors = List.of(ForbiddenException.class, UnsupportedException.class);
    }

    private static void useTickets(Locker locker) throws Exception {
        AcquireOptions lasting = PLAIN.withAskAgain().withMaxWait(AcquireOptions.FOREVER).withLabel("third");
        Ticket ticket = locker.acquire("third", lasting.withRenew(Duration.ofHours(1)));
        require(!ticket.renew().isZero() && !ticket.renewAsync().get().isZero() && !ticket.lost().isDone());
        require(locker.holders("third").equals(List.of(new Holder(ticket.token(), "third"))));
        require(locker.tryAcquire("third").isEmpty() && locker.tryAcquire("third", PLAIN).isEmpty());
        try (Watch<List<Holder>> watch = locker.watch("third")) {
            require(watch.next().get(0).label().equals("third"));
            require(locker.release("third", ticket.token()) == ReleaseOutcome.RELEASED);
            require(watch.nextAsync().get().isEmpty());
        }
        require(reasonOf(ticket::renew) == TicketingException.Reason.LEASE_OVER);
        require(wasRefused(ticket.lost().get()));
        ticket.leaseOver().get();
        require(ticket.release() == ReleaseOutcome.NOT_CURRENT);
    }

    private static void useKindsOfLock(Locker locker) throws Exception {
        for (AcquireOptions options : List.of(PLAIN.withShared().withRenew(), PLAIN.withPermits(3))) {
            try (Ticket first = locker.acquireAsync("third-shared", options).get()) {
                Locker.Work<Long, RuntimeException> work = Ticket::token;
                require(locker.withLock("third-shared", options, work) > first.token());
            }
        }

        TicketSet set = locker.lockAll(List.of("third-b", "third-a"), PLAIN);
        require(set.tokens().get("third-a") < set.tokens().get("third-b") && TicketSet.KEYS_MAX == 16);
        require(!set.renew().isZero() && !set.renewAsync().get().isZero() && !set.remaining().isZero() && !set.lost().isDone());
        require(set.release() == ReleaseOutcome.RELEASED);
        try (TicketSet second = locker.lockAllAsync(List.of("third-a"), PLAIN).get()) {
            require(second.releaseAsync().get() == ReleaseOutcome.RELEASED);
        }

        Leadership leadership = locker.elect("third-election", "me", MINUTE);
        require(!leadership.remaining().isZero() && !leadership.lost().isDone());
        require(locker.leader("third-election").orElseThrow().token() == leadership.token());
        try (Watch<Optional<Holder>> leaders = locker.watchLeader("third-election")) {
            require(leaders.next().isPresent() && leadership.resign() == ReleaseOutcome.RELEASED && leaders.next().isEmpty());
        }
        locker.elect("third-election", "me").close();
        locker.electAsync("third-election", "me", Leadership.DEFAULT_LEASE).get().resign();
    }

    private static void useOptions() {
        AcquireOptions options = PLAIN.withAskAgain().withLabel("third").withPermits(3).withRenew(MINUTE);
        require(options.askAgain() && options.equals(new AcquireOptions(options.maxWait(), options.lease(), options.workBudget(),
                options.askAgain(), options.label(), options.limit(), options.renew(), options.maxHold())));
    }

    /** It has no default, so a new kind of loss would break it. */
    private static boolean wasRefused(Loss loss) {
        return switch (loss) {
            case REFUSED -> true;
            case EXPIRED, MAX_HOLD -> false;
        };
    }

    private static TicketingException.Reason reasonOf(Callable<?> call) throws Exception {
        try {
            throw new AssertionError(call.call());
        } catch (TicketingException error) {
            return error.reason();
        }
    }

    private static void require(boolean isTrue) {
        if (!isTrue) throw new AssertionError();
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
