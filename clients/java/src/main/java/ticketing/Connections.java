package ticketing;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Sets up the backend for real servers, and shuts it down when the client closes. That backend is a {@link Dispatcher},
 * which routes the calls, and a {@link Connector} for each address, which keeps it connected in a thread of its own.
 *
 * <p>Nodes are known by an index. The configured addresses come first. After them come the <i>followed</i> ones:
 * addresses of leaders that a node has announced, and that are not in the client's list.
 */
final class Connections {
    static final System.Logger LOG = System.getLogger("ticketing");

    /** The maximum number of configured addresses. */
    private static final int ADDRESSES_MAX = 16;

    /** The maximum number of followed addresses. */
    private static final int FOLLOWED_MAX = 8;

    private static final Pattern ADDRESS = Pattern.compile("[^/]+:(\\d{1,5})");

    private final Credentials credentials;
    private final int configuredCount;
    private final Dispatcher dispatcher;

    /** The connectors, by the index of their node. The dispatcher's lock guards this map. */
    private final Map<Integer, Connector> connectors = new HashMap<>();

    /**
     * Makes the JVM's exit wait for releases in flight. The client's threads are daemons, so it would not otherwise.
     */
    private final Thread exitHook;

    private Connections(List<String> addresses, Credentials credentials, int followedMax) {
        this.credentials = credentials;
        configuredCount = addresses.size();
        dispatcher = new Dispatcher(addresses, followedMax, SystemTime::new, this::dialNow);
        exitHook = new Thread(() -> dispatcher.releasesEnded().join(), "ticketing-exit");
    }

    /** Checks the addresses, starts to connect, and returns the backend without waiting for a connection. */
    static Backend open(List<String> addresses, Credentials credentials, boolean followsLeader) {
        if (addresses.isEmpty() || addresses.size() > ADDRESSES_MAX) {
            throw new IllegalArgumentException("1 to " + ADDRESSES_MAX + " addresses are needed");
        }
        addresses.forEach(Connections::checkAddress);
        Connections connections = new Connections(addresses, credentials, followsLeader ? FOLLOWED_MAX : 0);
        connections.start();
        return connections.dispatcher;
    }

    static boolean isAddress(String address) {
        Matcher parts = ADDRESS.matcher(address);
        int port = parts.matches() ? Integer.parseInt(parts.group(1)) : 0;
        return port >= 1 && port <= 65_535;
    }

    static void checkAddress(String address) {
        if (!isAddress(address)) {
            throw new IllegalArgumentException("not an address of the form host:port: " + address);
        }
    }

    private void start() {
        unlessExiting(() -> Runtime.getRuntime().addShutdownHook(exitHook));
        synchronized (dispatcher) {
            dispatcher.whenClosed(this::stop);
            for (int index = 0; index < configuredCount; index++) dialNow(index);
        }
    }

    private void stop() {
        connectors.values().forEach(Connector::stop);
        unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(exitHook));
    }

    /** Makes the connector at {@code index} dial without its pause, or starts one if none is running there. */
    private void dialNow(int index) {
        Connector running = connectors.get(index);
        if (running != null && !running.isStopped()) {
            running.dialNow();
            return;
        }
        // A followed address may be added long after the client was built. The token file or CA file may have changed
        // since then, so its connector reads them again first.
        boolean isStale = index >= configuredCount;
        var connector = new Connector(dispatcher, index, dispatcher.address(index), new Dialer(credentials), isStale);
        connectors.put(index, connector);
        Threads.background("ticketing-read", connector).start();
    }

    /** Adds or removes a shutdown hook. The JVM refuses both once it is exiting. */
    private static void unlessExiting(Runnable changeOfHooks) {
        try {
            changeOfHooks.run();
        } catch (IllegalStateException exiting) {
            // A client may be opened or closed by another shutdown hook.
        }
    }
}
