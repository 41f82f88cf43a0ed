package ticketing;

import java.nio.channels.AsynchronousCloseException;
import java.nio.channels.spi.AbstractInterruptibleChannel;
import java.util.concurrent.locks.LockSupport;

/**
 * Detects that a job's thread was interrupted during its work, even if the work clears the thread's flag.
 * {@link RunCall} needs this, because work that swallows an interrupt and returns early must not be recorded as a
 * success.
 *
 * <p>The work must stay in its caller's thread, whose transactions and locks it may use. So this class borrows a hook
 * of NIO: when a thread is interrupted, the JDK closes the channel on which that thread has begun an operation. The
 * watch begins an operation on a dummy channel before the work, and checks afterwards whether that channel is closed.
 *
 * <p>A thread has only one such hook. So the watch misses interrupts after the work has used a blocking channel or a
 * selector of its own.
 */
final class InterruptWatch {
    /** The maximum ns of {@link #linger}. That covers a few time slices on a busy machine. */
    private static final long LINGER_MAX = 50_000_000L;

    /** The watch of the innermost job in each thread. Jobs can be nested. */
    private static final ThreadLocal<InterruptWatch> CURRENT = new ThreadLocal<>();

    /** A channel that does no I/O. An interrupt of the thread that is listening closes it. */
    private static final class Channel extends AbstractInterruptibleChannel {
        void listen() {
            begin();
        }

        void stopListening() {
            try {
                end(true);
            } catch (AsynchronousCloseException interrupted) {
                // It stays closed, which is the result.
            }
        }

        @Override
        protected void implCloseChannel() {
            // The interrupt itself wakes the work.
        }
    }

    private Channel channel = new Channel();

    /**
     * Resets this thread's watch, after the client itself has interrupted the work of a lock that is nested in the job.
     * That interrupt was not meant for the job, which may handle the loss of the inner lock and still complete.
     */
    static void forgetInterrupt() {
        InterruptWatch watch = CURRENT.get();
        if (watch == null) return;
        watch.channel = new Channel();
        watch.channel.listen();
    }

    /** Returns {@code work} wrapped so that this watch listens while it runs. */
    <T, E extends Exception> Locker.Work<T, E> around(Locker.Work<T, E> work) {
        return ticket -> {
            InterruptWatch outer = CURRENT.get();
            CURRENT.set(this);
            channel.listen();
            long started = System.nanoTime();
            try {
                return work.run(ticket);
            } finally {
                linger(System.nanoTime() - started);
                channel.stopListening();
                CURRENT.set(outer);
                // This watch had taken the thread's only hook from the enclosing job.
                if (outer != null) outer.channel.listen();
            }
        };
    }

    /**
     * Keeps listening for a moment after the work, which took {@code worked} ns.
     *
     * <p>Handles: work that returns as soon as an interrupt wakes it. JDKs after 17 wake the thread before they close
     * the channel, so the interrupting thread needs time to get there. It gets a hundredth of the work's time, so that
     * short work is not noticeably slower.
     */
    private void linger(long worked) {
        long until = System.nanoTime() + Math.min(worked / 100, LINGER_MAX);
        while (!sawInterrupt() && !Thread.currentThread().isInterrupted() && until - System.nanoTime() > 0) {
            LockSupport.parkNanos(until - System.nanoTime());
        }
    }

    boolean sawInterrupt() {
        return !channel.isOpen();
    }
}
