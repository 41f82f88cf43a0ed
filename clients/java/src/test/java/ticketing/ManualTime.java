package ticketing;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/** A clock that stands still until a test moves it. So every moment is exact, and every run is the same. */
final class ManualTime implements Time {
    private long now;
    private final List<ManualTimer> timers = new ArrayList<>();

    private record ManualTimer(long at, Runnable step, List<ManualTimer> timers) implements Timer {
        @Override
        public void cancel() {
            timers.removeIf(timer -> timer == this);
        }
    }

    @Override
    public long now() {
        return now;
    }

    @Override
    public ClockReading read() {
        return new ClockReading(now, 0);
    }

    @Override
    public Timer after(long delay, Runnable step) {
        ManualTimer timer = new ManualTimer(now + delay, step, timers);
        timers.add(timer);
        return timer;
    }

    /** Lets this time pass while the process stands still. */
    void freezeMs(long ms) {
        now += ms * 1_000_000;
    }

    /** Lets this time pass, and all that happens in it. */
    void passMs(long ms) {
        long end = now + ms * 1_000_000;
        for (;;) {
            ManualTimer next = timers.stream().min(Comparator.comparing(ManualTimer::at)).orElse(null);
            if (next == null || next.at > end) break;
            next.cancel();
            now = Math.max(now, next.at);
            next.step.run();
        }
        now = end;
    }
}
