package ticketing;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture.AsynchronousCompletionTask;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.concurrent.RunnableScheduledFuture;
import java.util.stream.BaseStream;

/**
 * Examines the result of the work in {@code withLock} or {@code once}, and finds the parts that may not have run yet.
 * {@link LeaseWatch} uses it before the lock is released. There are two kinds:
 *
 * <ul>
 *   <li>A future is still running in another thread, so the call waits for it under the lock.
 *   <li>A <i>lazy value</i>, such as a stream, does nothing until it is consumed, so the call refuses it.
 * </ul>
 *
 * <p>Handles: work that runs after the release or never, and is reported as a success. Only types are examined, so no
 * result is consumed.
 */
final class Unfinished {
    /**
     * If a list begins with this many values that are neither futures nor lazy, the rest is not examined. So a long
     * result costs nothing.
     */
    private static final int FINISHED_ELEMENTS_MAX = 16;

    /** The types that do their work only when they are consumed. Reactor's and Rx's {@code Flowable} are publishers. */
    private static final String LAZY_TYPES = String.join("|",
            "java.util.stream.BaseStream",
            "java.util.concurrent.Flow\\$Publisher",
            "org.reactivestreams.Publisher",
            "io.reactivex.(rxjava\\d.core.)?(Observable|Single|Maybe|Completable)Source",
            "rx.(Observable|Single|Completable)",
            "io.smallrye.mutiny.Uni",
            "kotlin.sequences.Sequence",
            "kotlinx.coroutines.flow.Flow");

    /**
     * Caches whether a class or any supertype is lazy. It compares names, so that those libraries need not be present.
     */
    private static final ClassValue<Boolean> IS_LAZY = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            return type.getName().matches(LAZY_TYPES)
                    || type.getSuperclass() != null && get(type.getSuperclass())
                    || Arrays.stream(type.getInterfaces()).anyMatch(this::get);
        }
    };

    final List<Future<?>> futures = new ArrayList<>();
    private final List<Object> lazyValues = new ArrayList<>();

    /** The work has returned a lazy value. */
    static final class Refusal extends IllegalArgumentException {
        private static final long serialVersionUID = 1L;

        private Refusal(Object value) {
            super("the work returned a " + value.getClass().getName() + ", which would run after the lock is released, or"
                    + " never: " + (value instanceof Future
                            ? "a periodic task has no end to wait for, so do not return it"
                            : "consume it in the work, as with toList() or block(), or return a future of it"));
        }
    }

    /** Examines a result, or the elements of a list, set or array. */
    Unfinished(Object result) {
        add(result);
        // Stop if the result is itself a future or a lazy value. Otherwise it may be a collection of them.
        if (result == null || !isEmpty()) return;
        try {
            int examined = 0;
            for (Object element : elementsOf(result)) {
                if (isPeriodic(element)) lazyValues.add(element);
                else add(element);
                if (++examined == FINISHED_ELEMENTS_MAX && isEmpty()) break;
            }
        } catch (RuntimeException unreadable) {
            // A view of a collection that another thread changes, or whose session is closed. The work itself has not failed.
        }
        // The work itself has cancelled these, as invokeAll does at its timeout, so they are not failures.
        futures.removeIf(Future::isCancelled);
    }

    /**
     * Returns the elements of an array, or of a list or set from the JDK or Guava. Other collections count as empty,
     * because reading one may run an ORM's query.
     */
    private static Collection<?> elementsOf(Object result) {
        if (result instanceof Object[] array) return Arrays.asList(array);
        String type = result.getClass().getName();
        boolean isPlain = type.startsWith("java.util.") || type.startsWith("com.google.common.collect.");
        return isPlain && (result instanceof List || result instanceof Set) ? (Collection<?>) result : List.of();
    }

    /**
     * Returns whether a value is a live periodic task. Such a task never succeeds, so waiting for a list of them, as
     * from {@code shutdownNow}, would keep the lock for ever.
     */
    private static boolean isPeriodic(Object value) {
        return value instanceof RunnableScheduledFuture<?> task && task.isPeriodic() && !task.isDone();
    }

    /** Notes a value if it is a future or is lazy. */
    private void add(Object value) {
        // The Runnable that runAsync or supplyAsync gives to a pool is a Future that never completes, even if it is run.
        if (value == null || value instanceof AsynchronousCompletionTask) return;
        if (value instanceof CompletionStage<?> stage) futures.add(stage.toCompletableFuture());
        else if (value instanceof Future<?> future) futures.add(future);
        else if (IS_LAZY.get(value.getClass())) lazyValues.add(value);
    }

    private boolean isEmpty() {
        return futures.isEmpty() && lazyValues.isEmpty();
    }

    /** Throws a {@link Refusal} if the work returned any lazy value. */
    void refuseLazyValues() {
        if (lazyValues.isEmpty()) return;
        // The caller never gets these, so it cannot close the file or cursor behind a stream, or stop a task.
        for (Object value : lazyValues) {
            if (value instanceof BaseStream<?, ?> stream) stream.close();
            if (value instanceof Future<?> periodic) periodic.cancel(true);
        }
        throw new Refusal(lazyValues.get(0));
    }
}
