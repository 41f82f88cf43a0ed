package ticketing;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;

/**
 * A client of one server or cluster, with one connection to each node. Any number of threads can use it.
 *
 * <p>Each call has one deadline. The client sends the call to the leader, or queues it until there is one. An acquire
 * is sent a second time only after a definitive refusal, or if its options ask for that. If an outcome is unknown, the
 * client reports that and does not guess. A call that ends without a ticket is withdrawn.
 *
 * <p>It logs to the {@link System.Logger} named {@code ticketing}. The {@code Async} calls, renewals and watches take
 * no thread while they wait, and no callback can delay a renewal. Tomcat's warning about the thread
 * {@code ticketing-timer} is harmless, because that thread ends within 15 s.
 */
public sealed class Client implements Locker, AutoCloseable permits MemoryClient {
    // Calls go to the backend, which is either real servers or a table in memory. A call that returns a ticket, a set
    // or a leadership is a Pending, which undoes it if the caller goes away. Sticky handles sticky locks, and RunCall
    // handles once().
    private final Backend backend;
    private final WarnedRuns warnedRuns = new WarnedRuns();

    /** Opens when the client is closed. That wakes the calls of {@link #once} that are sleeping until their run. */
    private final CountDownLatch closed = new CountDownLatch(1);

    /** The settings of a client that is to be built. */
    public static final class Builder {
        private final List<String> addresses;
        private byte[] authToken = {};
        private SSLContext tls;
        private Path tokenFile;
        private Path caFile;

        /** Null for the default, which is to follow only with TLS. */
        private Boolean followsLeader;

        private Builder(String... addresses) {
            this.addresses = List.of(addresses).stream().distinct().toList();
        }

        /** Sets the secret that clients and servers share. It is empty unless set. */
        public Builder authToken(String authToken) {
            return authToken(authToken.getBytes(StandardCharsets.UTF_8));
        }

        /** Sets a secret that need not be text. */
        public Builder authToken(byte[] authToken) {
            this.authToken = authToken.clone();
            tokenFile = null;
            return this;
        }

        /**
         * Reads the first secret of a file: now, and again after each refusal. Like the command line, it skips comments
         * and blank lines, and strips a byte order mark, surrounding whitespace and one pair of quotes.
         */
        public Builder tokenFile(Path file) throws IOException {
            authToken(Credentials.readToken(file)).tokenFile = file;
            return this;
        }

        /**
         * Connects with TLS, and trusts only the authorities in a PEM file, which may be UTF-16 with a byte order mark.
         * The client reads the file now, and again after a failed check.
         */
        public Builder caFile(Path file) throws IOException, GeneralSecurityException {
            tls(Tls.trust(file)).caFile = file;
            return this;
        }

        /**
         * Connects with TLS. {@link SSLContext#getDefault} trusts the authorities that Java comes with. For your own,
         * use {@link #caFile}. The JDK refuses to verify a host name with an underscore.
         */
        public Builder tls(SSLContext tls) {
            this.tls = tls;
            caFile = null;
            return this;
        }

        /**
         * Lets the client dial a leader that a node names, so one address is enough. With TLS that is the default.
         * Without it, an attacker on the path can then decide where the client connects.
         */
        public Builder followLeader(boolean followsLeader) {
            this.followsLeader = followsLeader;
            return this;
        }

        /** Builds the client, which starts to connect. */
        public Client build() {
            boolean follows = followsLeader == null ? tls != null : followsLeader;
            return new Client(Connections.open(addresses, new Credentials(authToken, tls, tokenFile, caFile), follows));
        }
    }

    Client(Backend backend) {
        this.backend = backend;
    }

    /**
     * Returns the settings of a client of these nodes: 1 to 16 addresses, each as {@code host:port} and
     * spelled as in the cluster's own configuration. If there are several and one turns out to be a single server, an acquire
     * that reaches it fails with an {@link IllegalArgumentException}.
     */
    public static Builder builder(String... addresses) {
        return new Builder(addresses);
    }

    /** Returns a client without an auth token and TLS, see {@link #builder}. */
    public static Client connect(String... addresses) {
        return builder(addresses).build();
    }

    /**
     * Returns a client that is configured like the command line: by {@code TICKETING_ADDRS}, {@code
     * TICKETING_AUTH_TOKEN} or {@code TICKETING_AUTH_TOKEN_FILE}, {@code TICKETING_CA} and {@code
     * TICKETING_FOLLOW}. Without them it uses the addresses of {@code ticketing dev}.
     *
     * @throws IllegalArgumentException if a variable has a bad value
     */
    public static Client fromEnv() {
        return fromEnv(System.getenv());
    }

    /** Does what {@link #fromEnv()} does, with these variables. */
    public static Client fromEnv(Map<String, String> variables) {
        Environment environment = new Environment(variables);
        Builder builder = builder(environment.addresses()).authToken(environment.authToken()).tls(environment.tls());
        builder.tokenFile = environment.file("TICKETING_AUTH_TOKEN_FILE");
        builder.caFile = environment.file("TICKETING_CA");
        builder.followsLeader = environment.followsLeader();
        return builder.build();
    }

    @Override
    public Ticket acquire(String key, AcquireOptions options) throws InterruptedException {
        return Pending.await(backend, () -> startAcquire(key, options));
    }

    @Override
    public CompletableFuture<Ticket> acquireAsync(String key, AcquireOptions options) {
        return Pending.async(backend, () -> startAcquire(key, options));
    }

    @Override
    public TicketSet lockAll(Collection<String> keys, AcquireOptions options) throws InterruptedException {
        List<String> sorted = SetAcquisition.sorted(keys);
        return Pending.await(backend, () -> new SetAcquisition(backend, sorted, options.forBareCall()));
    }

    @Override
    public CompletableFuture<TicketSet> lockAllAsync(Collection<String> keys, AcquireOptions options) {
        List<String> sorted = SetAcquisition.sorted(keys);
        return Pending.async(backend, () -> new SetAcquisition(backend, sorted, options.forBareCall()));
    }

    @Override
    public Leadership elect(String key, String label, Duration lease) throws InterruptedException {
        return Pending.await(backend, () -> new Candidacy(backend, key, label, lease));
    }

    @Override
    public CompletableFuture<Leadership> electAsync(String key, String label, Duration lease) {
        return Pending.async(backend, () -> new Candidacy(backend, key, label, lease));
    }

    @Override
    public List<Holder> holders(String key) throws InterruptedException {
        return Answers.await(backend.holders(key, 0, Call.Query.Kind.LOOKUP)).holders();
    }

    @Override
    public Watch<List<Holder>> watch(String key) {
        return new Watch<>(backend, key, holders -> holders);
    }

    @Override
    public Watch<Optional<Holder>> watchLeader(String key) {
        return new Watch<>(backend, key, holders -> holders.stream().findFirst());
    }

    @Override
    public <T, E extends Exception> T withLock(String key, AcquireOptions options, Work<T, E> work)
            throws E, InterruptedException {
        // scoped() has the lock renewed even if the options do not ask for it.
        var request = Call.AcquireRequest.starting(key, options, backend.time.now()).scoped();
        Ticket ticket = Pending.await(backend, () -> new Acquisition(backend, request));
        T done;
        try {
            // This interrupts the work if the lock is lost.
            done = LeaseWatch.run(ticket, work);
        } catch (Throwable failure) {
            // The release continues in the background. This waits for it only if the JVM is exiting.
            Answers.beforeExit(ticket.startRelease());
            throw failure;
        }
        // The work is done, so an interrupt must not end this wait. The outcome is NOT_CURRENT if the lock was lost. If
        // it was still held by the client's own clock, and the release fails, the outcome is null, which counts as
        // success.
        ReleaseOutcome outcome = ticket.startRelease().exceptionally(unanswered -> null).join();
        if (outcome != ReleaseOutcome.NOT_CURRENT) return done;
        throw ticket.lease.lossException(TicketingException.Reason.LOCK_LOST);
    }

    @Override
    public ReleaseOutcome release(String key, long token) throws InterruptedException {
        return Answers.await(backend.release(key, token));
    }

    /**
     * Acquires {@code key} for the name {@code holder}. The lock outlives this process: {@code lease} replaces that of
     * the options, and may be up to 366 days, or {@link AcquireOptions#FOREVER}. If the name holds the key already, the
     * call returns the same token, extends the lease if that makes it longer, and replaces the label if the options have
     * one. Two processes that use the same name both hold the lock.
     *
     * <p>It always retries. After {@code INDETERMINATE} or an interrupt the name may hold the key: repeat the call, or
     * release by name.
     *
     * @throws ForbiddenException also if the name holds the key in a less strict mode (shared, or with more permits), or
     *     if the lease would outlast the identity's maximum hold. The name keeps its lock as it is
     */
    public StickyGrant acquireSticky(String key, String holder, Duration lease, AcquireOptions options)
            throws InterruptedException {
        return Sticky.acquire(backend, key, holder, Objects.requireNonNull(lease), options);
    }

    /**
     * Makes the name's lock last at least {@code lease} from now. Null stands for the lock's own lease. This is tried
     * for 5 s.
     *
     * @throws LockLostException if the name does not hold the key
     */
    public StickyGrant renewSticky(String key, String holder, Duration lease) throws InterruptedException {
        return Sticky.renew(backend, key, holder, lease);
    }

    /** Renews the name's lock for its own lease. */
    public StickyGrant renewSticky(String key, String holder) throws InterruptedException {
        return renewSticky(key, holder, null);
    }

    /**
     * Releases the name's lock if it has this token. The call looks up the name's token, and then releases that grant, so
     * a request that arrives late cannot end a later grant of the same name. Each of the two steps is tried for 5 s.
     *
     * <p>After an error or an interrupt, repeat the release until it has an answer before acquiring under that name again.
     *
     * @return {@code NOT_CURRENT} also if the name holds the key under another identity, which is logged as a warning
     * @throws InterruptedException if the thread was interrupted; the release continues
     */
    public ReleaseOutcome releaseSticky(String key, String holder, long token) throws InterruptedException {
        return Sticky.release(backend, key, holder, token);
    }

    /**
     * Releases the name's lock, whatever its token. Prefer {@link #releaseSticky(String, String, long)} if you have the
     * token. After an error or an interrupt, repeat the release until it has an answer before acquiring under that name
     * again.
     *
     * @throws InterruptedException if the thread is interrupted during the call; nothing is released unless the grant had
     *     been found. A thread that was interrupted before the call completes the release, and keeps its flag
     */
    public ReleaseOutcome releaseSticky(String key, String holder) throws InterruptedException {
        return releaseSticky(key, holder, 0);
    }

    /**
     * Runs {@code work} on one of the callers of the job {@code key}, and has the cluster record that run. A call that finds a
     * record skips the work. A call that finds another runner waits as a standby: it skips the run once that is recorded, and
     * starts the work from the beginning if the runner dies. The work runs under a renewed lock, as in {@link #withLock}, and
     * {@link Ticket#run} describes its run.
     *
     * <p>A call may be late. With a daily schedule at 01:30, a call at 09:00 runs that night's job if it has no record, and
     * otherwise skips it without a warning.
     *
     * <p>The run is recorded when the work returns or throws, and later calls skip a failed run too, unless
     * {@link OnceOptions#withRetryFailed} is set. The run is not recorded if the work was interrupted, if the lock was lost, or
     * if the work throws after {@link #close}. The next caller then repeats the work, as it does after a crash just before the
     * record. {@link OnceOptions#withAtMostOnce} prevents such repeats.
     *
     * <p>The call waits for futures that the work returns. If one of them fails or is cancelled, the run fails with a
     * {@link java.util.concurrent.CompletionException}. A member of a list that the work itself has cancelled is not a failure.
     *
     * <p>If the work ends during an outage, the client resends the record for ten minutes, or for the call's wait if that is
     * longer. An interrupt shortens this to 5 s, and the thread keeps its flag. {@link #close} shortens it to ten minutes.
     *
     * @throws InterruptedException also if the work returns after an interrupt. The work may then be complete and may run
     *     again, so the cause is a {@link TicketingException} with the reason {@code INDETERMINATE}. Work that catches an
     *     interrupt must restore the flag: the JDK can hide a cleared one, and always does after the work has used a blocking
     *     NIO channel or a selector. Such a run is recorded as {@code ok}
     * @throws NotRecordedException if the work was done, but may run again
     */
    public <T, E extends Exception> OnceResult<T> once(String key, OnceOptions options, Work<T, E> work)
            throws E, InterruptedException {
        return new RunCall(backend, closed, warnedRuns, key, options).perform(work);
    }

    /**
     * Returns once a leader has answered a request that changes nothing. Calls work without this.
     *
     * @throws TicketingException with the cause, after {@code timeout} at the latest
     */
    public void waitReady(Duration timeout) throws InterruptedException {
        if (timeout.isNegative() || timeout.isZero()) {
            throw new IllegalArgumentException("timeout must be positive, not " + timeout);
        }
        // No grant has token 0, so this release changes nothing. A node that does not lead refuses it.
        Answers.await(backend.release(Session.READY_KEY, 0, TimeUnit.NANOSECONDS.convert(timeout)));
    }

    /**
     * Ends the acquires, finishes the releases and withdrawals, and closes the connections. This takes at most 5 s.
     * Locks that are still held are no longer renewed, and end with their leases.
     *
     * <p>A job that {@link #once} has started is the exception. It keeps its lock and records its success, and the last such job
     * closes the connections. This call does not wait for it, so the JVM must not exit before {@code once} has returned.
     * The job cannot acquire or renew other locks through a closed client, so give it a second client for those.
     */
    @Override
    public void close() {
        closed.countDown();
        try {
            Answers.await(backend.close());
        } catch (InterruptedException interrupted) {
            // The connections are closed in the background then.
            Thread.currentThread().interrupt();
        }
    }

    /** Starts an acquire outside {@code withLock}. Its options must say how long the lock is needed. */
    private Acquisition startAcquire(String key, AcquireOptions options) {
        return new Acquisition(backend, Call.AcquireRequest.starting(key, options.forBareCall(), backend.time.now()));
    }
}
