package ticketing;

import java.nio.channels.AsynchronousCloseException;
import java.nio.channels.spi.AbstractInterruptibleChannel;

/**
 * Detects an interrupt during some work, even if the work clears the thread's flag.
 *
 * <p>The work must stay in its caller's thread, whose transactions and locks it may use. The JDK reports that thread's
 * interrupts only to the channel or selector on which it last began an operation, so this is a channel. It misses interrupts
 * after the work has used a blocking channel or a selector of its own. Newer JDKs than 17 wake the thread before they tell the
 * channel, so there it also misses an interrupt if the work returns first.
 */
final class InterruptWatch extends AbstractInterruptibleChannel {
    private boolean sawInterrupt;

    <T, E extends Exception> Locker.Work<T, E> around(Locker.Work<T, E> work) {
        return ticket -> {
            begin();
            try {
                return work.run(ticket);
            } finally {
                try {
                    end(true);
                } catch (AsynchronousCloseException interrupted) {
                    sawInterrupt = true;
                }
            }
        };
    }

    boolean sawInterrupt() {
        return sawInterrupt;
    }

    @Override
    protected void implCloseChannel() {
        // The interrupt itself wakes the work.
    }
}
