package ticketing;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;

/** The bytes of the protocol, against the examples in its description. */
public class ProtocolTest {
    private static String hex(ByteBuffer frame) {
        return HexFormat.of().formatHex(frame.array(), 0, frame.position());
    }

    public void testRequestsHaveTheBytesThatTheProtocolSays() {
        ByteBuffer acquire = ByteBuffer.allocate(200);
        Level1.putAcquire(acquire, 5, 30, 0x1122334455667788L, Frames.keyBytes("order-1"));
        Check.equal(hex(acquire), "41051e11223344556677886f726465722d310a");
        ByteBuffer release = ByteBuffer.allocate(200);
        Frames.putRelease(release, 10, Frames.keyBytes("ä"));
        Check.equal(hex(release), "52000000000000000ac3a40a");
    }

    public void testTheFramesOfLevel2HaveTheBytesThatTheProtocolSays() throws Exception {
        String claimHex = "0102030405060708090a0b0c0d0e0f10";
        Claim claim = new Claim(HexFormat.of().parseHex(claimHex));
        byte[] key = Frames.keyBytes("job");
        AcquireOptions reader = AcquireOptions.DEFAULT.withShared().withLabel("a b");
        ByteBuffer out = ByteBuffer.allocate(512);
        Frames.putRelease(out, 0, Frames.keyBytes(Frames.HELLO_KEY));
        Frames.putAcquire(out, 5, 10, new Call.AcquireRequest("job", reader, 0), claim, 2);
        Frames.putRenew(out, 30, 10, 7, claim, key);
        Frames.putWithdraw(out, 10, 0, claim, key);
        Frames.putWatch(out, 30, 10, 0, key);
        Check.equal(
                hex(out),
                "520000000000000000006c6576656c320a"
                        + ("61051e000000000000000a0400" + claimHex + "000000026a6f62206120620a")
                        + ("721e000000000000000a0000000000000007" + claimHex + "6a6f620a")
                        + ("77000000000000000a0000000000000000" + claimHex + "6a6f620a")
                        + "6f1e000000000000000a00000000000000006a6f620a");
        Map<String, Reply> replies =
                Map.of(
                        "48020a", new Reply.Level(2),
                        "670000000000000007000000000000000a000003e86a6f620a", new Reply.Granted(7, 10, "job", 1000),
                        "62000000000000000a046a6f620a", new Reply.Denied(10, Cause.FORBIDDEN, "job"),
                        "6b000000000000000a000075306a6f620a", new Reply.Renewed(10, 30_000, "job"),
                        "64000000000000000a016a6f620a", new Reply.Withdrawn(10, true, "job"),
                        "68000000000000000a000000000000003300026a6f620a", new Reply.Holders(10, 0x33, 2, "job"),
                        "6500000000000000076120620a", new Reply.Listed(new Holder(7, "a b")));
        for (String frame : replies.keySet()) {
            Check.equal(Frames.take(ByteBuffer.wrap(HexFormat.of().parseHex(frame))), replies.get(frame));
        }
    }

    public void testHeadersMayHoldNewlinesAndFramesComeInPieces() throws Exception {
        ByteArrayOutputStream sent = new ByteArrayOutputStream();
        sent.write("\n\n".getBytes(StandardCharsets.US_ASCII));
        sent.write(Request.reply('A', "k", 0x0a0a0a0a0a0a0a0aL, 10));
        sent.write('\n');
        sent.write(Request.reply('N', "k", 10));
        sent.write(Request.reply('L', "host:5225"));
        ByteBuffer buffer = ByteBuffer.allocate(200);
        List<Reply> replies = new ArrayList<>();
        for (byte next : sent.toByteArray()) {
            buffer.put(next).flip();
            Reply reply = Frames.take(buffer);
            if (reply != null) replies.add(reply);
            buffer.compact();
        }
        Check.equal(
                replies,
                List.of(
                        new Reply.Granted(0x0a0a0a0a0a0a0a0aL, 10, "k", 0),
                        new Reply.Released(false, 10, "k"),
                        new Reply.Leader("host:5225")));
    }

    public void testMalformedFramesAreRefused() throws Exception {
        byte[] notUtf8 = Request.reply('T', "k", 1);
        notUtf8[9] = (byte) 0xff;
        for (byte[] frame :
                List.of(
                        new byte[] {'x'},
                        Request.reply('A', "k", 0, 1),
                        Request.reply('T', "", 1),
                        Request.reply('T', "a b", 1),
                        Request.reply('T', "k".repeat(129), 1),
                        notUtf8,
                        Request.reply('L', ""),
                        Request.reply('L', "h".repeat(192)),
                        ("L" + "h".repeat(192)).getBytes(StandardCharsets.US_ASCII),
                        Request.reply('E', ""),
                        Request.reply('E', "ä"))) {
            Check.thrown(
                    Frames.MalformedFrameException.class, () -> Frames.take(ByteBuffer.wrap(frame)));
        }
        Check.that(Frames.take(ByteBuffer.wrap(Request.reply('L', "h".repeat(191)))) != null, "191 fit");
    }

    public void testKeysAreCheckedBeforeTheyAreSent() {
        for (String key : List.of("k", "ä".repeat(64), "\t")) Frames.keyBytes(key);
        for (String key : List.of("", "a b", "a\n", "a\r", "ä".repeat(65), "\ud800")) {
            Check.thrown(IllegalArgumentException.class, () -> Frames.keyBytes(key));
        }
    }

    public void testTheProofOfTheAuthTokenIsThatOfTheProtocolsExample() {
        byte[] proof = Handshake.proof("secret".getBytes(StandardCharsets.UTF_8), "aB3dEf_g");
        String line = new String(proof, StandardCharsets.US_ASCII);
        Check.equal(line, "WvDLEd0VIA9cVatiwxXYXRGMDSXw0ibHllLgAMBffdg\n");
    }

    public void testAChallengeIsToldFromAnErrorAndFromAnythingElse() throws Exception {
        ByteArrayInputStream challenge = in("SHA-256 aB3dEf_g\nE");
        Check.equal(Handshake.readNonce(challenge), "aB3dEf_g");
        Check.equal(challenge.read(), (int) 'E', "what follows is not taken");
        for (String line : List.of("Enot_active\n", "SHA-256", "")) {
            Check.equal(refusal(line), DisconnectReason.Kind.LOST, line);
        }
        for (String line : List.of("SHA-256 aB3\n", "HTTP/1.1 400 Bad Request\r\n", "x".repeat(257))) {
            Check.equal(refusal(line), DisconnectReason.Kind.PROTOCOL, line);
        }
    }

    private static DisconnectReason.Kind refusal(String text) {
        return Check.thrown(DialException.class, () -> Handshake.readNonce(in(text))).reason.kind();
    }

    private static ByteArrayInputStream in(String text) {
        return new ByteArrayInputStream(text.getBytes(StandardCharsets.US_ASCII));
    }
}
