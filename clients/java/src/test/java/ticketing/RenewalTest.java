package ticketing;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;

/** Renewal and the lost signal, against scripted servers in memory. The lease is 30 s. */
public class RenewalTest {
    /** Without a margin, the lost signal shows the end of the lease. */
    private static final AcquireOptions WRITER = AcquireOptions.DEFAULT.withRenew().withWorkBudget(Duration.ZERO);

    /** A reader does not watch its key. */
    private static final AcquireOptions READER = WRITER.withShared();

    private final Cluster cluster = new Cluster(2, 4);
    private final Peer leader = cluster.connect(0);
    private final Peer other = cluster.connect(1);

    public RenewalTest() {
        leader.say('L', "a:1");
    }

    private Ticket hold(AcquireOptions options) {
        Call.AcquireRequest request = Call.AcquireRequest.starting("k", options, cluster.time.now());
        Acquisition acquisition = new Acquisition(cluster.dispatcher, request);
        leader.grant(7, leader.next('a'));
        return acquisition.answer.join();
    }

    private Request renewalAfter(long ms) {
        cluster.time.passMs(ms - 1);
        Check.equal(leader.take(), List.of());
        cluster.time.passMs(1);
        return leader.next('r');
    }

    public void testALeaseIsRenewedAtAThirdAndCountsFromBeforeTheRenewal() {
        Ticket ticket = hold(READER);
        LeaseWatch work = new LeaseWatch(ticket);
        for (int round = 0; round < 5; round++) {
            Request renewal = renewalAfter(round == 0 ? 10_000 : 9000);
            cluster.time.passMs(1000);
            leader.renewed(renewal, 30_000);
            Check.equal(ticket.remaining(), Duration.ofSeconds(29));
        }
        Check.that(!work.end(), "the work was interrupted");
        ticket.startRelease();
        leader.released(leader.next('w'));
        cluster.time.passMs(60_000);
        Check.that(leader.take().isEmpty() && !ticket.lost().isDone(), "a release ends all");
    }

    public void testTheLostSignalComesOneBudgetEarlyButAtMostHalfALease() {
        for (long[] seconds : new long[][] {{6, 24}, {29, 15}}) {
            Ticket ticket = hold(READER.withWorkBudget(Duration.ofSeconds(seconds[0])));
            long third = seconds[1] * 1000 / 3;
            leader.renewed(renewalAfter(third), 30_000);
            Request unanswered = renewalAfter(third);
            cluster.time.passMs(third - 1);
            leader.deny(unanswered, Cause.ENDED);
            Check.that(ticket.isLost(), "a refusal signals at once");
            RenewalTest silent = new RenewalTest();
            ticket = silent.hold(READER.withWorkBudget(Duration.ofSeconds(seconds[0])));
            silent.checkLostAfter(seconds[1] * 1000, ticket);
        }
    }

    public void testALeadershipIsLostAThirdOfItsLeaseEarly() {
        Candidacy candidacy = new Candidacy(cluster.dispatcher, "k", "", Duration.ofSeconds(30));
        leader.grant(7, leader.next('a'));
        checkLostAfter(20_000, candidacy.answer.join().ticket);
    }

    public void testTheCallersMaximumHoldLeavesOneBudgetForWork() {
        // The lease, the maximum hold, the budget, and the time of the signal.
        int[][] cases = {{30, 8, 6, 6}, {30, 10, 10, 10}, {8, 8, 6, 6}, {10, 12, 10, 10}, {30, 8, 3, 5}, {8, 20, 6, 16}};
        for (int[] seconds : cases) {
            RenewalTest test = new RenewalTest();
            Ticket ticket = test.hold(budgeted(seconds[0], seconds[2]).withMaxHold(Duration.ofSeconds(seconds[1])));
            test.checkRenewedUntilMaxHold(seconds[3] * 1000, Integer.MAX_VALUE, ticket.lease.loss);
        }
    }

    public void testTheIdentitysMaximumHoldLeavesOneBudgetForWork() {
        // The lease, the identity's maximum hold, the budget, and the time of the signal.
        for (int[] seconds : new int[][] {{8, 8, 6, 6}, {8, 9, 8, 8}, {8, 20, 6, 16}}) {
            RenewalTest test = new RenewalTest();
            Ticket ticket = test.hold(budgeted(seconds[0], seconds[2]));
            test.checkRenewedUntilMaxHold(seconds[3] * 1000, seconds[1] * 1000, ticket.lease.loss);
        }
    }

    public void testTheBudgetOfSeveralKeysCountsFromTheLastGrant() {
        AcquireOptions options = budgeted(30, 6).withMaxHold(Duration.ofSeconds(8));
        SetAcquisition acquisition = new SetAcquisition(cluster.dispatcher, List.of("a", "b"), options);
        leader.grant(7, leader.next('a'));
        Request second = leader.next('a');
        cluster.time.passMs(1500);
        leader.grant(8, second, 1500);
        checkRenewedUntilMaxHold(6000, Integer.MAX_VALUE, acquisition.answer.join().tickets.get(0).lease.loss);
    }

    public void testTheBudgetNeverDelaysTheSignalBeyondTheDeadline() {
        // The lease counts from before the request, so it ends 7 s after a grant that took 1 s to arrive.
        var request = Call.AcquireRequest.starting("k", budgeted(8, 8), cluster.time.now());
        Acquisition acquisition = new Acquisition(cluster.dispatcher, request);
        Request sent = leader.next('a');
        cluster.time.passMs(1000);
        leader.grant(7, sent);
        checkRenewedUntilMaxHold(7000, 6900, acquisition.answer.join().lease.loss);
    }

    public void testALeaseThatEndsBeforeTheMaximumHoldKeepsItsMargin() {
        checkLostAfter(4000, hold(budgeted(8, 6).withMaxHold(Duration.ofSeconds(9))));
    }

    private static AcquireOptions budgeted(int leaseSeconds, int budgetSeconds) {
        return READER.withLease(Duration.ofSeconds(leaseSeconds)).withWorkBudget(Duration.ofSeconds(budgetSeconds));
    }

    /** Confirms every renewal, as far as the identity's maximum hold allows, and expects the signal after {@code ms}. */
    private void checkRenewedUntilMaxHold(int ms, int identityMaxMs, CompletableFuture<Loss> loss) {
        for (int passed = 0; passed < ms; passed++) {
            for (Request renewal : leader.take()) {
                leader.renewed(renewal, Math.min(renewal.lease() * 1000, identityMaxMs - passed));
            }
            Check.that(!loss.isDone(), "it is lost after " + passed + " of " + ms + " ms");
            cluster.time.passMs(1);
        }
        Check.equal(loss.getNow(null), Loss.MAX_HOLD);
    }

    private void checkLostAfter(long ms, Ticket ticket) {
        cluster.time.passMs(ms - 1);
        Check.that(!ticket.lease.loss.isDone(), "it is lost too early");
        cluster.time.passMs(1);
        Check.equal(ticket.lease.loss.getNow(null), Loss.EXPIRED);
    }

    public void testATicketIsReleasedByTokenAndClaimAndNoAnswerHidesALoss() {
        for (ReleaseOutcome expected : List.of(ReleaseOutcome.RELEASED, ReleaseOutcome.NOT_CURRENT)) {
            Ticket ticket = hold(AcquireOptions.DEFAULT);
            if (expected == ReleaseOutcome.NOT_CURRENT) cluster.time.passMs(30_000);
            CompletableFuture<ReleaseOutcome> outcome = ticket.startRelease();
            Request release = leader.next('w');
            leader.released(release);
            Check.equal(List.of(release.token(), outcome.join()), List.of(7L, expected));
        }
    }

    public void testARenewalOutlastsARefusedTokenAndTheLossNamesIt() {
        Ticket ticket = hold(READER);
        leader.say('E', "auth_failed");
        other.say('E', "auth_failed");
        cluster.time.passMs(10_000);
        CompletableFuture<Duration> renewal = ticket.lease.renewOnce();
        cluster.time.passMs(19_999);
        Check.that(!renewal.isDone(), "it waits for another token");
        cluster.time.passMs(1);
        String message = Check.thrown(LockLostException.class, ticket::close).getMessage();
        Check.that(message.contains("auth token"), message);
    }

    public void testARefusalIsALossAtOnce() {
        Ticket ticket = hold(READER);
        leader.deny(renewalAfter(10_000), Cause.ENDED);
        Check.equal(ticket.lost().getNow(null), Loss.REFUSED);
        Check.fails(TicketingException.Reason.LEASE_OVER, ticket::renew);
    }

    public void testARenewalGoesToTheNextLeader() {
        Ticket ticket = hold(READER);
        renewalAfter(10_000);
        other.say('L', "b:1");
        other.renewed(other.next('r'), 30_000);
        Check.equal(ticket.remaining(), Duration.ofSeconds(30));
    }

    public void testASilentLeaderIsSuspectedAndAnUnansweredRenewalExtendsNothing() {
        Ticket ticket = hold(READER);
        CompletableFuture<Loss> lost = ticket.lease.loss;
        renewalAfter(10_000);
        cluster.time.passMs(10_000);
        other.next('r');
        Check.that(leader.isClosed, "the silent connection is closed");
        cluster.time.passMs(9999);
        Check.that(!lost.isDone(), "the lease has not expired");
        cluster.time.passMs(1);
        Check.equal(lost.getNow(null), Loss.EXPIRED);
    }

    public void testALateConfirmationDoesNotReviveALock() {
        Ticket ticket = hold(AcquireOptions.DEFAULT);
        cluster.time.passMs(25_000);
        ticket.renewAsync();
        Request renewal = leader.next('r');
        cluster.time.passMs(5000);
        leader.renewed(renewal, 30_000);
        Check.equal(List.of(ticket.remaining(), ticket.lost().join()), List.of(Duration.ZERO, Loss.EXPIRED));
    }

    public void testRenewalStopsAtTheIdentitysMaximumHold() {
        Ticket ticket = hold(READER);
        leader.renewed(renewalAfter(10_000), 25_000);
        checkMaxHoldAfter(25_000, ticket);
    }

    public void testALockIsLostAtTheCallersMaximumHold() {
        checkMaxHoldAfter(1500, hold(READER.withMaxHold(Duration.ofMillis(1500))));
        Ticket ticket = hold(READER.withMaxHold(Duration.ofMillis(34_500)));
        Request last = renewalAfter(10_000);
        Check.equal(last.lease(), 25);
        leader.renewed(last, 25_000);
        checkMaxHoldAfter(24_500, ticket);
    }

    private void checkMaxHoldAfter(long ms, Ticket ticket) {
        CompletableFuture<Loss> lost = ticket.lease.loss;
        Check.equal(ticket.remaining(), Duration.ofMillis(ms));
        cluster.time.passMs(ms - 1);
        Check.that(leader.take().isEmpty() && !lost.isDone(), "it is held without a renewal");
        cluster.time.passMs(1);
        Check.equal(lost.getNow(null), Loss.MAX_HOLD);
    }

    public void testOnlyARefusedRenewalConfirmsWhatAWatchSays() {
        Ticket ticket = hold(WRITER);
        Check.equal(leader.take(), List.of(), "the watch starts late");
        cluster.time.passMs(1000);
        leader.list(leader.next('o'), 1);
        List<Request> requests = leader.take();
        leader.renewed(requests.get(0), 30_000);
        Check.equal(ticket.remaining(), Duration.ofSeconds(30));
        leader.list(requests.get(1), 2, new Holder(8, ""));
        leader.deny(leader.take().get(0), Cause.ENDED);
        Check.equal(ticket.lost().getNow(null), Loss.REFUSED);
    }

    public void testATicketDoesWithoutAWatchThatIsRefused() {
        hold(WRITER);
        cluster.time.passMs(1000);
        leader.deny(leader.next('o'), Cause.FORBIDDEN);
        renewalAfter(9000);
    }

    public void testTicketsLeaveRoomForTheUsersWatches() {
        IntStream.range(0, 300).forEach(number -> hold(WRITER));
        cluster.time.passMs(1000);
        Check.equal(leader.take().size(), SentQueries.TICKET_WATCHES_MAX);
        new Client(cluster.dispatcher).watch("mine");
        leader.next('o');
    }
}
