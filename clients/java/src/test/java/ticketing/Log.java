package ticketing;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Collects what the client logs, until it is closed. */
final class Log implements AutoCloseable {
    private final List<String> lines = new CopyOnWriteArrayList<>();
    private final Logger logger = Logger.getLogger("ticketing");

    Log() {
        logger.setLevel(Level.ALL);
        logger.setFilter(record -> !lines.add(record.getLevel() + " " + record.getMessage()));
    }

    long count(String words) {
        return lines.stream().filter(line -> line.contains(words)).count();
    }

    void await(String words) throws Exception {
        Check.eventually("it logs: " + words, () -> count(words) > 0);
    }

    @Override
    public void close() {
        logger.setFilter(null);
        logger.setLevel(null);
    }
}
