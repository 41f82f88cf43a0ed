package ticketing;

import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.KeySpec;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BiPredicate;
import java.util.stream.IntStream;
import javax.net.ServerSocketFactory;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;

/** What users call, over real sockets. No test depends on how long anything takes. */
public class SocketTest {
    private static final AcquireOptions LONG =
            AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(60)).withLease(Duration.ofSeconds(30));
    private static final Path RESOURCES = Path.of("src/test/resources");
    static final Path CERTIFICATE = RESOURCES.resolve("cert.pem");
    private static final BiPredicate<Request, Socket> AS_USUAL = (request, socket) -> false;

    private static Service service(BiPredicate<Request, Socket> answer) throws IOException {
        return new Service(ServerSocketFactory.getDefault(), answer, "secret");
    }

    private static Client client(Service service) {
        return Client.builder(service.address()).authToken("secret").build();
    }

    public void testALockIsTakenHeldAndReleased() throws Exception {
        try (Service service = new Service(); Client client = client(service)) {
            checkLock(client);
        }
    }

    private static void checkLock(Client client) throws InterruptedException {
        Ticket ticket = client.acquire("order-1", LONG);
        Check.equal(ticket.token(), 1L);
        Check.that(ticket.remaining().compareTo(LONG.lease()) < 0, "the lease counts from before");
        Check.fails(TicketingException.Reason.TIMEOUT, () -> client.acquire("order-1", LONG));
        Check.equal(ticket.release(), ReleaseOutcome.RELEASED);
        Check.equal(client.release("order-1", 1), ReleaseOutcome.NOT_CURRENT);
    }

    public void testTlsProvesTheServer() throws Exception {
        try (Service service = new Service(tlsSockets(), AS_USUAL, "secret");
                Client trusting =
                        Client.builder(service.address()).authToken("secret").tls(Tls.trust(CERTIFICATE)).build();
                Client other = Client.builder(service.address()).tls(SSLContext.getDefault()).build()) {
            checkLock(trusting);
            Check.fails(TicketingException.Reason.PROTOCOL, () -> other.acquire("k", LONG));
        }
    }

    /** Returns the sockets of a server with the certificate for tests, which is its own authority. */
    static ServerSocketFactory tlsSockets() throws IOException, GeneralSecurityException {
        String pem = Files.readString(RESOURCES.resolve("key.pem")).replaceAll("-----.*-----", "");
        KeySpec spec = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem));
        PrivateKey key = KeyFactory.getInstance("EC").generatePrivate(spec);
        KeyStore keys = KeyStore.getInstance(KeyStore.getDefaultType());
        keys.load(null, null);
        try (InputStream in = Files.newInputStream(CERTIFICATE)) {
            Certificate certificate = CertificateFactory.getInstance("X.509").generateCertificate(in);
            keys.setKeyEntry("test", key, new char[0], new Certificate[] {certificate});
        }
        KeyManagerFactory managers = KeyManagerFactory.getInstance("PKIX");
        managers.init(keys, new char[0]);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(managers.getKeyManagers(), null, null);
        return context.getServerSocketFactory();
    }

    public void testAWrongAuthTokenIsToldAtOnce() throws Exception {
        try (Service service = new Service(); Client client = Client.connect(service.address())) {
            Check.fails(TicketingException.Reason.AUTH, () -> client.acquire("k", LONG));
        }
    }

    public void testAnInterruptedAcquireIsWithdrawnAndItsGrantGivenBack() throws Exception {
        Thread caller = Thread.currentThread();
        CompletableFuture<Void> isWithdrawn = new CompletableFuture<>();
        BiPredicate<Request, Socket> interrupting =
                (request, socket) -> {
                    if (request.op() != 'A') return false;
                    caller.interrupt();
                    isWithdrawn.join();
                    return false;
                };
        try (Service service = service(interrupting); Client client = client(service)) {
            Check.thrown(InterruptedException.class, () -> client.acquire("k", LONG));
            isWithdrawn.complete(null);
            service.awaitReleased(1);
        }
    }

    public void testACancelledFutureWithdrawsItsRequest() throws Exception {
        CompletableFuture<CompletableFuture<Ticket>> asked = new CompletableFuture<>();
        BiPredicate<Request, Socket> cancelling =
                (request, socket) -> {
                    if (request.op() == 'A') asked.join().cancel(true);
                    return false;
                };
        try (Service service = service(cancelling); Client client = client(service)) {
            asked.complete(client.acquireAsync("k", LONG));
            Check.thrown(CancellationException.class, () -> asked.join().join());
            service.awaitReleased(1);
        }
    }

    public void testManyCallsShareOneConnection() throws Exception {
        try (Service service = new Service(); Client client = client(service)) {
            List<CompletableFuture<ReleaseOutcome>> released =
                    IntStream.range(0, 200)
                            .mapToObj(number -> client.acquireAsync("k" + number, LONG))
                            .map(ticket -> ticket.thenCompose(Ticket::releaseAsync))
                            .toList();
            for (CompletableFuture<ReleaseOutcome> outcome : released) {
                Check.equal(outcome.get(), ReleaseOutcome.RELEASED);
            }
        }
    }

    public void testWorkUnderALockIsFollowedByTheReleaseWhateverBecomesOfIt() throws Exception {
        try (Service service = new Service(); Client client = client(service)) {
            Check.equal(client.withLock("k", LONG, ticket -> "done under " + ticket.token()), "done under 1");
            Check.thrown(
                    IOException.class,
                    () ->
                            client.withLock(
                                    "k",
                                    LONG,
                                    ticket -> {
                                        throw new IOException("the work failed");
                                    }));
            service.awaitReleased(2);
        }
    }

    public void testAnInterruptAfterTheWorkStillAwaitsASlowRelease() throws Exception {
        Thread caller = Thread.currentThread();
        BiPredicate<Request, Socket> slow =
                (request, socket) -> {
                    if (request.op() == 'R' && request.key().equals("k")) caller.interrupt();
                    LockSupport.parkNanos(300_000_000L);
                    return false;
                };
        try (Service service = service(slow); Client client = client(service)) {
            Check.equal(List.of(client.withLock("k", LONG, ticket -> "done"), Thread.interrupted()), List.of("done", true));
        }
    }

    public void testWorkWhoseLockWasLostBeforeItsEndIsNoSuccess() throws Exception {
        try (Service service = new Service(); Client client = client(service)) {
            Check.fails(
                    TicketingException.Reason.LOCK_LOST,
                    () -> client.withLock("k", LONG, ticket -> client.release("k", ticket.token())));
        }
    }

    public void testAClientComesBackToAServerThatWasAway() throws Exception {
        AtomicInteger acquires = new AtomicInteger();
        BiPredicate<Request, Socket> closingOnce =
                (request, socket) -> {
                    if (request.op() == 'R' || acquires.getAndIncrement() > 0) return false;
                    Dialer.close(socket);
                    return true;
                };
        try (Service service = service(closingOnce);
                Client client = client(service)) {
            Check.fails(TicketingException.Reason.INDETERMINATE, () -> client.acquire("k", LONG));
            Check.equal(client.acquire("k", LONG).release(), ReleaseOutcome.RELEASED);
        }
    }

    public void testArgumentsAreCheckedBeforeAnythingIsSent() {
        for (String address : List.of("localhost", "h:0", "h:65536", ":5225")) {
            Check.thrown(IllegalArgumentException.class, () -> Client.connect(address));
        }
        AcquireOptions options = AcquireOptions.DEFAULT;
        for (Check.Step step :
                List.<Check.Step>of(
                        () -> options.withMaxWait(Duration.ofMillis(-1)),
                        () -> options.withMaxWait(Duration.ofMillis(255_001)),
                        () -> options.withLease(Duration.ZERO),
                        () -> options.withLabel("a\nb"),
                        () -> options.withLabel("x".repeat(129)),
                        () -> options.withPermits(0),
                        () -> options.withPermits(1025),
                        () -> options.withRenew().withMaxHold(Duration.ZERO),
                        () -> options.withLease(Duration.ofMillis(250_001)),
                        () -> options.withWorkBudget(Duration.ofMillis(30_001)))) {
            Check.thrown(IllegalArgumentException.class, step);
        }
        var tooLong = Check.thrown(IllegalArgumentException.class, () -> options.withLease(Duration.ofSeconds(251)));
        Check.that(tooLong.getMessage().contains("needs no long lease"), "the error suggests a shorter lease");
    }
}
