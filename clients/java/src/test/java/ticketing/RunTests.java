package ticketing;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.List;

/**
 * Runs all tests without a test library: each method of these classes whose name begins with {@code test}.
 * Maven's Surefire finds the same. An argument selects the tests whose names match it, as a regular expression.
 */
public final class RunTests {
    private static final List<Class<?>> CLASSES =
            List.of(
                    ProtocolTest.class,
                    AcquireStateTest.class,
                    RoutesTest.class,
                    DispatcherTest.class,
                    ClaimTest.class,
                    BacklogTest.class,
                    RenewalTest.class,
                    LateReleaseTest.class,
                    HeartbeatTest.class,
                    RemedyTest.class,
                    SocketTest.class,
                    RandomTest.class,
                    ClientTest.class,
                    MemoryTest.class,
                    StickyTest.class,
                    OnceTest.class,
                    OnceEndTest.class,
                    BlockTest.class,
                    PauseTest.class,
                    HoldingsTest.class,
                    EndingsTest.class,
                    SingleServerTest.class,
                    AttributesTest.class,
                    NameReleaseTest.class,
                    CloseTest.class,
                    InputTest.class,
                    RuntimeTest.class);

    private RunTests() {}

    public static void main(String[] arguments) throws ReflectiveOperationException {
        int run = 0;
        int failed = 0;
        for (Class<?> tests : CLASSES) {
            for (Method test : tests.getMethods()) {
                if (!test.getName().startsWith("test")) continue;
                if (arguments.length > 0 && !test.getName().matches(".*(" + arguments[0] + ").*")) continue;
                run++;
                try {
                    test.invoke(tests.getConstructor().newInstance());
                } catch (InvocationTargetException failure) {
                    failed++;
                    System.out.println("failed: " + test.getName());
                    failure.getCause().printStackTrace(System.out);
                }
            }
        }
        System.out.println(run + " tests, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }
}
