package ticketing;

import java.io.IOException;
import java.io.InputStream;
import java.lang.System.Logger.Level;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/**
 * Keeps one address connected: dials, reads until the connection ends, dials again. It has a thread of its
 * own.
 *
 * <p>Fault answered: many clients that reconnect at the same time to a node which has just restarted and
 * keep it busy. So there is a random pause before each new dial, which grows with each dial that fails.
 * News that the node there leads ends a pause, as the node can serve now.
 */
final class Connector implements Runnable {
    /** The longest pause after a connection that worked, and after the first dial that failed. */
    private static final long PAUSE_FIRST_MS = 100;

    private static final long PAUSE_MS_MAX = 3200;

    /** The longest pause while a call is pending or a ticket is held. */
    private static final long PAUSE_IN_USE_MS_MAX = 200;

    /** The time in ns after which a connection counts as one that worked, even if nothing was asked. */
    private static final long WORKING_AFTER = 5_000_000_000L;

    /** More than the longest frame has. */
    private static final int READ_BYTES = 16 * 1024;

    private final Dispatcher dispatcher;
    private final int index;
    private final String address;
    private final Dialer dialer;
    private final Semaphore dialNow = new Semaphore(0);
    private volatile boolean isStopped;

    /** True if the files of the credentials are read before the next dial. */
    private boolean isStale;

    Connector(Dispatcher dispatcher, int index, String address, Dialer dialer, boolean isStale) {
        this.isStale = isStale;
        this.dispatcher = dispatcher;
        this.index = index;
        this.address = address;
        this.dialer = dialer;
    }

    /** The node there is said to lead, so dialling it is worthwhile. */
    void dialNow() {
        dialNow.release();
    }

    boolean isStopped() {
        return isStopped;
    }

    void stop() {
        isStopped = true;
        dialer.stop();
        dialNow.release();
    }

    @Override
    public void run() {
        int failures = 0;
        String logged = null;
        while (!isStopped) {
            if (isStale) dialer.rereadCredentials();
            long started = System.nanoTime();
            DisconnectReason reason;
            try {
                Session session = serve(dialer.dial(address, isMute -> dispatcher.setMute(index, isMute)));
                reason = session.endReason;
                if (session.hasServed || System.nanoTime() - started >= WORKING_AFTER) {
                    failures = 0;
                    logged = null;
                }
            } catch (DialException failure) {
                reason = failure.reason;
                synchronized (dispatcher) {
                    dispatcher.unreachable(index, reason);
                    if (dispatcher.stopFollowing(index)) isStopped = true;
                }
            }
            if (isStopped) return;
            // A node that stays down is reported once. A refusal is part of every change of leader.
            String cause = Objects.toString(reason.detail(), reason.kind().name());
            String message = "no connection to " + (cause.startsWith(address) ? cause : address + ": " + cause);
            boolean isReported = message.equals(logged) || reason.kind() == DisconnectReason.Kind.REPLACED;
            Connections.LOG.log(isReported || reason.isRefusal() ? Level.DEBUG : Level.WARNING, message);
            logged = message;
            isStale = reason.isCredentialFault();
            rest(failures, ThreadLocalRandom.current().nextDouble());
            failures++;
        }
    }

    /** Serves calls over a connection until it ends. */
    private Session serve(Dialer.Connection connection) {
        Session session = new SocketLink(dispatcher, connection).start(index);
        Connections.LOG.log(Level.DEBUG, () -> "connected to " + address);
        String detail = address + ": the connection was closed";
        try {
            InputStream in = connection.socket().getInputStream();
            ByteBuffer bytes = ByteBuffer.allocate(READ_BYTES);
            for (;;) {
                int count = in.read(bytes.array(), bytes.position(), bytes.remaining());
                if (count < 0) break;
                bytes.position(bytes.position() + count).flip();
                synchronized (dispatcher) {
                    session.received(bytes);
                }
                bytes.compact();
            }
        } catch (IOException lost) {
            detail = address + ": " + lost.getMessage();
        }
        synchronized (dispatcher) {
            session.end(new DisconnectReason(DisconnectReason.Kind.LOST, detail));
            return session;
        }
    }

    /** Pauses before the next dial. It does so in steps, so a lease never runs out during a long pause. */
    private void rest(int failures, double random) {
        long started = dispatcher.time.now();
        long step = (long) (PAUSE_IN_USE_MS_MAX * (0.5 + 0.5 * random));
        try {
            for (long left = pauseMs(failures, random); left > 0; left -= step) {
                if (dialNow.tryAcquire(Math.min(left, step), TimeUnit.MILLISECONDS)) break;
                if (dispatcher.isDialUrgent(started)) break;
            }
        } catch (InterruptedException impossible) {
            throw new IllegalStateException("this thread is never interrupted", impossible);
        }
        dialNow.drainPermits();
    }

    /** Returns the pause after this many failures. {@code random} is from 0, for the shortest, to 1. */
    static long pauseMs(int failures, double random) {
        if (failures == 0) return (long) (PAUSE_FIRST_MS * random);
        long full = Math.min(PAUSE_MS_MAX, PAUSE_FIRST_MS << Math.min(failures - 1, 16));
        return (long) (full * (0.5 + 0.5 * random));
    }
}
