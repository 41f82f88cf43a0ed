package ticketing;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;

/**
 * A lock that this client holds until {@link #remaining} is zero. A ticket with renewal that the program forgets is
 * renewed until the client is closed.
 */
public final class Ticket implements AutoCloseable {
    private static final Cleaner CLEANER = Cleaner.create();

    /** Timers refer only to this, so a ticket that the program has dropped can be collected. */
    final Lease lease;

    /** Is set before the work of a run gets the ticket. */
    volatile Run run;

    /** This needs the backend's lock. */
    Ticket(Grant grant, Backend backend) {
        lease = new Lease(grant, backend);
        CLEANER.register(this, lease::warnIfHeld);
    }

    /** Returns the lock's name. */
    public String key() {
        return lease.grant.key();
    }

    /**
     * Returns the fencing token, an unsigned number. Pass it with each write to what the lock protects. The
     * receiver must refuse a token that is less than one it has seen.
     */
    public long token() {
        return lease.grant.token();
    }

    /**
     * Returns which permit this is: the lowest number from 0 that no other holder of the key had. It is below the number
     * of permits, and empty below protocol level 4. A lost lock's slot is given away, so fence what it stands for.
     */
    public OptionalInt slot() {
        return lease.grant.slot();
    }

    /** Returns the run, if this is the ticket of {@link Client#once}. */
    public Optional<Run> run() {
        return Optional.ofNullable(run);
    }

    /**
     * Returns the time for which the lock is certain to remain held, even if no further renewal succeeds. The result is zero
     * once the lock is lost or a release has started. This call is a check for a loss, like {@link #isLost}.
     *
     * <p>The time counts from before the server granted or last renewed the lock, on a clock that continues while the machine
     * sleeps. It never extends beyond the maximum hold.
     */
    public Duration remaining() {
        Duration remaining = lease.remaining();
        return isLost() ? Duration.ZERO : remaining;
    }

    /**
     * Returns whether the lock is lost. A lost lock stays lost. This check sends no request and allocates nothing, so you can
     * make one before every step.
     *
     * <p>With the default lease of 30 s, a renewed lock is lost once 20 s have passed since the last renewal. The remaining
     * 10 s are the {@linkplain AcquireOptions#workBudget work budget}. A lock that is not renewed is lost when its lease ends.
     *
     * <p>Suppose that the JVM resumes from a pause 24 s after the last renewal. The client then tries to renew, for at most
     * half of the 6 s that are left, and the work continues if that succeeds. But this check does not wait for the reply: if
     * you call it first, the lock is lost. If the options have a work budget, the client does not make that late try.
     */
    public boolean isLost() {
        return lease.lost.isLost();
    }

    /**
     * Returns a future that is completed with the reason when the lock is lost. A lock is lost when {@link #isLost} says so by
     * the client's clock, when the server refuses a renewal, or one work budget before the maximum hold. After the machine has
     * slept, the client notices a loss within a second. A release does not complete the future, except as {@link Loss#RELEASED}
     * describes.
     *
     * <p>Calling this method, or polling the future, is a check like {@link #isLost}. A callback on the future is not a check.
     */
    public CompletableFuture<Loss> lost() {
        lease.check();
        return lease.lost.future();
    }

    /**
     * Extends the lease to its full duration, under the same token. This is tried, on the next leader if necessary,
     * until the lease ends. Near a maximum hold it succeeds without adding the full lease.
     *
     * @return what {@link #remaining} is then
     * @throws TicketingException with the reason {@code LEASE_OVER} if the lock is lost or was released. After any
     *     other reason the lease is as it was
     */
    public Duration renew() throws InterruptedException {
        return lease.lost.await(lease.renewByHand());
    }

    /** Renews the lease as {@link #renew} does, without waiting. */
    public CompletableFuture<Duration> renewAsync() {
        return lease.lost.async(lease.renewByHand());
    }

    /**
     * Releases the lock and waits for the answer. This is tried for 5 s, over new connections if necessary.
     * Further calls return the same outcome. After a loss that is {@code NOT_CURRENT}. If the release begins in time,
     * but an outage delays it until the lease has expired, the outcome is {@link ReleaseOutcome#OVER}.
     *
     * @throws TicketingException if it failed. With {@link AcquireOptions#withRetry} the release continues in the
     *     background, and otherwise the lease ends the grant
     * @throws IllegalArgumentException if this is the ticket of a running {@code withLock} or {@code once}. The lock stays
     *     held. The same goes for {@link #releaseAsync} and {@link #close}
     * @throws InterruptedException if the thread was interrupted; the release goes on
     */
    public ReleaseOutcome release() throws InterruptedException {
        refuseInBlock();
        return Answers.await(startRelease());
    }

    /** Releases the lock as {@link #release} does, without waiting. */
    public CompletableFuture<ReleaseOutcome> releaseAsync() {
        refuseInBlock();
        return Answers.apart(Answers.beforeExit(startRelease()), Threads.ANSWERS);
    }

    /**
     * Releases the lock in the background, unless that was done already. The exit of the JVM waits for it.
     *
     * <p>It reports a loss only to a program that has not seen it. The program has seen it if {@link #isLost} returned
     * true, {@link #remaining} returned zero, or a renewal failed with it.
     * A future from {@link #lost} counts too, unless it was cancelled, or only checked before the loss. To learn of
     * a forced release that no renewal has noticed, use {@link #release} or {@code withLock}.
     *
     * @throws LockLostException if this call releases the lock, and it is known to be lost, and the program has not seen that
     */
    @Override
    public void close() {
        refuseInBlock();
        close(List.of(this), lease.lost);
    }

    /** Once the block has released its lock, a release only returns that outcome. */
    private void refuseInBlock() {
        if (!lease.isBlock || lease.released != null) return;
        throw new IllegalArgumentException("this lock belongs to a block or a job, and ends with it: return from the work of"
                + " withLock or once, interrupt it, or use a bare acquire");
    }

    static void close(List<Ticket> tickets, Signal lost) {
        // This comes first, because the program cannot have seen a loss that only the release notices.
        boolean wasSeen = lost.wasSeen();
        List<Ticket> open = tickets.stream().filter(ticket -> ticket.lease.released == null).toList();
        open.stream().map(Ticket::startRelease).toList().forEach(Answers::beforeExit);
        if (wasSeen) return;
        for (Ticket ticket : open) {
            if (ticket.lease.isLostBeforeRelease()) throw ticket.lease.lossException(TicketingException.Reason.LOCK_LOST);
        }
    }

    @Override
    public String toString() {
        return "Ticket[" + key() + ", token " + Long.toUnsignedString(token()) + "]";
    }

    CompletableFuture<ReleaseOutcome> startRelease() {
        try {
            return lease.startRelease();
        } finally {
            Reference.reachabilityFence(this);
        }
    }
}
