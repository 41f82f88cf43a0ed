package ticketing;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayDeque;
import java.util.BitSet;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * The backend of a {@link MemoryClient}: a lock table in memory that behaves like a server's, with queues, leases,
 * sticky locks, the records of runs, and watches.
 *
 * <p>As on a server, a sticky lock is a grant with a holder's <i>name</i>. It starts as a <i>short grant</i>, an
 * ordinary one of 10 s, which a step then converts. The <i>record</i> of a run of {@link Client#once} is a sticky lock
 * on {@code key@id} under the name {@code once}.
 *
 * <p>Completing a future runs its callbacks at once, and they can call this table again. So each method makes the table
 * consistent before it completes one.
 */
final class MemoryTable extends Backend {
    /** A server's default limit on the waiters of a key. */
    private static final int WAITERS_MAX = 2048;

    /** The name that holds the records of runs. */
    private static final String RECORD_NAME = "once";

    /** One grant of a key. */
    private static final class Held {
        /** The maximum number of holders that this one accepts, including itself. It is 1 for an exclusive lock. */
        final int limit;
        Grant grant;
        String label;
        Time.Timer expiry;

        /** The holder's name, or null unless the grant is sticky. */
        String name;

        /** The sticky lease that last moved the deadline. A renewal without a lease of its own uses it again. */
        long seconds;

        /** The attributes with the run's outcome, if this grant is a record. */
        Attributes outcome;

        Held(Grant grant, AcquireOptions options) {
            this.grant = grant;
            limit = options.limit();
            label = options.label();
        }
    }

    /** The state of one key. */
    private static final class Key {
        /** The grants by token, in ascending order. */
        final Map<Long, Held> holders = new LinkedHashMap<>();

        /** The queued acquires, in order of arrival. */
        final Set<Call.Acquire> waiters = new LinkedHashSet<>();

        /** The polls that wait for the next change. */
        final Set<CompletableFuture<Listing>> watches = new LinkedHashSet<>();
        /** Grows with each change to the holders or their labels. */
        long version = 1;

        /** Returns whether one more holder fits within the call's limit, and within that of every current holder. */
        boolean admits(Call.Acquire call) {
            return holders.size() < call.request.options().limit()
                    && holders.values().stream().allMatch(held -> holders.size() < held.limit);
        }

        /** Returns the lowest slot that no holder has. */
        OptionalInt freeSlot() {
            BitSet taken = new BitSet();
            for (Held held : holders.values()) held.grant.slot().ifPresent(taken::set);
            return OptionalInt.of(taken.nextClearBit(0));
        }

        /** Returns the sticky grant of this name, or null. */
        Held named(String name) {
            if (name.isEmpty()) return null;
            return holders.values().stream().filter(held -> name.equals(held.name)).findAny().orElse(null);
        }

        Listing listing() {
            Stream<Holder> listed = holders.values().stream().map(held -> new Holder(held.grant.token(), held.label));
            return new Listing(version, listed.toList());
        }
    }

    private final Map<String, Key> keys = new HashMap<>();
    /** The failures that a test has queued with {@link MemoryClient#failNext}. */
    private final Queue<TicketingException.Reason> failures = new ArrayDeque<>();
    private final MemoryJobs jobs = new MemoryJobs();

    /**
     * The last token issued. It starts at the current time in microseconds, so that a store which outlives one client
     * accepts the tokens of the next.
     */
    private long token = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());

    private int runningJobs;
    private boolean isClosed;

    MemoryTable() {
        super(SystemTime::new);
    }

    @Override
    synchronized Call.Acquire acquire(Call.AcquireRequest request) {
        Call.Acquire call = new Call.Acquire(0, request);
        // Skip the queued failures that this call would have retried with a real server: a lost request if it has the
        // retry option, and a busy server if it also has a wait above zero (isLasting).
        while (request.options().retry() && failures.peek() == TicketingException.Reason.INDETERMINATE
                || call.isLasting() && failures.peek() == TicketingException.Reason.BUSY) {
            failures.remove();
        }
        // A full queue refuses a call, with two exceptions. An immediate try never waits in the queue, and a call with
        // the retry option would try again until it fits.
        boolean isFull = stateOf(call.key).waiters.size() >= WAITERS_MAX && !request.isImmediate() && !call.isLasting();
        if (!failures.isEmpty() || isFull) {
            TicketingException.Reason reason = failures.isEmpty() ? TicketingException.Reason.BUSY : failures.remove();
            boolean isBusy = reason == TicketingException.Reason.BUSY;
            call.answer.completeExceptionally(isBusy ? Cause.LIMIT.exception() : new TicketingException(reason));
            return call;
        }
        call.timer = time.after(request.deadline() - time.now(), () -> fail(call, TicketingException.Reason.TIMEOUT));
        stateOf(call.key).waiters.add(call);
        serveWaiters(stateOf(call.key));
        // These do nothing if the call was just granted.
        if (isClosed) fail(call, TicketingException.Reason.CLOSED);
        else if (request.isImmediate()) fail(call, TicketingException.Reason.TIMEOUT);
        return call;
    }

    @Override
    synchronized void abandon(Call.Acquire call) {
        if (!call.answer.isDone()) fail(call, TicketingException.Reason.INDETERMINATE);
        else if (!call.answer.isCompletedExceptionally()) release(call.key, call.answer.join().token());
    }

    @Override
    synchronized CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout) {
        // This throws for an invalid key, as the real client does.
        Frames.keyBytes(key);
        // After a close, releases still work for as long as a job of once() is running.
        if (isClosed && runningJobs == 0) return closed();
        boolean wasHeld = free(stateOf(key), token);
        return CompletableFuture.completedFuture(wasHeld ? ReleaseOutcome.RELEASED : ReleaseOutcome.NOT_CURRENT);
    }

    @Override
    synchronized CompletableFuture<Renewal> renew(Grant grant, int leaseSeconds, long timeout) {
        if (isClosed && !grant.isJob()) return closed();
        Held held = stateOf(grant.key()).holders.get(grant.token());
        if (held == null) return CompletableFuture.failedFuture(Cause.ENDED.exception());
        Renewal renewal = new Renewal(time.read(), leaseSeconds * 1_000_000_000L);
        extend(held, renewal.lasts());
        return CompletableFuture.completedFuture(renewal);
    }

    @Override
    synchronized CompletableFuture<ReleaseOutcome> releaseName(String key, String holder, long token) {
        Held held = stateOf(key).named(holder);
        // If the name has no matching grant, release token 0. No grant has it, so the outcome is NOT_CURRENT.
        return release(key, held != null && (token == 0 || token == held.grant.token()) ? held.grant.token() : 0);
    }

    /**
     * Executes a step of a sticky lock or a run, by the rules in section 12 of docs/reference/PROTOCOL.md. The cases
     * come in this order:
     *
     * <ol>
     *   <li>A request for the run that a schedule names needs no grant, and gets its reply at once.
     *   <li>Any other step needs the caller's own grant or, for a sticky lock, that of its name. The name's grant must
     *       be as strict as an acquire asks: one with a higher limit of holders is <i>less strict</i>.
     *   <li>A sticky step extends the name's grant if there is one, and otherwise converts the caller's short grant.
     *   <li>A begin returns the run's record if there is one. Otherwise the run starts, unless the begin is a
     *       <i>peek</i>, which only asks for the record. An at-most-once begin also writes the record.
     *   <li>A finish writes the record and releases the job's key. A retry only releases the key.
     * </ol>
     */
    @Override
    synchronized CompletableFuture<Step.Result> step(Step step, long timeout) {
        // A job that was running when the client closed may still report its end.
        if (isClosed && step.kind() != Step.Kind.FINISH && step.kind() != Step.Kind.RETRY) return closed();
        if (step.kind() == Step.Kind.NAME_RUN) return runReply(null, MemoryJobs.nameRun(step.attributes()));
        Key key = stateOf(step.key());
        // A step refers to the caller's own grant, to the grant that its name holds, or to both.
        Held own = step.grant() == null ? null : key.holders.get(step.grant().token());
        Held named = step.kind() == Step.Kind.STICK ? key.named(step.name()) : null;
        if (own == null && named == null) return CompletableFuture.failedFuture(Cause.ENDED.exception());
        if (named != null && own == null && step.limit() > 0 && step.limit() < named.limit) {
            // The name holds the key in a less strict mode than this acquire asks for.
            return CompletableFuture.failedFuture(Cause.HELD_BY_NAME.exception());
        }
        if (named != null && own != null && own.limit < named.limit) {
            // The name got the key in a less strict mode between this call's short grant and its conversion. The
            // acquire starts over, and the check above then refuses it.
            free(key, own.grant.token());
            return CompletableFuture.failedFuture(Cause.ENDED.exception());
        }
        if (step.kind() == Step.Kind.STICK) {
            StickyGrant held = stick(named == null ? own : named, step.name(), step);
            // The name keeps the grant that it had, so the short one is not needed.
            if (named != null && own != null) free(key, own.grant.token());
            return CompletableFuture.completedFuture(new Step.Result(held, null, Attributes.NONE));
        }
        // The remaining steps belong to a run. Its record starts as a grant of 1 s on key@id, which stick() extends.
        AcquireOptions shortest = AcquireOptions.DEFAULT.withLease(Duration.ofSeconds(1));
        var run = new Call.AcquireRequest(step.key() + "@" + step.name(), shortest, 0);
        Held record = stateOf(run.key()).named(RECORD_NAME);
        if (record == null && !stateOf(run.key()).holders.isEmpty()) {
            // Another lock occupies the record's key.
            return CompletableFuture.failedFuture(Cause.LIMIT.exception());
        }
        if (step.kind() == Step.Kind.BEGIN || step.kind() == Step.Kind.BEGIN_AT_MOST_ONCE) {
            if (record != null) return runReply(record.label, record.outcome);
            if (step.attributes().equals(Attributes.PEEK)) return runReply(null, Attributes.NONE);
            if (step.kind() == Step.Kind.BEGIN_AT_MOST_ONCE) {
                record = addGrant(run);
                record.outcome = Attributes.NONE.with("outcome", "started");
                stick(record, RECORD_NAME, step);
            }
            return runReply(null, jobs.begin(step));
        }
        if (step.kind() == Step.Kind.FINISH) {
            jobs.finish(step);
            if (record == null) record = addGrant(run);
            record.outcome = step.attributes();
            stick(record, RECORD_NAME, step);
        }
        // A finish and a retry both release the job's key. Only a finish leaves a record.
        free(key, own.grant.token());
        return runReply(null, Attributes.NONE);
    }

    /** Returns the result of a run's step. {@code record} is the label of a record that the step found, or null. */
    private static CompletableFuture<Step.Result> runReply(String record, Attributes attributes) {
        return CompletableFuture.completedFuture(new Step.Result(null, record, attributes));
    }

    @Override
    synchronized CompletableFuture<Listing> holders(String name, long version, Call.Query.Kind kind) {
        Frames.keyBytes(name);
        if (isClosed) return closed();
        Key key = stateOf(name);
        if (key.version != version) return CompletableFuture.completedFuture(key.listing());
        CompletableFuture<Listing> watch = new CompletableFuture<>();
        key.watches.add(watch);
        watch.whenComplete((listing, failure) -> key.watches.remove(watch));
        return watch;
    }

    @Override
    synchronized CompletableFuture<Void> close() {
        isClosed = true;
        for (Key key : List.copyOf(keys.values())) {
            // Waiters fail as indeterminate, because a real server could have granted them at this moment.
            for (Call.Acquire call : List.copyOf(key.waiters)) fail(call, TicketingException.Reason.INDETERMINATE);
            for (CompletableFuture<Listing> watch : List.copyOf(key.watches)) {
                watch.completeExceptionally(new TicketingException(TicketingException.Reason.CLOSED));
            }
        }
        return CompletableFuture.completedFuture(null);
    }

    @Override
    synchronized void countJobs(int change) {
        runningJobs += change;
    }

    synchronized void failNext(TicketingException.Reason reason) {
        failures.add(reason);
    }

    synchronized boolean expire(String key) {
        List<Held> holders = List.copyOf(stateOf(key).holders.values());
        for (Held held : holders) expire(held.grant);
        return !holders.isEmpty();
    }

    /** Ends a grant as expired. Its ticket gets the lost signal before the next waiter gets the key. */
    private void expire(Grant grant) {
        grant.expired().complete(null);
        free(stateOf(grant.key()), grant.token());
    }

    /** Returns the state of a key, and creates it on first use. */
    private Key stateOf(String name) {
        return keys.computeIfAbsent(name, absent -> new Key());
    }

    /** Makes the request a holder of its key, with a new token. It does not check whether the key is free. */
    private Held addGrant(Call.AcquireRequest request) {
        Held held =
                new Held(request.grant(++token, stateOf(request.key()).freeSlot(), time.read(), null), request.options());
        stateOf(request.key()).holders.put(token, held);
        stateOf(request.key()).version++;
        // This only starts the timer for the expiry.
        extend(held, 0);
        return held;
    }

    /**
     * Makes a grant last at least {@code lasts} ns from now, and resets its timer. Returns whether its deadline moved.
     */
    private boolean extend(Held held, long lasts) {
        Grant former = held.grant;
        held.grant = former.renewed(new Renewal(time.read(), lasts));
        if (held.expiry != null) held.expiry.cancel();
        held.expiry = time.after(held.grant.remaining(time.read()), () -> expire(held.grant));
        return held.grant != former;
    }

    /**
     * Makes a grant sticky under {@code name}, or renews one that already is. It applies the step's lease and label.
     */
    private StickyGrant stick(Held held, String name, Step step) {
        long seconds = step.seconds() == 0 ? held.seconds : step.seconds();
        // Remember this lease if it has moved the deadline, or if the grant becomes sticky now.
        if (extend(held, seconds * 1_000_000_000L) || held.name == null) held.seconds = seconds;
        held.name = name;
        Key key = stateOf(held.grant.key());
        if (!step.label().isEmpty() && !step.label().equals(held.label)) {
            held.label = step.label();
            key.version++;
            notifyWatches(key);
        }
        // Any waiter with the same name must now be refused.
        serveWaiters(key);
        Duration left = Duration.ofNanos(held.grant.remaining(time.read()));
        Optional<Duration> remaining = held.seconds == Step.ENDLESS ? Optional.empty() : Optional.of(left);
        return new StickyGrant(held.grant.token(), remaining, held.grant.slot());
    }

    /** Ends a grant, and passes the key on to its waiters. Returns false if the token does not hold the key. */
    private boolean free(Key key, long token) {
        Held held = key.holders.remove(token);
        if (held == null) return false;
        held.expiry.cancel();
        key.version++;
        serveWaiters(key);
        notifyWatches(key);
        return true;
    }

    /** Grants the key to the waiters at the head of its queue, as far as the limits allow. */
    private void serveWaiters(Key key) {
        // A waiter whose name has got the key meanwhile would wait for itself. Once refused, it uses the name's grant.
        for (Call.Acquire call : key.waiters.stream().filter(call -> key.named(call.request.holder()) != null).toList()) {
            key.waiters.remove(call);
            call.timer.cancel();
            call.answer.completeExceptionally(Cause.HELD_BY_NAME.exception());
        }
        while (!isClosed && !key.waiters.isEmpty() && key.admits(key.waiters.iterator().next())) {
            Call.Acquire call = key.waiters.iterator().next();
            key.waiters.remove(call);
            call.timer.cancel();
            call.answer.complete(addGrant(call.request).grant);
            notifyWatches(key);
        }
    }

    private static void notifyWatches(Key key) {
        for (CompletableFuture<Listing> watch : List.copyOf(key.watches)) watch.complete(key.listing());
    }

    /** Fails a call if it is still waiting. */
    private void fail(Call.Acquire call, TicketingException.Reason reason) {
        if (!stateOf(call.key).waiters.remove(call)) return;
        call.timer.cancel();
        call.answer.completeExceptionally(new TicketingException(reason));
        // The waiters behind it may fit now, as readers do behind a writer that gave up.
        serveWaiters(stateOf(call.key));
    }

    private static <T> CompletableFuture<T> closed() {
        return CompletableFuture.failedFuture(new TicketingException(TicketingException.Reason.CLOSED));
    }
}
