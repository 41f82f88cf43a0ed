package ticketing;

import java.nio.ByteBuffer;
import java.util.List;

/**
 * The signs of life in both directions of a session on which an acquire or a watch waits. All methods need the
 * dispatcher's lock. It handles:
 *
 * <ul>
 *   <li>A frozen client, whose acquires would each block their key for a lease. It pings, so the server can drop them.
 *   <li>A connection that died without a reset, as when a firewall has forgotten it. Pings have no reply, so a quiet
 *       connection repeats its hello as a probe. A server at level 4 answers that at once, without a commit
 *       and whatever the identity's rights. At level 1 the probes of {@link Level1} do this job.
 *   <li>A false alarm, which would fail the calls that do not retry. Any received byte counts as an answer, so a server
 *       with a backlog keeps its connection. The silence is counted in ticks, so a pause of this process counts as one.
 *   <li>An outdated connection whose machine was reset. It would never announce that its node now leads, so it gets one
 *       keep-alive, which that machine answers with a reset. Not at once: a former leader may be closing the
 *       connection, and a reset could discard its refusals.
 *   <li>A keep-alive that is never acknowledged. The kernel then stops its own probes, and keeps the dead connection
 *       for minutes, until its node may lead again. So a connection that is still outdated, silent and idle 5 s later
 *       is replaced. That is safe: it has no call to lose, and a healthy node would have announced the new leader.
 * </ul>
 */
final class Heartbeat {
    /** The ns between two ticks, and so between two pings. The server drops waiters after 3 s of silence. */
    private static final long TICK = 500_000_000L;

    /** The quiet ticks before a probe, which takes the place of a ping: 3 s. Every probe costs the leader a write. */
    private static final int PROBE_AFTER_TICKS = 6;

    /** The same for the first request after an idle time, during which the connection may have died. */
    private static final int FIRST_PROBE_AFTER_TICKS = 2;

    /** The ticks for which the answer is awaited: 5 s, as long as a release is tried. */
    private static final int REPLY_TICKS = 10;

    private final Session session;
    private final Time time;
    private final Dispatcher dispatcher;
    private boolean isTicking;
    private boolean isPinging;
    private boolean isPingDue;
    private boolean isProbeDue;
    private boolean isKeepAliveDue;
    private int quietTicks;
    private Time.Timer keepAliveTimer;

    /** True if no byte has arrived since the session became outdated. */
    private boolean isSilent;

    Heartbeat(Session session, Dispatcher dispatcher) {
        this.session = session;
        this.time = dispatcher.time;
        this.dispatcher = dispatcher;
    }

    /** Appends a ping unless the session pings anyway, and starts the heartbeat. */
    void beforeAcquire(ByteBuffer out) {
        if (session.isLevel4 && !isPinging) {
            isPinging = true;
            Frames.putPing(out);
        }
        start();
    }

    /** Notes a request whose reply may take long. */
    void start() {
        if (isTicking || !session.isLevel4) return;
        isTicking = true;
        quietTicks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS;
        time.after(TICK, this::tick);
    }

    void received() {
        quietTicks = 0;
        isSilent = false;
    }

    /** Writes a keep-alive after one tick, if the session is idle then. */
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

    /** Appends the frame that is due. The {@code H} for a probe needs no bookkeeping: a server may push one anyway. */
    void put(ByteBuffer out) {
        if (isProbeDue) Frames.putRelease(out, 0, Frames.keyBytes(Frames.HELLO_KEY));
        else if (isPingDue) Frames.putPing(out);
        else if (isKeepAliveDue) Frames.putKeepAlive(out);
        isPingDue = isProbeDue = isKeepAliveDue = false;
    }

    private void sendKeepAlive() {
        isKeepAliveDue = session.isIdle();
        if (isKeepAliveDue) replaceIfStillSilent(REPLY_TICKS);
        session.write(List.of());
    }

    private void replaceIfStillSilent(int ticksLeft) {
        if (!isSilent) return;
        if (ticksLeft > 0) keepAliveTimer = time.after(TICK, () -> replaceIfStillSilent(ticksLeft - 1));
        else if (session.isIdle()) dispatcher.replaceIfOutdated(session);
    }

    private void tick() {
        boolean hasAcquires = !session.acquires().isEmpty();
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
