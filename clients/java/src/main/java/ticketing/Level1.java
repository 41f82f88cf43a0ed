package ticketing;

import java.nio.ByteBuffer;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;

/**
 * Adapts a {@link Session} to a leader at protocol level 1, which has only plain locks: no labels, no renewal, and no
 * {@link Claim}, the secret that identifies an acquire. A leader that offers level 2 or 3 is treated the same. All
 * methods need the dispatcher's lock.
 *
 * <p>A grant at that level does not report how long it waited. Counting its lease from the request would waste the
 * whole wait. So while an acquire waits, the session sends a <i>probe</i> each second, unless a release is in flight
 * anyway. A probe is a release of token 0, which changes nothing.
 *
 * <p>The server replies in the order in which it decides. So if the reply to a release arrives before the grant, that
 * release was sent before the lock was granted. Suppose that an acquire is sent at 0 s, probes at 1, 2 and 3 s get
 * their replies, and the grant arrives at 3.4 s. The lease then counts from 3 s.
 */
final class Level1 {
    private static final long PROBE_INTERVAL = 1_000_000_000L;

    private final Session session;
    private final Time time;
    /** True while the timer for the next probe is set. */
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

    /**
     * Appends an acquire without its claim and its label, if the session is below level 4, and starts the probes.
     * Returns false if the session is at level 4, where the caller must write the request itself.
     */
    boolean put(ByteBuffer out, Call.Acquire call, int wait) {
        if (session.isLevel4) return false;
        putAcquire(out, wait, call.request.leaseSeconds(), call.owner, call.keyBytes);
        if (!isProbing) time.after(PROBE_INTERVAL, this::keepProbing);
        isProbing = true;
        return true;
    }

    /**
     * Returns the grant for an acquire that was sent without a claim. Its lease counts from when the newest answered
     * release was sent ({@code session.answered}), or from the acquire if that was sent later. It is never renewed,
     * even for {@code withLock}.
     */
    Grant grant(Call.Acquire call, long token) {
        ClockReading since = session.hasAnsweredSince(call.sentAt) ? session.answered : call.sentAt;
        return call.request.unrenewed().grant(token, OptionalInt.empty(), since, null);
    }

    /** Sends a probe each second, for as long as an acquire without a claim is waiting. */
    private void keepProbing() {
        // A session's level never falls, so if any acquire lacks a claim, the oldest one does.
        isProbing = session.endReason == null && session.acquires().stream().limit(1).anyMatch(call -> !call.isClaimed);
        if (!isProbing) return;
        session.probe();
        time.after(PROBE_INTERVAL, this::keepProbing);
    }
}
