package ticketing;

import java.util.Objects;
import java.util.concurrent.Callable;

/** The assertions of the tests. */
final class Check {
    private Check() {}

    /** Something that should throw. */
    interface Step {
        void run() throws Exception;
    }

    static void equal(Object actual, Object expected) {
        equal(actual, expected, "");
    }

    static void equal(Object actual, Object expected, String why) {
        if (!Objects.equals(actual, expected)) {
            throw new AssertionError("expected " + expected + ", not " + actual + " " + why);
        }
    }

    static void that(boolean isTrue, String what) {
        if (!isTrue) throw new AssertionError(what);
    }

    /** Waits for up to a minute: the machine may be busy. */
    static void eventually(String what, Callable<Boolean> condition) throws Exception {
        for (long started = System.nanoTime(); !condition.call(); Thread.sleep(5)) {
            that(System.nanoTime() - started < 60_000_000_000L, "this did not happen: " + what);
        }
    }

    static <E extends Exception> E thrown(Class<E> expected, Step step) {
        try {
            step.run();
        } catch (Exception exception) {
            if (expected.isInstance(exception)) return expected.cast(exception);
            throw new AssertionError(expected + " was expected", exception);
        }
        throw new AssertionError(expected + " was expected");
    }

    static void fails(TicketingException.Reason expected, Step step) {
        equal(thrown(TicketingException.class, step).reason(), expected);
    }
}
