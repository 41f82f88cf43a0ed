package ticketing;

import java.time.Duration;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * Several locks that are held together, as returned by {@link Locker#lockAll}. If one is lost, the whole set is lost,
 * and the others are no longer renewed.
 */
public final class TicketSet implements AutoCloseable {
    /** The maximum number of keys. */
    public static final int KEYS_MAX = 16;

    private final Backend backend;
    final List<Ticket> tickets;
    private final Signal lost;

    /** Joins the tickets, so that the loss of any one is the loss of the set. This needs the backend's lock. */
    TicketSet(Backend backend, List<Ticket> tickets) {
        this.backend = backend;
        this.tickets = List.copyOf(tickets);
        List<Lease> leases = tickets.stream().map(ticket -> ticket.lease).toList();
        CompletableFuture<Loss> loss = new CompletableFuture<>();
        // The leases refer to this Signal, and timers keep them alive. So its check uses the list of leases, and not
        // this set, or tickets that the program has dropped would never be collected.
        lost = new Signal(loss, () -> isAnyLost(leases));
        loss.thenRun(() -> leases.forEach(Lease::stopAutoRenewal));
        for (Lease lease : leases) lease.lossListener = loss::complete;
    }

    /** Returns the fencing token of each key, see {@link Ticket#token}. */
    public Map<String, Long> tokens() {
        Map<String, Long> tokens = new LinkedHashMap<>();
        for (Ticket ticket : tickets) tokens.put(ticket.key(), ticket.token());
        return Collections.unmodifiableMap(tokens);
    }

    /** Returns the slot of each key that has one, see {@link Ticket#slot}. */
    public Map<String, Integer> slots() {
        Map<String, Integer> slots = new LinkedHashMap<>();
        for (Ticket ticket : tickets) ticket.slot().ifPresent(slot -> slots.put(ticket.key(), slot));
        return Collections.unmodifiableMap(slots);
    }

    /** Returns the time for which all locks are surely still held. */
    public Duration remaining() {
        Duration remaining = shortestRemaining();
        return isLost() ? Duration.ZERO : remaining;
    }

    /** Returns whether any lock is lost, see {@link Ticket#isLost}. */
    public boolean isLost() {
        return lost.isLost();
    }

    /** Returns a future that is completed when any lock is lost, see {@link Ticket#lost}. */
    public CompletableFuture<Loss> lost() {
        // Read the clock, so that a loss that is due completes the future at once.
        isLost();
        return lost.future();
    }

    /** Renews each lock, see {@link Ticket#renew}. */
    public Duration renew() throws InterruptedException {
        return lost.await(renewEach(Lease::renewByHand));
    }

    /** Renews the locks as {@link #renew} does, without waiting. */
    public CompletableFuture<Duration> renewAsync() {
        return lost.async(renewEach(Lease::renewByHand));
    }

    /** Releases all locks, see {@link Ticket#release}. {@code RELEASED} means that each was held until then. */
    public ReleaseOutcome release() throws InterruptedException {
        return Answers.await(startRelease());
    }

    /** Releases the locks as {@link #release} does, without waiting. */
    public CompletableFuture<ReleaseOutcome> releaseAsync() {
        return Answers.apart(Answers.beforeExit(startRelease()), Threads.ANSWERS);
    }

    /** Releases the locks in the background, and throws after a loss that the program has not seen: see {@link Ticket#close}. */
    @Override
    public void close() {
        Ticket.close(tickets, lost);
    }

    @Override
    public String toString() {
        return "TicketSet" + tickets;
    }

    /** Renews every lease with {@code renew}. The result is the shortest time that then remains. */
    CompletableFuture<Duration> renewEach(Function<Lease, CompletableFuture<Duration>> renew) {
        CompletableFuture<?>[] renewals =
                tickets.stream().map(ticket -> renew.apply(ticket.lease)).toArray(CompletableFuture[]::new);
        return CompletableFuture.allOf(renewals).thenApply(renewed -> shortestRemaining());
    }

    Duration shortestRemaining() {
        return tickets.stream().map(ticket -> ticket.lease.remaining()).min(Comparator.naturalOrder()).orElseThrow();
    }

    /** Checks each lease for a loss. It uses no iterator, because a check promises to allocate nothing. */
    private static boolean isAnyLost(List<Lease> leases) {
        for (int index = 0; index < leases.size(); index++) {
            if (leases.get(index).check()) return true;
        }
        return false;
    }

    /**
     * Releases all locks, and returns the worst outcome. After a loss that is {@code NOT_CURRENT}, even on an error.
     */
    private CompletableFuture<ReleaseOutcome> startRelease() {
        CompletableFuture<ReleaseOutcome> worst = CompletableFuture.completedFuture(ReleaseOutcome.RELEASED);
        synchronized (backend) {
            for (Ticket ticket : tickets) worst = worst.thenCombine(ticket.startRelease(), TicketSet::worse);
        }
        return isLost() ? worst.handle((outcome, failure) -> ReleaseOutcome.NOT_CURRENT) : worst;
    }

    /** Returns the worse of two outcomes. From best to worst they are RELEASED, OVER and NOT_CURRENT. */
    private static ReleaseOutcome worse(ReleaseOutcome one, ReleaseOutcome other) {
        return one == ReleaseOutcome.NOT_CURRENT || other == ReleaseOutcome.RELEASED ? one : other;
    }
}
