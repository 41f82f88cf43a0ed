package ticketing;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The clocks of the system, and timers in a thread that all clients share.
 *
 * <p>Fault answered: a client that relies on a lock after the cluster has given it to another client. The
 * clock behind {@link System#nanoTime} stops while the machine sleeps, and the lease does not. So a second
 * clock is read that goes on: the machine's uptime on Linux, the wall clock elsewhere. If more time has
 * passed on that one, it counts, so an error can only make a lease look shorter.
 */
final class SystemTime implements Time {
    private static final long START = System.nanoTime();
    private static final RandomAccessFile UPTIME = openUptime();

    /** Its thread ends when there has been no timer for a while. */
    private static final ScheduledThreadPoolExecutor TIMERS =
            new ScheduledThreadPoolExecutor(1, step -> Threads.background("ticketing-timer", step));

    static {
        TIMERS.setRemoveOnCancelPolicy(true);
        TIMERS.setKeepAliveTime(10, TimeUnit.SECONDS);
        TIMERS.allowCoreThreadTimeOut(true);
    }

    /**
     * A reading of both clocks, and the wall clock just before it. Reading the uptime takes two system calls, under the
     * lock that all callers share, so a sample serves for the rest of its millisecond. A sleep moves the wall clock too.
     * If that were set back to the very same millisecond, the sleep would be noticed at most 1 ms late.
     */
    record Sample(long wallMs, ClockReading clocks) {
        /** Returns null if the machine may have slept since the sample. */
        ClockReading at(long nowWallMs, long awake) {
            long age = awake - clocks.awake();
            return nowWallMs == wallMs && age >= 0 && age < 1_000_000 ? clocks.plus(age) : null;
        }
    }

    private final Object lock;
    private volatile Sample sample = sample();

    /** {@code lock} is the dispatcher's. */
    SystemTime(Object lock) {
        this.lock = lock;
    }

    @Override
    public long now() {
        return System.nanoTime() - START;
    }

    @Override
    public ClockReading read() {
        ClockReading recent = sample.at(System.currentTimeMillis(), now());
        if (recent != null) return recent;
        Sample fresh = sample();
        sample = fresh;
        return fresh.clocks();
    }

    private Sample sample() {
        return new Sample(System.currentTimeMillis(), new ClockReading(now(), always()));
    }

    @Override
    public Timer after(long delay, Runnable step) {
        LockedTimer timer = new LockedTimer(step);
        timer.scheduled = TIMERS.schedule(timer, delay, TimeUnit.NANOSECONDS);
        return timer;
    }

    private static long always() {
        if (UPTIME != null) {
            try {
                byte[] text = new byte[64];
                int length;
                synchronized (UPTIME) {
                    UPTIME.seek(0);
                    length = UPTIME.read(text);
                }
                String seconds = new String(text, 0, length, StandardCharsets.US_ASCII).split(" ")[0];
                return (long) (Double.parseDouble(seconds) * 1e9);
            } catch (IOException | RuntimeException unreadable) {
                throw new IllegalStateException("/proc/uptime can't be read any more", unreadable);
            }
        }
        return System.currentTimeMillis() * 1_000_000;
    }

    private static RandomAccessFile openUptime() {
        try {
            return new RandomAccessFile("/proc/uptime", "r");
        } catch (IOException notLinux) {
            return null;
        }
    }

    /** A timer that may end in the moment in which it is cancelled. Then the cancellation counts. */
    private final class LockedTimer implements Timer, Runnable {
        private final Runnable step;
        private Future<?> scheduled;
        private boolean isCancelled;

        LockedTimer(Runnable step) {
            this.step = step;
        }

        @Override
        public void run() {
            synchronized (lock) {
                if (!isCancelled) step.run();
            }
        }

        @Override
        public void cancel() {
            isCancelled = true;
            scheduled.cancel(false);
        }
    }
}
