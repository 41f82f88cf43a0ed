package ticketing;

import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;

/** The former name of {@link Client}, kept for existing programs. New features are only there. */
public final class Broker implements AutoCloseable {
    private final Client client;

    /** See {@link Locker.Work}. */
    @FunctionalInterface
    public interface Work<T, E extends Exception> extends Locker.Work<T, E> {}

    /** See {@link Client.Builder}. */
    public static final class Builder {
        private final Client.Builder settings;

        private Builder(Client.Builder settings) {
            this.settings = settings;
        }

        /** See {@link Client.Builder#authToken(String)}. */
        public Builder authToken(String authToken) {
            settings.authToken(authToken);
            return this;
        }

        /** See {@link Client.Builder#tls}. */
        public Builder tls(SSLContext tls) {
            settings.tls(tls);
            return this;
        }

        /** See {@link Client.Builder#build}. */
        public Broker build() {
            return new Broker(settings.build());
        }
    }

    private Broker(Client client) {
        this.client = client;
    }

    /** See {@link Client#builder}. */
    public static Builder builder(String... addresses) {
        return new Builder(Client.builder(addresses));
    }

    /** See {@link Client#connect}. */
    public static Broker connect(String... addresses) {
        return builder(addresses).build();
    }

    /** See {@link Locker#acquire(String)}. */
    public Ticket acquire(String key) throws InterruptedException {
        return client.acquire(key);
    }

    /** See {@link Locker#acquire(String, AcquireOptions)}. */
    public Ticket acquire(String key, AcquireOptions options) throws InterruptedException {
        return client.acquire(key, options);
    }

    /** See {@link Locker#acquireAsync}. */
    public CompletableFuture<Ticket> acquireAsync(String key, AcquireOptions options) {
        return client.acquireAsync(key, options);
    }

    /** See {@link Locker#withLock}. */
    public <T, E extends Exception> T withLock(String key, AcquireOptions options, Work<T, E> work)
            throws E, InterruptedException {
        return client.withLock(key, options, work);
    }

    /** See {@link Locker#release}. */
    public ReleaseOutcome release(String key, long token) throws InterruptedException {
        return client.release(key, token);
    }

    /** See {@link Client#close}. */
    @Override
    public void close() {
        client.close();
    }
}
