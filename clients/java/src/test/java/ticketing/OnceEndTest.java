package ticketing;

import static ticketing.MemoryTest.onBoth;
import static ticketing.OnceTest.noRecord;
import static ticketing.OnceTest.pass;

import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** A job's end is recorded despite an outage or a closed client. */
public class OnceEndTest {
    private static final OnceOptions RUN =
            OnceOptions.id("v1").withRemember(Duration.ofHours(1)).withLease(Duration.ofSeconds(240)).withLabel("me");

    /** A call of {@code once} whose work waits until it may leave. */
    private record Job(CompletableFuture<Ticket> ticket, Semaphore leave, Started<OnceResult<Object>> call) {
        static Job start(Client client, OnceOptions options) {
            CompletableFuture<Ticket> entered = new CompletableFuture<>();
            Semaphore leave = new Semaphore(0);
            return new Job(entered, leave, Started.of(() -> client.once("k", options, ticket -> {
                entered.complete(ticket);
                leave.acquireUninterruptibly();
                return null;
            })));
        }

        /** Returns once the work runs. */
        static Job begin(Node node, OnceOptions options) throws Exception {
            Job job = start(node.client, options);
            node.answer('a', request -> node.peer.grant(7, request));
            node.answer('u', request -> node.peer.send(noRecord(request)));
            job.ticket.get();
            return job;
        }
    }

    /** Returns a job whose finish was lost together with the only connection. */
    private static Job endInAnOutage(Node node, OnceOptions options) throws Exception {
        Job job = Job.begin(node, options);
        job.leave.release();
        node.answer('u', finish -> node.peer.lose());
        return job;
    }

    public void testTheFinishIsSentForTenMinutesOrTheWait() throws Exception {
        for (var limit : Map.of(Duration.ZERO, 600_000L, Duration.ofHours(1), 3_600_000L).entrySet()) {
            Node node = new Node(4);
            Job recorded = endInAnOutage(node, RUN.withMaxWait(limit.getKey()));
            pass(node, limit.getValue() - 1);
            synchronized (node.cluster.dispatcher) {
                node.peer = node.cluster.connect(0);
            }
            node.answer('u', finish -> node.peer.send(noRecord(finish)));
            Check.equal(recorded.call.get().label(), "me ok");

            Node away = new Node(4);
            Job unrecorded = endInAnOutage(away, RUN.withMaxWait(limit.getKey()));
            pass(away, limit.getValue());
            Check.thrown(NotRecordedException.class, unrecorded.call::get);
        }
    }

    public void testAFinishThatIsOverdueIsLogged() throws Exception {
        try (Log log = new Log()) {
            endInAnOutage(new Node(4), RUN);
            log.await("its record is still waiting");
        }
    }

    public void testTheLastJobClosesTheConnections() throws Exception {
        Node node = new Node(4);
        Job job = Job.begin(node, RUN);
        node.client.close();
        pass(node, 6000);
        Check.that(!node.peer.isClosed, "it stays open under the job");
        job.leave.release();
        node.answer('u', finish -> node.peer.send(noRecord(finish)));
        Check.equal(job.call.get().label() + " " + node.peer.isClosed, "me ok true");
    }

    public void testAJobMayCloseItsClient() throws Exception {
        onBoth(client -> {
            var call = Started.of(() -> client.once("k", RUN, ticket -> {
                client.close();
                return null;
            }));
            Check.equal(call.task().get(1, TimeUnit.MINUTES).label(), "me ok");
        });
    }
}
