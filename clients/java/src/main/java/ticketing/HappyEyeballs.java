package ticketing;

import java.net.InetAddress;
import java.net.Socket;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/**
 * Connects to whichever IP address of a host name works first, as in RFC 8305. {@link Dialer} creates one of these for
 * each dial. Here an <i>attempt</i> is the try to connect to one IP address.
 *
 * <p>Handles: a first address that never replies, and would delay every dial. The second attempt starts 250 ms after
 * the first, while that continues. The first to succeed wins, and the others' sockets are closed.
 *
 * <p>Unlike in the RFC, an attempt includes the handshake, because a frozen server or a proxy without a backend still
 * accepts connections.
 */
final class HappyEyeballs {
    /** The time limit in ns for connecting to a resolved name, TLS and the handshake included. */
    private static final long CONNECT_TIMEOUT = 5_000_000_000L;

    /** The ns between the starts of two attempts. It shrinks with many addresses, so that all start within 2.5 s. */
    private static final long ATTEMPT_DELAY = 250_000_000L;

    /** The maximum number of addresses that one dial tries. */
    private static final int ADDRESSES_MAX = 64;

    /** Connects {@code tcp} to one address. It runs in a thread of its own, and is stopped by closing that socket. */
    interface Attempt {
        Dialer.Connection connect(Socket tcp, InetAddress to) throws DialException;
    }

    /** The end of one attempt. Either the connection or the failure is null. */
    private record Result(Dialer.Connection connection, DialException failure) {}

    private final BlockingQueue<Result> results = new LinkedBlockingQueue<>();

    /** The sockets of the attempts, except for the winner's. */
    private final List<Socket> sockets = new ArrayList<>();

    private boolean isStopped;

    /**
     * Returns the first connection to one of {@code resolved}, which are the addresses of {@code name}. It blocks until
     * an attempt succeeds, all have failed, or the time limit has passed.
     */
    Dialer.Connection race(String name, InetAddress[] resolved, Attempt attempt) throws DialException {
        Queue<InetAddress> untried = alternateFamilies(resolved);
        long delay = Math.min(ATTEMPT_DELAY, CONNECT_TIMEOUT / 2 / untried.size());
        long deadline = System.nanoTime() + CONNECT_TIMEOUT;
        int unfinished = untried.size();
        DialException failure = null;
        try {
            for (long left = CONNECT_TIMEOUT; unfinished > 0 && left > 0; left = deadline - System.nanoTime()) {
                // Each round starts one attempt. It ends after the delay, or as soon as any attempt ends.
                if (!untried.isEmpty()) start(attempt, untried.remove());
                Result result = results.poll(untried.isEmpty() ? left : delay, TimeUnit.NANOSECONDS);
                if (result == null) continue;
                if (result.connection != null) return keep(result.connection);
                unfinished--;
                // Keep the first failure, but let a TLS or protocol error replace it. Those explain more than an
                // unreachable address, whose kind is LOST.
                if (failure == null || result.failure.reason.kind() != DisconnectReason.Kind.LOST) {
                    failure = result.failure;
                }
            }
        } catch (InterruptedException impossible) {
            throw new IllegalStateException("this thread is never interrupted", impossible);
        } finally {
            stop();
        }
        throw failure != null ? failure : new DialException(DisconnectReason.Kind.LOST, name + ": no answer");
    }

    /** Fails the attempts in progress, and all later ones, by closing their sockets. */
    synchronized void stop() {
        isStopped = true;
        sockets.forEach(Dialer::close);
    }

    /** Protects the winner's socket from {@link #stop}. */
    private synchronized Dialer.Connection keep(Dialer.Connection winner) {
        sockets.remove(winner.tcp());
        return winner;
    }

    private synchronized void start(Attempt attempt, InetAddress to) {
        Socket tcp = new Socket();
        sockets.add(tcp);
        if (isStopped) Dialer.close(tcp);
        Runnable connect =
                () -> {
                    try {
                        results.add(new Result(attempt.connect(tcp, to), null));
                    } catch (DialException failure) {
                        results.add(new Result(null, failure));
                    }
                };
        Threads.background("ticketing-dial", connect).start();
    }

    /**
     * Orders the addresses so that IPv6 and IPv4 alternate, with the resolver's order within each. A family that does
     * not work then costs only one delay.
     */
    private static Queue<InetAddress> alternateFamilies(InetAddress[] resolved) {
        Queue<InetAddress> preferred = new ArrayDeque<>();
        Queue<InetAddress> others = new ArrayDeque<>();
        for (InetAddress to : resolved) (to.getClass() == resolved[0].getClass() ? preferred : others).add(to);
        Queue<InetAddress> ordered = new ArrayDeque<>();
        while (ordered.size() < Math.min(resolved.length, ADDRESSES_MAX)) {
            // The family of the first address takes the even places. Once a family runs out, the other takes the rest.
            boolean takesPreferred = others.isEmpty() || !preferred.isEmpty() && ordered.size() % 2 == 0;
            ordered.add((takesPreferred ? preferred : others).remove());
        }
        return ordered;
    }
}
