package ticketing;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;

/**
 * The frames of the protocol: {@code [op: 1 byte][header][body]\n}. The header's length depends on the op.
 * It is binary and may hold a newline, so it is counted and not searched.
 */
final class Frames {
    static final int KEY_BYTES_MAX = 128;

    /** The longest frame in bytes, without its newline. */
    static final int FRAME_BYTES_MAX = 192;

    /** The same for an op that level 1 lacks. */
    static final int LEVEL_4_FRAME_BYTES_MAX = 512;

    static final int LABEL_BYTES_MAX = 128;
    static final int HOLDER_BYTES_MAX = 64;
    static final int WAIT_SECONDS_MAX = 255;
    static final int HOLDERS_MAX = 1024;

    /** The key of the release that asks a node for its level. */
    static final String HELLO_KEY = "\0level2";

    static final byte NEWLINE = '\n';

    /** Eight bytes of ff. As the token of an {@code s}, it marks an acquire or a look-up. */
    private static final long ALL_ONES = -1;

    private Frames() {}

    /** The bytes are malformed, whatever follows. */
    static final class MalformedFrameException extends Exception {
        private static final long serialVersionUID = 1L;

        MalformedFrameException(String message) {
            super(message);
        }
    }

    /**
     * Returns the bytes of a lock's name.
     *
     * @throws IllegalArgumentException if it is none
     */
    static byte[] keyBytes(String key) {
        return wordBytes("key", key, KEY_BYTES_MAX);
    }

    /** Checks a key and the name of its holder in the same way. */
    static void checkName(String key, String holder) {
        keyBytes(key);
        wordBytes("holder name", holder, HOLDER_BYTES_MAX);
    }

    /** Checks a job's key and the id of a run, which make the key of its record. */
    static void checkRun(String key, String id) {
        wordBytes("key with its @id", key + "@" + id, KEY_BYTES_MAX);
    }

    static byte[] wordBytes(String what, String word, int max) {
        // A carriage return is nearly always left over from the end of a line.
        if (word.indexOf(' ') >= 0 || word.indexOf('\n') >= 0 || word.indexOf('\r') >= 0) {
            throw new IllegalArgumentException("a " + what + " must not contain a space or a line end");
        }
        return lineBytes(what, word, 1, max);
    }

    /**
     * Returns the bytes of a label.
     *
     * @throws IllegalArgumentException if it is none
     */
    static byte[] labelBytes(String label) {
        return lineBytes("label", label, 0, LABEL_BYTES_MAX);
    }

    static byte[] lineBytes(String what, String text, int min, int max) {
        if (text.indexOf('\n') >= 0) throw new IllegalArgumentException("a " + what + " must not contain a newline");
        ByteBuffer encoded;
        try {
            encoded = StandardCharsets.UTF_8.newEncoder().encode(CharBuffer.wrap(text));
        } catch (CharacterCodingException halfCharacter) {
            throw new IllegalArgumentException("a " + what + " must be well-formed text", halfCharacter);
        }
        if (encoded.remaining() < min || encoded.remaining() > max) {
            throw new IllegalArgumentException(
                    "a " + what + " has " + min + " to " + max + " bytes, not " + encoded.remaining());
        }
        byte[] bytes = new byte[encoded.remaining()];
        encoded.get(bytes);
        return bytes;
    }

    /** Appends the frame that releases a grant. */
    static void putRelease(ByteBuffer out, long token, byte[] key) {
        out.put((byte) 'R').putLong(token).put(key).put(NEWLINE);
    }

    /** Appends the frame that asks for a lock under a claim. */
    static void putAcquire(
            ByteBuffer out, int wait, long owner, Call.AcquireRequest request, Claim claim, int attempt) {
        out.put((byte) (request.holder().isEmpty() ? 'a' : 'n'));
        out.put((byte) wait).put((byte) request.leaseSeconds()).putLong(owner);
        claim.put(out.putShort((short) request.options().limit())).putInt(attempt);
        putBody(out, request.key(), request.holder(), request.options().label());
    }

    static void putStep(ByteBuffer out, long owner, Step step) {
        if (step.kind() == Step.Kind.STICK) out.put((byte) 's');
        else out.put((byte) 'u').put((byte) step.kind().number);
        out.putInt((int) step.seconds()).putLong(owner);
        // An acquire has its limit at the end of the claim's 16 bytes.
        if (step.limit() > 0) out.putLong(ALL_ONES).putLong(0).putLong(step.limit());
        else if (step.kind() == Step.Kind.NAME_RUN) out.putLong(0).putLong(ALL_ONES).putLong(ALL_ONES);
        else if (step.grant() == null) Claim.NONE.put(out.putLong(0));
        else step.grant().claim().put(out.putLong(step.grant().token()));
        putBody(out, step.key(), step.name(), step.label());
    }

    /** Appends the frame that asks for the token of a name's grant. */
    static void putLookUpName(ByteBuffer out, long owner, String key, String holder) {
        out.put((byte) 's').putInt(1).putLong(owner).putLong(ALL_ONES).putLong(ALL_ONES).putLong(ALL_ONES);
        putBody(out, key, holder);
    }

    static void putReleaseName(ByteBuffer out, long owner, long token, String key, String holder) {
        putBody(out.put((byte) 'x').putLong(owner).putLong(token), key, holder);
    }

    /** Ends a frame with words that were checked, and leaves out those that are empty. */
    private static void putBody(ByteBuffer out, String key, String... words) {
        out.put(key.getBytes(StandardCharsets.UTF_8));
        for (String word : words) {
            if (!word.isEmpty()) out.put((byte) ' ').put(word.getBytes(StandardCharsets.UTF_8));
        }
        out.put(NEWLINE);
    }

    static void putRenew(ByteBuffer out, int lease, long owner, long token, Claim claim, byte[] key) {
        claim.put(out.put((byte) 'r').put((byte) lease).putLong(owner).putLong(token)).put(key).put(NEWLINE);
    }

    /** Appends the frame that ends the claim's grant with this token, or with token 0 all that the claim has. */
    static void putWithdraw(ByteBuffer out, long owner, long token, Claim claim, byte[] key) {
        claim.put(out.put((byte) 'w').putLong(owner).putLong(token)).put(key).put(NEWLINE);
    }

    static void putKeepAlive(ByteBuffer out) {
        out.put(NEWLINE);
    }

    static void putPing(ByteBuffer out) {
        out.put((byte) 'p').put(NEWLINE);
    }

    static void putWatch(ByteBuffer out, int wait, long owner, long version, byte[] key) {
        out.put((byte) 'o').put((byte) wait).putLong(owner).putLong(version).put(key).put(NEWLINE);
    }

    /** Takes the next frame out of {@code in}. Returns null if it is not complete; then it stays there. */
    static Reply take(ByteBuffer in) throws MalformedFrameException {
        while (in.hasRemaining() && in.get(in.position()) == NEWLINE) in.get(); // A keep-alive.
        if (!in.hasRemaining()) return null;
        int start = in.position();
        char op = (char) (in.get(start) & 0xff);
        int body = start + 1 + headerBytes(op);
        int end = body;
        int max = "HSU+".indexOf(op) >= 0 || Character.isLowerCase(op) ? LEVEL_4_FRAME_BYTES_MAX : FRAME_BYTES_MAX;
        while (end < in.limit() && in.get(end) != NEWLINE && end - start <= max) end++;
        if (end - start > max) throw new MalformedFrameException("a frame is too long");
        if (end >= in.limit()) return null;
        in.position(end + 1);
        return parse(op, in, start + 1, text(in, body, end));
    }

    private static int headerBytes(char op) throws MalformedFrameException {
        return switch (op) {
            case 'A' -> 16;
            case 'T', 'B', 'R', 'N', 'e' -> 8;
            case 'H' -> 1;
            case 'g' -> 20;
            case 'b', 'd' -> 9;
            case 'k' -> 12;
            case 'h' -> 18;
            case 'S' -> 25;
            case 'U' -> 10;
            case 'M', 'L', 'E', '+' -> 0;
            default -> throw new MalformedFrameException("unknown op " + (int) op);
        };
    }

    private static Reply parse(char op, ByteBuffer in, int header, String body)
            throws MalformedFrameException {
        boolean isValid =
                switch (op) {
                    case 'M', 'L', '+' -> !body.isEmpty();
                    case 'E' -> !body.isEmpty() && body.chars().allMatch(c -> c >= ' ' && c <= '~');
                    case 'H' -> body.isEmpty();
                    case 'e' -> body.getBytes(StandardCharsets.UTF_8).length <= LABEL_BYTES_MAX;
                    case 'h' -> isKey(body) && in.getChar(header + 16) <= HOLDERS_MAX;
                    case 'A', 'g' -> isKey(body) && in.getLong(header) != 0;
                    case 'S' -> isKey(body) && in.getLong(header + 8) != 0;
                    case 'U' -> isKey(body.split(" ", 2)[0]);
                    default -> isKey(body);
                };
        if (!isValid) throw new MalformedFrameException("an invalid frame " + op);
        return switch (op) {
            case 'A' -> new Reply.Granted(in.getLong(header), in.getLong(header + 8), body, 0);
            case 'g' -> new Reply.Granted(in.getLong(header), in.getLong(header + 8), body, unsigned(in, header + 16));
            case 'H' -> new Reply.Level(in.get(header) & 0xff);
            case 'b' -> new Reply.Denied(in.getLong(header), Cause.of(in.get(header + 8)), body);
            case 'k' -> new Reply.Renewed(in.getLong(header), unsigned(in, header + 8), body);
            case 'd' -> new Reply.Withdrawn(in.getLong(header), in.get(header + 8) == 1, body);
            case 'h' -> new Reply.Holders(in.getLong(header), in.getLong(header + 8), in.getChar(header + 16), body);
            case 'S' -> new Reply.Stuck(
                    in.getLong(header), in.getLong(header + 8), in.getLong(header + 16), in.get(header + 24) == 1, body);
            case 'U' -> {
                String[] words = body.split(" ", 2);
                String label = in.get(header + 8) == 0 ? null : words.length == 2 ? words[1] : "";
                yield new Reply.Recorded(in.getLong(header), in.get(header + 9) == 1, words[0], label);
            }
            case 'e' -> new Reply.Listed(new Holder(in.getLong(header), body));
            case 'T', 'B' -> new Reply.NotGranted(op == 'B', in.getLong(header), body);
            case 'R', 'N' -> new Reply.Released(op == 'R', in.getLong(header), body);
            case '+' -> new Reply.Attribute(body);
            case 'M' -> new Reply.Moved(body);
            case 'L' -> new Reply.Leader(body);
            default -> new Reply.Refused(body);
        };
    }

    private static long unsigned(ByteBuffer in, int at) {
        return Integer.toUnsignedLong(in.getInt(at));
    }

    private static boolean isKey(String body) {
        int bytes = body.getBytes(StandardCharsets.UTF_8).length;
        return bytes >= 1 && bytes <= KEY_BYTES_MAX && body.indexOf(' ') < 0;
    }

    private static String text(ByteBuffer in, int start, int end) throws MalformedFrameException {
        try {
            ByteBuffer bytes = in.duplicate().limit(end).position(start);
            return StandardCharsets.UTF_8.newDecoder().decode(bytes).toString();
        } catch (CharacterCodingException malformed) {
            throw new MalformedFrameException("text that is not UTF-8");
        }
    }
}
