package ticketing;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.function.ObjLongConsumer;

/**
 * A call on its way from the caller to a connection, perhaps on to another one, and back. It is in the
 * dispatcher's queue until a connection takes it.
 */
abstract sealed class Call {
    final String key;
    final byte[] keyBytes;
    Time.Timer timer;

    Attributes attributes = Attributes.NONE;

    private Call(String key) {
        this.key = key;
        this.keyBytes = Frames.keyBytes(key);
    }

    abstract boolean needsLevel4();

    /** Returns whether it waits for new credentials after a refusal. */
    abstract boolean isLasting();

    /**
     * What a caller asks for. {@code deadline} is the end of the call in ns, by the clock that ends calls. {@code
     * options} has the whole wait, of which the deadline may leave less. {@code holder} is the name for which the grant
     * is to become sticky, or empty. {@code renews} is true if the grant is to be renewed, unless it comes at level 1.
     */
    record AcquireRequest(String key, AcquireOptions options, long deadline, boolean isJob, String holder, boolean renews) {
        /** The time limit in ns of an immediate try, which the server answers at once. */
        private static final long IMMEDIATE_TIMEOUT = 5_000_000_000L;

        AcquireRequest(String key, AcquireOptions options, long deadline) {
            this(key, options, deadline, false, "", options.renew());
        }

        AcquireRequest forName(String name) {
            return new AcquireRequest(key, options, deadline, false, name, renews);
        }

        AcquireRequest forJob() {
            return new AcquireRequest(key, options, deadline, true, holder, renews);
        }

        /** Returns the same for a scoped form, which renews whatever its lease. */
        AcquireRequest scoped() {
            return new AcquireRequest(key, options, deadline, isJob, holder, true);
        }

        /** Returns the same with a plain lease. */
        AcquireRequest unrenewed() {
            return new AcquireRequest(key, options, deadline, isJob, holder, false);
        }

        /** Returns false for the key of a run, and for a sticky lock. */
        boolean isOrdinary() {
            return !isJob && holder.isEmpty();
        }

        /** Returns the request of a call that starts now. */
        static AcquireRequest starting(String key, AcquireOptions options, long now) {
            long wait = AcquireOptions.wholeSeconds(options.maxWait()) * 1_000_000_000L;
            return new AcquireRequest(key, options, now + (wait == 0 ? IMMEDIATE_TIMEOUT : wait));
        }

        int leaseSeconds() {
            return (int) AcquireOptions.wholeSeconds(options.lease());
        }

        Grant grant(long token, OptionalInt slot, ClockReading since, Claim claim) {
            long margin = renews ? options.margin() : 0;
            return new Grant(key, token, slot, leaseSeconds(), renews, margin, isJob, since, claim, new CompletableFuture<>());
        }

        /** Returns true for one immediate try. */
        boolean isImmediate() {
            return options.maxWait().isZero();
        }
    }

    /** An acquire without an answer. */
    static final class Acquire extends Call {
        final AcquireRequest request;

        /** Only callers that wait or go on in another thread may depend on it. */
        final CompletableFuture<Grant> answer = new CompletableFuture<>();

        /** The number of the request, by which its answer is found. */
        long owner;

        AcquireState state = AcquireState.UNSENT;

        /** The connection that has it, and the time at which its frame was made. */
        Session session;

        ClockReading sentAt;

        /** The time at which the server's wait for it is over. */
        long waitEnd;

        /** True if a server that led had the request in its queue before it refused the connection. */
        boolean wasQueued;

        /** True if a request without the claim was lost. No later answer tells what became of it. */
        boolean isLost;

        /** Null until an attempt is sent under it. */
        Claim claim;

        /** True if the newest attempt went under the claim. */
        boolean isClaimed;

        int attempts;

        /** The attempts under the claim that may hold the key or wait for it: all but those that were refused. */
        int openAttempts;

        /** How often a busy server refused it. */
        int refusals;

        /** The newest withdrawal of the claim, or null. */
        CompletableFuture<?> withdrawal;

        Acquire(long owner, AcquireRequest request) {
            super(request.key());
            this.owner = owner;
            this.request = request;
            // An exclusive lock has slot 0 without asking.
            if (request.options().limit() > 1) attributes = Attributes.DETAILS;
        }

        @Override
        boolean needsLevel4() {
            AcquireOptions options = request.options();
            // A plain lease could end before the maximum hold, or outlast it.
            return options.renew() || options.hasMaxHold() || options.limit() > 1 || !request.isOrdinary();
        }

        @Override
        boolean isLasting() {
            return request.options().retry() && !request.isImmediate();
        }

        /** Returns whether the call's wait is longer than the frame that was sent could say. */
        boolean isPartial() {
            return !request.isImmediate() && request.deadline() > waitEnd;
        }

        /** Appends its frame. The wait in it is what is left, rounded up to seconds. */
        void put(ByteBuffer out, Session session, long now, ClockReading at) {
            long left = (request.deadline() - now + 999_999_999) / 1_000_000_000;
            int wait = request.isImmediate() ? 0 : (int) Math.min(Frames.WAIT_SECONDS_MAX, left);
            state = AcquireState.SENT;
            this.session = session;
            sentAt = at;
            waitEnd = now + wait * 1_000_000_000L;
            isClaimed = !session.level1.put(out, this, wait);
            if (!isClaimed) return;
            if (claim == null) {
                claim = new Claim();
                claim.hasBacklog = request.options().retry() && request.isOrdinary();
            }
            openAttempts++;
            out.put(attributes.bytes());
            Frames.putAcquire(out, wait, owner, request, claim, ++attempts);
        }
    }

    /** A request that is safe to repeat on any node. The first answer counts. */
    static final class Query extends Call {
        enum Kind {
            RENEWAL(Reply.Renewed.class),
            /** A release by token and claim, or of all that a claim has. */
            WITHDRAWAL(Reply.Withdrawn.class),
            /** The same from the {@link Backlog}. */
            BACKLOGGED(Reply.Withdrawn.class),
            /** The first step of a release by name, which changes nothing. */
            NAME_LOOKUP(Reply.Stuck.class),
            NAME_RELEASE(Reply.Withdrawn.class),
            STICK(Reply.Stuck.class),
            NAME_RUN(Reply.Recorded.class),
            BEGIN(Reply.Recorded.class),
            FINISH(Reply.Recorded.class),
            RETRY(Reply.Recorded.class),
            /** A release by token alone. */
            RELEASE(Reply.Released.class),
            /** A release of token 0 that belongs to one session, such as its hello. */
            CHECK(Reply.Released.class),
            LOOKUP(Reply.Holders.class),
            /** A poll that fails with {@code NO_LEADER} when it loses contact. */
            WATCH(Reply.Holders.class),
            /** A watch that a ticket can do without. */
            TICKET_WATCH(Reply.Holders.class);

            /** The type of its answer, unless that is a refusal. */
            final Class<? extends Reply> answerType;

            Kind(Class<? extends Reply> answerType) {
                this.answerType = answerType;
            }

            boolean outlastsFaults() {
                return this == WITHDRAWAL || this == BACKLOGGED || this == FINISH;
            }

            /**
             * Returns whether it follows an acquire at level 4. A new leader that offers less is then about to offer that
             * level too, and the query waits for it.
             */
            boolean awaitsLevel4() {
                return outlastsFaults() || this == BEGIN || this == RETRY;
            }

            boolean isWatch() {
                return answerType == Reply.Holders.class;
            }
        }

        /** An answer to the frame that was sent at {@code sentAt}, with the holders that followed it. */
        record Result(Reply answer, Attributes attributes, ClockReading sentAt, List<Holder> holders) {}

        final Kind kind;

        /** The ns after which a connection that has not answered it is closed. */
        final long patience;

        /** Appends its frame with an owner. */
        final ObjLongConsumer<ByteBuffer> frame;

        final CompletableFuture<Result> answer = new CompletableFuture<>();

        /** The connection that has it. */
        Session session;

        /** The only connection that may send it, or null. */
        Session pinned;

        /** True for the renewal of a running job, which closing neither ends nor waits for. */
        boolean outlastsClose;

        /** That of a release by token alone, whose answer has no owner. */
        long token;

        /** That of a {@link Kind#WITHDRAWAL}, or null. */
        Claim claim;

        /** True if a try without an answer may have been executed. */
        boolean wasTried;

        /** The time at which a watch that no connection has loses contact. */
        long contactUntil;

        static Query release(Kind kind, String key, long token) {
            byte[] bytes = Frames.keyBytes(key);
            long patience = Session.RELEASE_ANSWER_TIMEOUT;
            Query query = new Query(kind, key, patience, (out, owner) -> Frames.putRelease(out, token, bytes));
            query.token = token;
            return query;
        }

        Query(Kind kind, String key, long patience, ObjLongConsumer<ByteBuffer> frame) {
            super(key);
            this.kind = kind;
            this.patience = patience;
            this.frame = frame;
        }

        /** Returns whether it is still sent while the client closes. */
        boolean isEnding() {
            return delaysExit() || outlastsClose || kind == Kind.RELEASE || kind == Kind.NAME_LOOKUP;
        }

        /** Returns whether the JVM's exit waits for it. */
        boolean delaysExit() {
            return mayEndGrant() && kind != Kind.BACKLOGGED;
        }

        /** Returns whether its outcome is unknown if it was sent and has no answer. */
        boolean mayChangeState() {
            return mayEndGrant() || kind == Kind.STICK || kind == Kind.BEGIN;
        }

        /** Returns whether it may end a grant. A ready check, which releases token 0, does not. */
        boolean mayEndGrant() {
            return kind.answerType == Reply.Withdrawn.class || kind == Kind.FINISH || kind == Kind.RETRY || token != 0;
        }

        @Override
        boolean needsLevel4() {
            return kind.answerType != Reply.Released.class;
        }

        @Override
        boolean isLasting() {
            return mayEndGrant() || needsLevel4() && kind != Kind.LOOKUP;
        }
    }
}
