package ticketing;

import java.nio.channels.AsynchronousCloseException;
import java.nio.channels.spi.AbstractInterruptibleChannel;

/**
 * Detects an interrupt during some work, even if the work clears the thread's flag.
 *
 * <p>The work must stay in its caller's thread, whose transactions and locks it may use. The JDK reports that thread's
 * interrupts only to the channel or selector on which it last began an operation, so this has a channel. It misses interrupts
 * after the work has used a blocking channel or a selector of its own. Newer JDKs than 17 wake the thread before they tell the
 * channel, so there it also misses an interrupt if the work returns first.
 */
final class InterruptWatch {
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
            try {
                return work.run(ticket);
            } finally {
                channel.stopListening();
                CURRENT.set(outer);
                if (outer != null) outer.channel.listen();
            }
        };
    }

    boolean sawInterrupt() {
        return !channel.isOpen();
    }
}
