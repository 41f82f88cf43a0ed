package ticketing;

import java.time.Duration;
import java.util.List;
import ticketing.StickyTest.Node;
import ticketing.StickyTest.Started;

/** The pauses that the README names. Each begins just before a renewal is due, and is followed by a check. */
public class PauseTest {
    private record Pause(int leaseSeconds, long ms, boolean isLost) {}

    public void testWhichPausesLoseALock() throws Exception {
        for (Pause pause : List.of(
                new Pause(30, 13_000, false),
                new Pause(30, 13_400, true),
                new Pause(10, 4_400, false),
                new Pause(10, 4_500, true),
                new Pause(120, 50_000, false))) {
            Node node = new Node(4);
            var elected = Started.of(() -> node.client.elect("k", "me", Duration.ofSeconds(pause.leaseSeconds)));
            node.answer('a', request -> node.peer.grant(7, request));
            Leadership leadership = elected.get();
            long renewalDueMs = pause.leaseSeconds * 2000L / 9;
            synchronized (node.cluster.dispatcher) {
                node.cluster.time.passMs(renewalDueMs - 1);
                node.cluster.time.freezeMs(pause.ms);
            }
            Check.equal(leadership.isLost(), pause.isLost, pause.toString());
        }
    }
}
