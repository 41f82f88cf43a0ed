package ticketing;

import java.nio.channels.AsynchronousCloseException;
import java.nio.channels.spi.AbstractInterruptibleChannel;
import java.util.concurrent.locks.LockSupport;

/**
 * Detects an interrupt during some work, even if the work clears the thread's flag.
 *
 * <p>The work must stay in its caller's thread, whose transactions and locks it may use. The JDK reports that thread's
 * interrupts only to the channel or selector on which it last began an operation, so this has a channel. It misses interrupts
 * after the work has used a blocking channel or a selector of its own.
 */
final class InterruptWatch {
    /** The maximum ns for which it listens after the work. That covers a few time slices on a busy machine. */
    private static final long LINGER_MAX = 50_000_000L;

    /** That of the innermost work in each thread. */
    private static final ThreadLocal<InterruptWatch> CURRENT = new ThreadLocal<>();

    /** An interrupt closes it. */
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

    /** Forgets an interrupt that was meant only for a nested lock's work. The job may handle that loss, and complete. */
    static void forgetInterrupt() {
        InterruptWatch watch = CURRENT.get();
        if (watch == null) return;
        watch.channel = new Channel();
        watch.channel.listen();
    }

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
                if (outer != null) outer.channel.listen();
            }
        };
    }

    /**
     * Handles: work that returns as soon as it is woken. Newer JDKs than 17 wake the thread before they tell the channel, so
     * the interrupting thread needs time for that. It gets a hundredth of the work's time, so short work is no slower.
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
