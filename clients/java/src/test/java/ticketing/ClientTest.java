package ticketing;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.BiPredicate;
import java.util.function.Consumer;
import javax.net.ServerSocketFactory;

/** Following the leader, credentials in files, and the variables. */
public class ClientTest {
    private static final AcquireOptions LONG =
            AcquireOptions.DEFAULT.withMaxWait(Duration.ofSeconds(60)).withLease(Duration.ofSeconds(30));

    public void testAClientThatFollowsIsReadyAtTheLeaderThatANodeNames() throws Exception {
        try (Log log = new Log();
                Service leader = new Service();
                Service follower = new Service(ServerSocketFactory.getDefault(), referringTo(leader), "secret");
                Client staying = Client.builder(follower.address()).authToken("secret").build();
                Client following = Client.builder(follower.address()).authToken("secret").followLeader(true).build()) {
            Check.fails(TicketingException.Reason.NO_LEADER, () -> staying.waitReady(Duration.ofSeconds(2)));
            following.waitReady(Duration.ofSeconds(60));
            log.await("connected to " + leader.address());
        }
    }

    public void testAClientWithTlsRereadsItsAuthoritiesAndFollowsUnlessItMustNot() throws Exception {
        Path file = Files.createTempFile("ticketing-test", "");
        Files.write(file, Files.readAllBytes(SocketTest.CERTIFICATE.resolveSibling("other.pem")));
        try (Log log = new Log();
                Service leader = new Service(SocketTest.tlsSockets(), (request, socket) -> false, "");
                Service follower = new Service(SocketTest.tlsSockets(), referringTo(leader), "");
                Client client =
                        Client.fromEnv(Map.of("TICKETING_ADDRS", follower.address(), "TICKETING_CA", "" + file))) {
            Check.fails(TicketingException.Reason.PROTOCOL, () -> client.acquire("k", LONG));
            Files.write(file, Files.readAllBytes(SocketTest.CERTIFICATE));
            Check.eventually(
                    "the leader grants the lock",
                    () -> client.acquireAsync("k", LONG).thenAccept(Ticket::close).handle((x, e) -> e == null).get());
            try (Client staying = Client.builder(follower.address()).caFile(file).followLeader(false).build()) {
                staying.acquireAsync("k", LONG);
                log.await(leader.address() + ", which is not among the addresses: add it, or set followLeader");
            }
        } finally {
            Files.delete(file);
        }
    }

    public void testTheTokenFileIsReadAgainAfterARefusal() throws Exception {
        Path file = Files.writeString(Files.createTempFile("ticketing-test", ""), "secret");
        try (Service service = new Service();
                Client client =
                        Client.fromEnv(Map.of("TICKETING_ADDRS", service.address(), "TICKETING_AUTH_TOKEN_FILE", "" + file))) {
            Ticket ticket = client.acquire("k", LONG.withLease(Duration.ofSeconds(250)));
            Files.writeString(file, "");
            service.authToken = "new";
            service.disconnect();
            // With growing pauses these dials take more than a minute.
            Check.eventually("a holder dials often", () -> service.connections() > 45);
            Files.writeString(file, "new");
            client.acquire("other", LONG.withRetry()).close();
            ticket.close();
        } finally {
            Files.delete(file);
        }
    }

    private static BiPredicate<Request, Socket> referringTo(Service leader) {
        return (request, socket) -> {
            try {
                socket.getOutputStream().write(Request.reply('M', leader.address()));
            } catch (IOException lost) {
                throw new UncheckedIOException(lost);
            }
            return true;
        };
    }

    public void testTheVariablesOfTheCommandLineAreRead() throws Exception {
        Path file = Files.writeString(Files.createTempFile("ticketing-test", ""), "\nnew\r\nold\n");
        try {
            Environment good =
                    new Environment(
                            Map.of(
                                    "TICKETING_ADDRS", "a:1, b:2",
                                    "TICKETING_AUTH_TOKEN_FILE", file.toString(),
                                    "TICKETING_CA", "",
                                    "TICKETING_FOLLOW", "true"));
            Check.equal(List.of(good.addresses()), List.of("a:1", "b:2"));
            Check.equal(new String(good.authToken()), "new");
            Check.that(good.followsLeader() && good.tls() == null, "it follows, without TLS");
            checkNamed("TICKETING_ADDRS", "http://a:1", Environment::addresses);
            checkNamed("TICKETING_FOLLOW", "maybe", Environment::followsLeader);
            checkNamed("TICKETING_CA", file.toString(), Environment::tls);
            checkNamed("TICKETING_AUTH_TOKEN_FILE", file + ".missing", Environment::authToken);
            Map<String, String> both = Map.of("TICKETING_AUTH_TOKEN", "a", "TICKETING_AUTH_TOKEN_FILE", "" + file);
            Check.thrown(IllegalArgumentException.class, new Environment(both)::authToken);
        } finally {
            Files.delete(file);
        }
    }

    public void testPrintingASettingShowsNoToken() throws Exception {
        try (Log log = new Log(); Service service = new Service()) {
            Client.Builder builder = Client.builder(service.address()).authToken("s3cret");
            try (Client client = builder.build()) {
                Exception refused = Check.thrown(TicketingException.class, () -> client.acquire("k", LONG));
                Check.that(!(builder + " " + client + refused).contains("s3cret") && log.count("s3cret") == 0, "it is hidden");
            }
        }
    }

    private static void checkNamed(String name, String bad, Consumer<Environment> read) {
        Check.Step reading = () -> read.accept(new Environment(Map.of(name, bad)));
        String message = Check.thrown(IllegalArgumentException.class, reading).getMessage();
        Check.that(message.startsWith(name + " is "), message);
    }
}
