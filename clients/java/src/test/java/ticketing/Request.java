package ticketing;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** A client's frame. A field that its op lacks is 0 or empty. The {@code token} of a watch is its version. */
record Request(
        char op,
        int waitSeconds,
        int lease,
        long owner,
        long token,
        String key,
        int limit,
        String claim,
        int attempt,
        String label,
        String attributes) {
    static int headerBytes(int op) {
        if (op == 'x') return 16;
        return Map.of('A', 10, 'R', 8, 'a', 32, 'r', 33, 'w', 32, 'o', 17, 'p', 0, 'n', 32, 's', 36, 'u', 37).get((char) op);
    }

    /** Takes the next frame, which must be whole, out of {@code in}. */
    static Request take(ByteBuffer in) {
        int first = in.position();
        while (in.get(in.position()) == '+') {
            while (in.get() != '\n') {}
        }
        String attributes = new String(in.array(), first, in.position() - first, StandardCharsets.UTF_8);
        char op = (char) in.get();
        int waitSeconds = isAmong(op, "Aano") ? in.get() & 0xff : 0;
        int lease = isAmong(op, "Aanr") ? in.get() & 0xff : 0;
        if (op == 'u') in.get();
        if (isAmong(op, "su")) lease = in.getInt();
        long owner = isAmong(op, "Rp") ? 0 : in.getLong();
        long token = isAmong(op, "Rrwosux") ? in.getLong() : 0;
        int limit = isAmong(op, "an") ? in.getShort() : 0;
        String claim = isAmong(op, "anrwsu") ? in.getLong() + "/" + in.getLong() : "";
        int attempt = isAmong(op, "an") ? in.getInt() : 0;
        int start = in.position();
        while (in.get() != '\n') {}
        String[] body = new String(in.array(), start, in.position() - 1 - start, StandardCharsets.UTF_8).split(" ", 2);
        String label = body.length > 1 ? body[1] : "";
        return new Request(op, waitSeconds, lease, owner, token, body[0], limit, claim, attempt, label, attributes);
    }

    private static boolean isAmong(char op, String ops) {
        return ops.indexOf(op) >= 0;
    }

    boolean isHello() {
        return key.equals(Frames.HELLO_KEY);
    }

    /** Returns a server's frame at level 4, whose header ends with {@code detail} in so many bytes. */
    static byte[] reply2(char op, String text, int detailBytes, int detail, long... numbers) {
        byte[] plain = reply(op, text, numbers);
        int at = 1 + 8 * numbers.length;
        ByteBuffer frame = ByteBuffer.allocate(plain.length + detailBytes).put(plain, 0, at);
        frame.put(ByteBuffer.allocate(4).putInt(detail).array(), 4 - detailBytes, detailBytes);
        return frame.put(plain, at, plain.length - at).array();
    }

    /** Returns a server's frame: its op, its numbers and its text. */
    static byte[] reply(char op, String text, long... numbers) {
        byte[] body = (text + "\n").getBytes(StandardCharsets.UTF_8);
        ByteBuffer frame = ByteBuffer.allocate(1 + 8 * numbers.length + body.length).put((byte) op);
        for (long number : numbers) frame.putLong(number);
        return frame.put(body).array();
    }
}
