package ticketing;

import java.util.ArrayDeque;
import java.util.Deque;

/** The record keys of a client's last runs that got a warning from the server, which it does not repeat. */
final class WarnedRuns {
    private static final int RUNS_MAX = 64;

    private final Deque<String> records = new ArrayDeque<>();

    /** Returns whether the record is new. */
    synchronized boolean add(String record) {
        if (records.contains(record)) return false;
        if (records.size() == RUNS_MAX) records.remove();
        return records.add(record);
    }
}
