package ticketing;

import java.net.URLDecoder;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** Files and variables as people write them. */
public class InputTest {
    private static final Path EXAMPLES = Path.of("..", "input-examples.txt");

    /** Bytes are Latin-1 strings here, which keeps each as it is. */
    private static String decode(String percentEncoded) {
        return URLDecoder.decode(percentEncoded.replace("+", "%2B"), StandardCharsets.ISO_8859_1);
    }

    private static String read(String kind, String input, Path file) throws Exception {
        byte[] bytes = input.getBytes(StandardCharsets.ISO_8859_1);
        String value = new String(bytes, StandardCharsets.UTF_8);
        Files.write(file, bytes);
        try {
            return switch (kind) {
                case "token-file" -> token("TICKETING_AUTH_TOKEN_FILE", file.toString());
                case "token" -> token("TICKETING_AUTH_TOKEN", value);
                case "addresses" -> String.join(",", new Environment(Map.of("TICKETING_ADDRS", value)).addresses());
                case "switch" -> new Environment(Map.of("TICKETING_FOLLOW", value)).followsLeader().toString();
                default -> throw new AssertionError("unknown kind " + kind);
            };
        } catch (IllegalArgumentException refused) {
            return "-";
        }
    }

    private static String token(String variable, String value) {
        return new String(new Environment(Map.of(variable, value)).authToken(), StandardCharsets.ISO_8859_1);
    }

    private static void checkExamples(List<String> lines) throws Exception {
        Check.that(!lines.isEmpty(), "there are examples");
        Path file = Files.createTempFile("ticketing-test", "");
        try {
            List<String> wrong = new ArrayList<>();
            for (String line : lines) {
                String[] fields = line.split(" ", 4);
                if (!read(fields[0], decode(fields[1]), file).equals(decode(fields[2]))) wrong.add(line);
            }
            Check.equal(wrong, List.of());
        } finally {
            Files.delete(file);
        }
    }

    public void testEverySharedExampleOfInputIsRead() throws Exception {
        checkExamples(Files.readAllLines(EXAMPLES).stream().filter(line -> !line.isEmpty() && !line.startsWith("#")).toList());
    }

    public void testAVariableOfOnlyASpaceStaysAsItIs() throws Exception {
        checkExamples(List.of("token %20 %20 only a space"));
    }

    public void testAnAmbiguousLineIsNamedButNotQuoted() {
        byte[] file = "# rotated\r\nfirst\r\n#s3cret\r\n".getBytes(StandardCharsets.UTF_8);
        String message = Check.thrown(IllegalArgumentException.class, () -> Input.firstToken(file)).getMessage();
        Check.that(message.startsWith("line 3 ") && !message.contains("s3cret"), message);
    }

    public void testARereadTokenFileFollowsTheSameRules() throws Exception {
        Path file = Files.createTempFile("ticketing-test", "");
        try {
            Credentials old = new Credentials("old".getBytes(StandardCharsets.UTF_8), null, file, null);
            for (var example : Map.of("\ufeff# rotated\r\n\"new\" \r\n", "new", "# none yet\n", "old").entrySet()) {
                Files.writeString(file, example.getKey());
                Check.equal(new String(old.reread().authToken(), StandardCharsets.UTF_8), example.getValue());
            }
        } finally {
            Files.delete(file);
        }
    }

    public void testACaFileMayHaveAnyUsualEncoding() throws Exception {
        String pem = Files.readString(SocketTest.CERTIFICATE);
        List<byte[]> files = new ArrayList<>();
        for (Charset encoding : List.of(StandardCharsets.UTF_8, StandardCharsets.UTF_16LE, StandardCharsets.UTF_16BE)) {
            files.add(("\ufeff" + pem.replace("\n", "\r\n")).getBytes(encoding));
        }
        files.add(pem.replace("\n", "\r").getBytes(StandardCharsets.UTF_8));
        files.add(("# ge\u00e4ndert\n" + pem).getBytes(StandardCharsets.ISO_8859_1));
        try (var in = Files.newInputStream(SocketTest.CERTIFICATE)) {
            files.add(CertificateFactory.getInstance("X.509").generateCertificate(in).getEncoded());
        }
        Path file = Files.createTempFile("ticketing-test", "");
        try (Service service = new Service(SocketTest.tlsSockets(), (request, socket) -> false, "")) {
            for (byte[] contents : files) {
                try (Client client = Client.builder(service.address()).caFile(Files.write(file, contents)).build()) {
                    client.waitReady(Duration.ofSeconds(60));
                }
            }
        } finally {
            Files.delete(file);
        }
    }
}
