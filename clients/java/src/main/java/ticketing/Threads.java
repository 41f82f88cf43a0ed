package ticketing;

import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The client's threads, none of which keeps the program running.
 *
 * <p>The common pool is never used. The program may keep it busy, and on two processors {@code
 * CompletableFuture} replaces it with a new thread for each task.
 */
final class Threads {
    private static final int POOL_THREADS = 8;

    /** The maximum with the spare threads that replace those whose callbacks wait for another future. */
    private static final int POOL_THREADS_MAX = 64;

    private static final int IDLE_SECONDS = 10;

    /** Completes the futures of acquires and releases, and so runs the users' callbacks. */
    static final Executor ANSWERS = pool("ticketing-answer");

    /** Reports the end of leases. It is separate, so that work in a callback of an acquire cannot delay that. */
    static final Executor LEASES = pool("ticketing-lease");

    /** The number of unwritten warnings at which further ones are dropped. */
    private static final int WARNINGS_MAX = 65_536;

    private static final Executor LOG =
            new ThreadPoolExecutor(0, 1, IDLE_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(WARNINGS_MAX),
                    work -> background("ticketing-log", work), new ThreadPoolExecutor.DiscardPolicy());

    private Threads() {}

    /** Logs in a thread of its own. A log handler may wait, which nothing may do under a backend's lock. */
    static void warn(String message) {
        LOG.execute(() -> Connections.LOG.log(System.Logger.Level.WARNING, message));
    }

    static Thread background(String name, Runnable work) {
        Thread thread = new Thread(work, name);
        thread.setDaemon(true);
        return thread;
    }

    private static Executor pool(String name) {
        ForkJoinPool.ForkJoinWorkerThreadFactory threads =
                pool -> {
                    ForkJoinWorkerThread thread = ForkJoinPool.defaultForkJoinWorkerThreadFactory.newThread(pool);
                    thread.setName(name);
                    return thread;
                };
        return new ForkJoinPool(
                POOL_THREADS, threads, null, true, 0, POOL_THREADS_MAX, 1, full -> true, IDLE_SECONDS, TimeUnit.SECONDS);
    }
}
