package ticketing;

import java.nio.ByteBuffer;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;

/**
 * Adapts a session to a leader at protocol level 1, which has no claims and no renewal. A leader that offers level 2 or 3
 * is treated the same. All methods need the dispatcher's lock.
 *
 * <p>Its grant does not report how long it waited, so the lease counts from the latest moment that is surely before
 * the grant. The server decides in the order in which it answers. So if a release is answered before the grant, it was
 * also sent before the grant. While an acquire waits and no release is in flight anyway, a probe is sent each second: a
 * release of token 0, which changes nothing.
 */
final class Level1 {
    private static final long PROBE_INTERVAL = 1_000_000_000L;

    private final Session session;
    private final Time time;
    private boolean isProbing;

    Level1(Session session, Time time) {
        this.session = session;
        this.time = time;
    }

    /** Appends the frame that asks for a lock. {@code wait} and {@code lease} are in seconds. */
    static void putAcquire(ByteBuffer out, int wait, int lease, long owner, byte[] key) {
        out.put((byte) 'A').put((byte) wait).put((byte) lease).putLong(owner).put(key).put(Frames.NEWLINE);
    }

    /**
     * Releases by token alone. It sends nothing for a lost grant: a single server that has restarted may have given the
     * same token to the next holder.
     */
    static CompletableFuture<ReleaseOutcome> release(Backend backend, Grant grant, boolean isLost) {
        if (isLost) return CompletableFuture.completedFuture(ReleaseOutcome.NOT_CURRENT);
        return backend.release(grant.key(), grant.token());
    }

    /** Appends an acquire without its claim and its label, if the node needs that. Returns whether it did. */
    boolean put(ByteBuffer out, Call.Acquire call, int wait) {
        if (session.isLevel4) return false;
        putAcquire(out, wait, call.request.leaseSeconds(), call.owner, call.keyBytes);
        if (!isProbing) time.after(PROBE_INTERVAL, this::keepProbing);
        isProbing = true;
        return true;
    }

    /** Returns the grant for an acquire without a claim. It is a plain lease, even if the call would have liked to renew it. */
    Grant grant(Call.Acquire call, long token) {
        ClockReading since = session.hasAnsweredSince(call.sentAt) ? session.answered : call.sentAt;
        return call.request.unrenewed().grant(token, OptionalInt.empty(), since, null);
    }

    private void keepProbing() {
        // A level never falls, so an acquire without a claim is among the oldest.
        isProbing = session.endReason == null && session.acquires().stream().limit(1).anyMatch(call -> !call.isClaimed);
        if (!isProbing) return;
        session.probe();
        time.after(PROBE_INTERVAL, this::keepProbing);
    }
}
