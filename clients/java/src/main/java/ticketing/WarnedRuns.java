package ticketing;

import java.util.ArrayDeque;
import java.util.Deque;

/**
 * Remembers the last runs whose warning from the server this client has logged. A program may call {@link Client#once}
 * many times for the same run, and {@link RunLog} should log that warning only once.
 */
final class WarnedRuns {
    private static final int RUNS_MAX = 64;

    /** The runs as {@code key@id}, oldest first. */
    private final Deque<String> records = new ArrayDeque<>();

    /** Remembers a run, and returns true unless it was already known. */
    synchronized boolean add(String record) {
        if (records.contains(record)) return false;
        if (records.size() == RUNS_MAX) records.remove();
        return records.add(record);
    }
}
