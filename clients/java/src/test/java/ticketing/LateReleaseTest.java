package ticketing;

import static ticketing.OnceTest.noRecord;
import static ticketing.OnceTest.pass;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.function.Consumer;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** "Not current" is a loss only if it arrives before the end of the lease, which is 3 s unless a test sets another. */
public class LateReleaseTest {
    private static final Duration LEASE = Duration.ofSeconds(3);
    private static final AcquireOptions SHORT = AcquireOptions.DEFAULT.withLease(LEASE);
    private static final String WARNING = "was lost under token 168";

    private final Node node = new Node(4);

    /** Starts a call, and grants its key. */
    private <T> Started<T> granted(Callable<T> call) throws Exception {
        Started<T> started = Started.of(call);
        node.answer('a', request -> node.peer.grant(168, request));
        return started;
    }

    /** Waits for a request, and answers it after this time. */
    private void answerAfter(long ms, char op, Consumer<Request> answer) throws Exception {
        node.answer(op, request -> {
            node.cluster.time.passMs(ms);
            answer.accept(request);
        });
    }

    private void notCurrentAfter(long ms) throws Exception {
        answerAfter(ms, 'w', node.peer::withdrawn);
    }

    private static void checkWarnings(long expected, Check.Step step) throws Exception {
        try (Log log = new Log()) {
            // Earlier tests may have warnings in the queue.
            Threads.warn("the start");
            log.await("the start");
            long earlier = log.count(WARNING);
            step.run();
            NameReleaseTest.awaitAll(log);
            Check.equal(log.count(WARNING) - earlier, expected, "warnings");
        }
    }

    public void testABlockReturnsItsValueAfterALateReply() throws Exception {
        checkWarnings(0, () -> {
            var block = granted(() -> node.client.withLock("k", SHORT, ticket -> "done"));
            notCurrentAfter(3000);
            Check.equal(block.get(), "done");
        });
    }

    public void testABlockThrowsItsOwnFailureAfterALateReply() throws Exception {
        checkWarnings(0, () -> {
            var block = granted(() -> node.client.withLock("k", SHORT, StickyTest::fail));
            notCurrentAfter(3000);
            Check.thrown(IOException.class, block::get);
        });
    }

    public void testATicketIsOverAfterALateReply() throws Exception {
        checkWarnings(0, () -> {
            Ticket ticket = granted(() -> node.client.acquire("k", SHORT)).get();
            var release = ticket.releaseAsync();
            notCurrentAfter(3000);
            Check.equal(List.of(release.get(), ticket.release()), List.of(ReleaseOutcome.OVER, ReleaseOutcome.OVER));
            Check.that(!ticket.isLost(), "it was never lost");
        });
    }

    public void testClosingLogsNoLossAfterALateReply() throws Exception {
        checkWarnings(0, () -> {
            granted(() -> node.client.acquire("k", SHORT)).get().close();
            notCurrentAfter(3000);
        });
    }

    public void testALeadershipIsOverAfterALateReply() throws Exception {
        checkWarnings(0, () -> {
            var resigned = Started.of(granted(() -> node.client.elect("k", "me", LEASE)).get()::resign);
            notCurrentAfter(3000);
            Check.equal(resigned.get(), ReleaseOutcome.OVER);
        });
    }

    public void testASetIsOverIfEachRefusalIsALateReply() throws Exception {
        Check.equal(new LateReleaseTest().releaseSet(2500, true), ReleaseOutcome.OVER);
        Check.equal(new LateReleaseTest().releaseSet(3000, false), ReleaseOutcome.OVER);
    }

    public void testASetIsLostIfOneKeyIsRefusedBeforeItsOwnDeadline() throws Exception {
        Check.equal(releaseSet(2999, false), ReleaseOutcome.NOT_CURRENT);
    }

    /** Releases two keys whose leases end in 2.5 s and in 3 s. The first one is not current. */
    private ReleaseOutcome releaseSet(long replyMs, boolean isSecondCurrent) throws Exception {
        var set = granted(() -> node.client.lockAll(List.of("a", "b"), SHORT));
        answerAfter(500, 'a', request -> node.peer.grant(169, request, 500));
        var release = set.get().releaseAsync();
        synchronized (node.cluster.dispatcher) {
            List<Request> requests = node.peer.take();
            node.cluster.time.passMs(replyMs);
            node.peer.withdrawn(requests.get(0));
            if (isSecondCurrent) node.peer.released(requests.get(1));
            else node.peer.withdrawn(requests.get(1));
        }
        return release.get();
    }

    /** The reply comes after the time of the lost signal, which is not the deadline. */
    public void testAForcedReleaseIsALossUntilTheDeadline() throws Exception {
        checkWarnings(1, () -> {
            var block = granted(() -> node.client.withLock("k", SHORT, ticket -> "done"));
            notCurrentAfter(2999);
            Check.fails(TicketingException.Reason.LOCK_LOST, block::get);
        });
    }

    public void testAForcedReleaseIsALossAfterAMaximumHoldBelowTheLease() throws Exception {
        AcquireOptions limited = AcquireOptions.DEFAULT.withMaxHold(Duration.ofSeconds(2));
        var block = granted(() -> node.client.withLock("k", limited, ticket -> "done"));
        notCurrentAfter(3000);
        Check.fails(TicketingException.Reason.LOCK_LOST, block::get);
    }

    public void testAForcedReleaseIsALossUntilTheRenewedDeadline() throws Exception {
        Ticket ticket = granted(() -> node.client.acquire("k", SHORT)).get();
        pass(node, 2000);
        ticket.renewAsync();
        node.answer('r', renewal -> node.peer.renewed(renewal, 3000));
        var release = ticket.releaseAsync();
        notCurrentAfter(2999);
        Check.equal(release.get(), ReleaseOutcome.NOT_CURRENT);
    }

    public void testWorkThatOutlastedItsLeaseIsALoss() throws Exception {
        checkWarnings(1, () -> {
            var block = granted(() -> node.client.withLock("k", SHORT, ticket -> {
                synchronized (node.cluster.dispatcher) {
                    node.cluster.time.freezeMs(3000);
                }
                return "done";
            }));
            notCurrentAfter(0);
            Check.fails(TicketingException.Reason.LOCK_LOST, block::get);
        });
    }

    public void testAFinishThatIsRefusedAfterTheDeadlineIsNotRecorded() throws Exception {
        OnceOptions run = OnceOptions.id("v1").withRemember(Duration.ofHours(1)).withLease(LEASE);
        var job = granted(() -> node.client.once("k", run, ticket -> "done"));
        node.answer('u', begin -> node.peer.send(noRecord(begin)));
        answerAfter(3000, 'u', finish -> node.peer.deny(finish, Cause.ENDED));
        Check.thrown(NotRecordedException.class, job::get);
    }

    public void testAReleaseByTokenKnowsNoDeadline() throws Exception {
        granted(() -> node.client.acquire("k", SHORT)).get();
        var release = Started.of(() -> node.client.release("k", 168));
        answerAfter(3000, 'R', request -> node.peer.answer('N', request));
        Check.equal(release.get(), ReleaseOutcome.NOT_CURRENT);
    }
}
