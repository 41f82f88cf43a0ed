package ticketing;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BiPredicate;
import java.util.stream.IntStream;
import javax.net.ServerSocketFactory;
import javax.net.ssl.ExtendedSSLSession;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;

/** The client where it meets the JVM: pools, processors, the exit, interrupts and TLS. */
public class RuntimeTest {
    private static final AcquireOptions LONG =
            AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(250)).withLease(Duration.ofSeconds(250));

    private static final int MANY = 10_000;

    private static void write(Socket socket, byte[] frame) {
        try {
            socket.getOutputStream().write(frame);
        } catch (IOException lost) {
            throw new UncheckedIOException(lost);
        }
    }

    private static Client client(String address) {
        return Client.builder(address).authToken("secret").build();
    }

    /** Runs a program below in a JVM of its own, which sees this many processors. */
    private static void run(String program, int processors, Service service) throws Exception {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String classes = location(RuntimeTest.class) + System.getProperty("path.separator") + location(Client.class);
        List<String> command =
                List.of(java, "-XX:ActiveProcessorCount=" + processors, "-XX:TieredStopAtLevel=1", "-cp", classes,
                        RuntimeTest.class.getName(), program, service.address());
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes());
        Check.equal(process.waitFor(), 0, output);
    }

    private static Path location(Class<?> type) throws Exception {
        return Path.of(type.getProtectionDomain().getCodeSource().getLocation().toURI());
    }

    public static void main(String[] arguments) throws Exception {
        // It is not closed, like a client in a static field.
        Client client = client(arguments[1]);
        switch (arguments[0]) {
            case "busy-pool" -> workWhileTheCommonPoolIsBusy(client);
            case "many-calls" -> makeManyCalls(client);
            case "many-renewals" -> renewWhileCallbacksBlock(arguments[1]);
            case "hook" -> closeInAShutdownHook(client.acquire("k", LONG));
            default -> client.acquire("k", LONG).close();
        }
    }

    private static void closeInAShutdownHook(Ticket ticket) {
        Runnable late =
                () -> {
                    // By then the client's own hook has found nothing to wait for.
                    LockSupport.parkNanos(500_000_000L);
                    ticket.close();
                };
        Runtime.getRuntime().addShutdownHook(new Thread(late));
    }

    private static void workWhileTheCommonPoolIsBusy(Client client) throws Exception {
        CountDownLatch busy = new CountDownLatch(ForkJoinPool.getCommonPoolParallelism());
        for (long threads = busy.getCount(); threads > 0; threads--) {
            ForkJoinPool.commonPool().submit(() -> {
                busy.countDown();
                return new CountDownLatch(1).await(1, TimeUnit.DAYS);
            });
        }
        busy.await();
        client.acquireAsync("async", LONG).get(60, TimeUnit.SECONDS).releaseAsync().get(60, TimeUnit.SECONDS);
        Locker.Work<Boolean, Exception> work = ticket -> new CountDownLatch(1).await(60, TimeUnit.SECONDS);
        AcquireOptions brief = LONG.withLease(Duration.ofSeconds(1));
        TicketingException.Reason reason;
        // The machine may stand still for longer than the lease.
        do {
            reason = Check.thrown(TicketingException.class, () -> client.withLock("k", brief, work)).reason();
        } while (reason == TicketingException.Reason.INSUFFICIENT_LEASE);
        Check.equal(reason, TicketingException.Reason.LEASE_OVER);
    }

    private static void makeManyCalls(Client client) {
        ThreadMXBean threads = ManagementFactory.getThreadMXBean();
        List<CompletableFuture<Ticket>> calls =
                IntStream.range(0, 10_000).mapToObj(number -> client.acquireAsync("k" + number, LONG)).toList();
        Check.equal(calls.stream().map(call -> call.join().token()).distinct().count(), 10_000L);
        Check.that(threads.getTotalStartedThreadCount() < 100, threads.getTotalStartedThreadCount() + " threads");
    }

    private static void renewWhileCallbacksBlock(String address) throws Exception {
        Client client = Client.builder(address).authToken("secret").build();
        // More callbacks that never return than the pools have threads.
        for (int number = 0; number < 100; number++) {
            Threads.ANSWERS.execute(() -> new Semaphore(0).acquireUninterruptibly());
            Threads.LEASES.execute(() -> new Semaphore(0).acquireUninterruptibly());
        }
        AcquireOptions renewing = LONG.withLease(Duration.ofSeconds(15)).withRenew();
        for (int number = 0; number < MANY; number++) client.acquireAsync("k" + number, renewing);
        // The service grants this once it has seen a renewal for each key.
        client.acquire("renewed", LONG.withRetry());
        long threads = ManagementFactory.getThreadMXBean().getTotalStartedThreadCount();
        Check.that(threads < 100, threads + " threads");
    }

    public void testManyRenewalsNeedFewThreadsAndNoCallbackDelaysThem() throws Exception {
        Set<String> renewed = new HashSet<>();
        List<Request> last = new ArrayList<>();
        BiPredicate<Request, Socket> level4 =
                (request, socket) -> {
                    String key = request.key();
                    if (request.isHello()) {
                        write(socket, Request.reply2('H', "", 1, 4));
                    } else if (key.equals("renewed")) {
                        last.clear();
                        last.add(request);
                    } else if (request.op() == 'a') {
                        // The lease counts from now, however long the request took to arrive.
                        write(socket, Request.reply2('g', key, 4, 250_000, 1, request.owner()));
                    } else if (request.op() == 'r') {
                        renewed.add(key);
                        write(socket, Request.reply2('k', key, 4, 250_000, request.owner()));
                    }
                    if (renewed.size() == MANY && !last.isEmpty()) {
                        write(socket, Request.reply2('g', "renewed", 4, 0, 1, last.remove(0).owner()));
                    }
                    return true;
                };
        try (Service service = new Service(ServerSocketFactory.getDefault(), level4, "secret")) {
            run("many-renewals", 2, service);
        }
    }

    public void testNothingDependsOnTheCommonPool() throws Exception {
        try (Service service = new Service()) {
            run("busy-pool", 4, service);
        }
    }

    public void testManyCallsAtOnceNeedFewThreads() throws Exception {
        try (Service service = new Service()) {
            run("many-calls", 2, service);
        }
    }

    public void testTheExitWaitsForARelease() throws Exception {
        checkReleasedAtExit("exit");
    }

    public void testTheExitWaitsForAReleaseInAShutdownHook() throws Exception {
        checkReleasedAtExit("hook");
    }

    private static void checkReleasedAtExit(String program) throws Exception {
        CountDownLatch first = new CountDownLatch(1);
        // The first release is lost with its connection, so only a JVM that waits can finish it.
        BiPredicate<Request, Socket> losing =
                (request, socket) -> {
                    if (request.op() != 'R' || request.token() == 0 || first.getCount() == 0) return false;
                    first.countDown();
                    Dialer.close(socket);
                    return true;
                };
        try (Service service = new Service(ServerSocketFactory.getDefault(), losing, "secret")) {
            run(program, 2, service);
            Check.that(service.isEmpty(), "the lock is still held");
        }
    }

    public void testAnInterruptedThreadSendsNothing() throws Exception {
        try (Service service = new Service(); Client client = client(service.address())) {
            client.acquire("first", LONG);
            Thread.currentThread().interrupt();
            Check.thrown(InterruptedException.class, () -> client.acquire("interrupted", LONG));
            Check.equal(client.acquire("next", LONG).token(), 2L);
        }
    }

    public void testAShortHostNameIsSentAsTheTlsServerName() throws Exception {
        CompletableFuture<Object> names = new CompletableFuture<>();
        BiPredicate<Request, Socket> noting =
                (request, socket) -> {
                    names.complete(((ExtendedSSLSession) ((SSLSocket) socket).getSession()).getRequestedServerNames());
                    return false;
                };
        try (Service service = new Service(SocketTest.tlsSockets(), noting, "");
                Client client =
                        Client.builder(service.address().replace("127.0.0.1", "localhost"))
                                .tls(Tls.trust(SocketTest.CERTIFICATE))
                                .build()) {
            client.acquire("k", LONG);
            Check.equal(names.join(), List.of(new SNIHostName("localhost")));
        }
    }

    public void testAnUntrustedCertificateIsNamed() throws Exception {
        try (Service service = new Service(SocketTest.tlsSockets(), (request, socket) -> false, "");
                Client client = Client.builder(service.address()).tls(SSLContext.getDefault()).build()) {
            String message = Check.thrown(TicketingException.class, () -> client.acquire("k", LONG)).getMessage();
            Check.that(message.matches("the TLS handshake failed: .*certif.*"), message);
        }
    }

    public void testAConnectionThatEndsInTheTlsHandshakeIsRetried() throws Exception {
        try (ServerSocket server = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
                Client client =
                        Client.builder("127.0.0.1:" + server.getLocalPort()).tls(SSLContext.getDefault()).build()) {
            Runnable closing =
                    () -> {
                        while (!server.isClosed()) {
                            try (Socket socket = server.accept()) {
                                socket.getInputStream().read(new byte[4096]);
                            } catch (IOException closed) {
                                // The client has gone, or the test is over.
                            }
                        }
                    };
            Threads.background("test-close", closing).start();
            AcquireOptions brief = LONG.withMaxWait(Duration.ofSeconds(1));
            Check.fails(TicketingException.Reason.NOT_CONNECTED, () -> client.acquire("k", brief));
        }
    }
}
