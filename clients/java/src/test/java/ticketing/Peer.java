package ticketing;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/** The server's end of a connection in memory. It answers a hello itself, unless its level is 0. */
final class Peer implements Link {
    Session session;
    boolean isClosed;
    boolean isReset;

    /** True if the test gets the pings too. */
    boolean showsPings;

    /** True if it does not even answer a hello. */
    boolean isFrozen;

    private final ManualTime time;
    private final int level;
    private final long roundTripMs;
    private final List<Request> requests = new ArrayList<>();

    Peer(ManualTime time, int level, long roundTripMs) {
        this.time = time;
        this.level = level;
        this.roundTripMs = roundTripMs;
    }

    @Override
    public void send(ByteBuffer bytes) {
        while (bytes.hasRemaining()) {
            Request request = Request.take(bytes);
            if (request.op() == 'p' && !showsPings) continue;
            if (!request.isHello() || level == 0 || isFrozen) requests.add(request);
            else time.after(roundTripMs * 1_000_000, level == 1 ? () -> answer('N', request) : () -> offer(level));
        }
        time.after(0, () -> session.written());
    }

    @Override
    public void close() {
        isClosed = true;
    }

    @Override
    public void reset() {
        isClosed = isReset = true;
    }

    /** Returns the requests that came and were not returned before. */
    List<Request> take() {
        time.passMs(0);
        List<Request> taken = List.copyOf(requests);
        requests.clear();
        return taken;
    }

    /** Returns the only request that came. */
    Request next(char op) {
        List<Request> taken = take();
        Check.equal(taken.size(), 1, "request: " + taken);
        Check.equal(taken.get(0).op(), op);
        return taken.get(0);
    }

    void say(char op, String text, long... numbers) {
        session.received(ByteBuffer.wrap(Request.reply(op, text, numbers)));
    }

    void grant(long token, Request acquire) {
        if (acquire.op() == 'A') say('A', acquire.key(), token, acquire.owner());
        else grant(token, acquire, 0);
    }

    void grant(long token, Request acquire, int waitedMs) {
        send(Request.reply2('g', acquire.key(), 4, waitedMs, token, acquire.owner()));
    }

    void offer(int level) {
        send(Request.reply2('H', "", 1, level));
    }

    void deny(Request request, Cause cause) {
        send(Request.reply2('b', request.key(), 1, cause.ordinal(), request.owner()));
    }

    void renewed(Request renewal, int leaseMs) {
        send(Request.reply2('k', renewal.key(), 4, leaseMs, renewal.owner()));
    }

    /** Answers an {@code s} with the name's grant, which has no end, as a server in single mode does. */
    void stuck(long token, Request request) {
        send(Request.reply2('S', request.key(), 1, 0, request.owner(), token, -1));
    }

    void withdrawn(Request withdrawal) {
        send(Request.reply2('d', withdrawal.key(), 1, 0, withdrawal.owner()));
    }

    void released(Request withdrawal) {
        send(Request.reply2('d', withdrawal.key(), 1, 1, withdrawal.owner()));
    }

    void list(Request watch, long version, Holder... holders) {
        send(Request.reply2('h', watch.key(), 2, holders.length, watch.owner(), version));
        for (Holder holder : holders) say('e', holder.label(), holder.token());
    }

    void send(byte[] frame) {
        session.received(ByteBuffer.wrap(frame));
    }

    /** Refuses an acquire with {@code T} or {@code B}. */
    void refuse(char op, Request acquire) {
        say(op, acquire.key(), acquire.owner());
    }

    /** Answers a release with {@code R} or {@code N}. */
    void answer(char op, Request release) {
        say(op, release.key(), release.token());
    }

    /** The connection is lost. */
    void lose() {
        session.end(new DisconnectReason(DisconnectReason.Kind.LOST));
    }
}
