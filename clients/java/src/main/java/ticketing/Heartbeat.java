package ticketing;

import java.nio.ByteBuffer;
import java.util.List;

/**
 * Checks both directions of a {@link Session} while an acquire or a watch waits on it. A timer <i>ticks</i> every
 * 500 ms, and marks a frame as due. The session then writes it through {@link #put}. All methods need the dispatcher's
 * lock.
 *
 * <p>There are three frames, each for one fault:
 *
 * <ul>
 *   <li>A <i>ping</i> shows the server that the client is alive, and has no reply. When the pings stop, the server
 *       drops the client's queued acquires. Otherwise each acquire of a frozen client would block its key for a lease.
 *   <li>A <i>probe</i> finds a connection that died without a reset, as when a firewall has forgotten it. After 3 s
 *       without a byte, the session repeats its hello, the request for the protocol level. A server at level 4 replies
 *       at once, without a commit and whatever the identity's rights. After another 5 s of silence the connection is
 *       replaced. At level 1 the probes of {@link Level1} do this job.
 *   <li>A <i>keep-alive</i> tests an idle session that is <i>outdated</i>: its last announcement names a former leader
 *       (see {@link Routes}). If its machine has rebooted, this dead connection would never announce that its node now
 *       leads. That machine answers the keep-alive with a reset, and the client reconnects.
 * </ul>
 *
 * <p>A false alarm would fail the calls that do not retry. So any received byte counts as a reply, and a server that is
 * still sending earlier replies keeps its connection. Silence is counted in ticks, so a long pause of this process
 * counts as a single tick.
 */
final class Heartbeat {
    /** The ns between two ticks, and so between two pings. The server drops waiters after 3 s of silence. */
    private static final long TICK = 500_000_000L;

    /** The quiet ticks before a probe replaces a ping: 3 s. Probes are rare because the leader must reply to each. */
    private static final int PROBE_AFTER_TICKS = 6;

    /** The quiet ticks before the first probe after an idle time, during which the connection may have died: 1 s. */
    private static final int FIRST_PROBE_AFTER_TICKS = 2;

    /** The ticks to wait for a byte after a probe or a keep-alive: 5 s, as long as a release is retried. */
    private static final int REPLY_TICKS = 10;

    private final Session session;
    private final Time time;
    private final Dispatcher dispatcher;
    /** True while the next tick is scheduled. */
    private boolean isTicking;
    /** True from the ping before an acquire until a tick finds no acquire waiting. */
    private boolean isPinging;
    // These three mark the frames that wait for the session's next write.
    private boolean isPingDue;
    private boolean isProbeDue;
    private boolean isKeepAliveDue;
    /** The ticks since the last received byte. {@link #start} sets it ahead, so that the first probe comes sooner. */
    private int quietTicks;
    private Time.Timer keepAliveTimer;

    /** True if no byte has arrived since the session became outdated. */
    private boolean isSilent;

    Heartbeat(Session session, Dispatcher dispatcher) {
        this.session = session;
        this.time = dispatcher.time;
        this.dispatcher = dispatcher;
    }

    /**
     * Starts the heartbeat for an acquire, and appends a ping unless the session is already pinging. The server only
     * drops the acquires of a silent client after it has received a first ping.
     */
    void beforeAcquire(ByteBuffer out) {
        if (session.isLevel4 && !isPinging) {
            isPinging = true;
            Frames.putPing(out);
        }
        start();
    }

    /** Starts the ticks, for a request whose reply may take long. Below protocol level 4 it does nothing. */
    void start() {
        if (isTicking || !session.isLevel4) return;
        isTicking = true;
        quietTicks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS;
        time.after(TICK, this::tick);
    }

    /** Notes that bytes have arrived, so the connection is alive. */
    void received() {
        quietTicks = 0;
        isSilent = false;
    }

    /**
     * Handles a session that has become outdated. The keep-alive follows after one tick, if the session is idle then.
     * It is not sent at once, because a former leader may be closing the connection, and a reset could discard its
     * refusals.
     */
    void scheduleKeepAlive() {
        cancelKeepAlive();
        isSilent = true;
        keepAliveTimer = time.after(TICK, this::sendKeepAlive);
    }

    void cancelKeepAlive() {
        if (keepAliveTimer != null) keepAliveTimer.cancel();
    }

    boolean isDue() {
        return isPingDue || isProbeDue || isKeepAliveDue;
    }

    /**
     * Appends at most one due frame: a probe also serves as a ping, and either serves as a keep-alive. The reply to a
     * probe is not tracked, because it only states the protocol level, which a server may send at any time.
     */
    void put(ByteBuffer out) {
        // A hello is written as a release of token 0 with a special key.
        if (isProbeDue) Frames.putRelease(out, 0, Frames.keyBytes(Frames.HELLO_KEY));
        else if (isPingDue) Frames.putPing(out);
        else if (isKeepAliveDue) Frames.putKeepAlive(out);
        isPingDue = isProbeDue = isKeepAliveDue = false;
    }

    private void sendKeepAlive() {
        isKeepAliveDue = session.isIdle();
        if (isKeepAliveDue) replaceIfStillSilent(REPLY_TICKS);
        // With no calls to send, the session writes only what is due.
        session.write(List.of());
    }

    /**
     * Replaces the session if it is still outdated, silent and idle after {@code ticksLeft} more ticks.
     *
     * <p>Handles: a keep-alive that is never acknowledged. While sent bytes are unacknowledged, the kernel suspends
     * TCP's own keep-alive, and retransmits for minutes. By then the node behind this dead connection may lead again.
     * Replacing it is safe: it has no call to lose, and a healthy node would have announced the new leader.
     */
    private void replaceIfStillSilent(int ticksLeft) {
        if (!isSilent) return;
        if (ticksLeft > 0) keepAliveTimer = time.after(TICK, () -> replaceIfStillSilent(ticksLeft - 1));
        else if (session.isIdle()) dispatcher.replaceIfOutdated(session);
    }

    /** Sends a ping or a probe, or gives up a connection that ignored the probe. The ticks end when nothing waits. */
    private void tick() {
        boolean hasAcquires = !session.acquires().isEmpty();
        // A watch blocks no key, so it needs probes but no pings.
        isPinging = isPingDue = hasAcquires;
        isTicking = session.endReason == null && (hasAcquires || session.queries.hasWatches());
        if (!isTicking) return;
        if (++quietTicks >= PROBE_AFTER_TICKS + REPLY_TICKS) {
            dispatcher.foundDead(session);
            return;
        }
        isProbeDue |= quietTicks == PROBE_AFTER_TICKS;
        time.after(TICK, this::tick);
        session.write(List.of());
    }
}
