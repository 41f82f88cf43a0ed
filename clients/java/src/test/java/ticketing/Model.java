package ticketing;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The nodes of a cluster, with one client, and the lock table that they share. */
final class Model {
    static final List<String> NODES = List.of("a:1", "b:1", "c:1");

    private static final long SECOND = 1_000_000_000L;

    private record Held(long token, long end, Request request) {}

    private record Waiter(Peer peer, Request request, long end) {}

    final Cluster client;
    final Map<String, Held> held = new HashMap<>();
    private final Peer[] peers = new Peer[NODES.size()];
    private final List<Waiter> waiting = new ArrayList<>();

    /** The owners of the requests that came and were not refused. */
    private final Set<Long> asked = new HashSet<>();

    private int leader;
    private long token;

    /** True if the next grant at level 4 is made, and its reply is lost with the connection. */
    boolean losesNextGrant;

    Model(int level) {
        client = new Cluster(NODES.size(), level);
    }

    boolean isCurrent(Grant grant) {
        return held.containsKey(grant.key()) && held.get(grant.key()).token == grant.token();
    }

    void connectAll() {
        for (int index = 0; index < peers.length; index++) {
            if (isOpen(peers[index])) continue;
            peers[index] = client.connect(index);
            peers[index].say('L', NODES.get(leader));
        }
    }

    /** A connection ends. What its node had of it is gone. */
    void lose(int index) {
        Peer peer = peers[index];
        if (!isOpen(peer)) return;
        waiting.removeIf(waiter -> waiter.peer == peer);
        peer.lose();
    }

    void elect(int index) {
        Peer former = peers[leader];
        leader = index;
        if (isOpen(former) && waiting.stream().anyMatch(waiter -> waiter.peer == former)) refuse(former);
        for (Peer peer : peers) {
            if (isOpen(peer)) peer.say('L', NODES.get(index));
        }
    }

    /** Serves all that came, and lets waits and leases end. */
    void serve() {
        for (int index = 0; index < peers.length; index++) {
            Peer peer = peers[index];
            if (!isOpen(peer)) continue;
            List<Request> requests = peer.take();
            if (index != leader && !requests.isEmpty()) refuse(peer);
            else requests.forEach(request -> take(peer, request));
        }
        long now = client.time.now();
        for (Held grant : held.values()) {
            Check.that(now < grant.end, "a grant was neither taken nor given back: " + grant);
        }
        for (Waiter waiter : List.copyOf(waiting)) {
            boolean isFree = !held.containsKey(waiter.request.key());
            if (!isFree && now < waiter.end || !waiting.remove(waiter)) continue;
            // A server takes back what it can't deliver.
            if (waiter.peer.isClosed) continue;
            if (isFree) {
                held.put(waiter.request.key(), new Held(++token, now + 30 * SECOND, waiter.request));
                if (losesNextGrant && waiter.request.op() == 'a') lose(List.of(peers).indexOf(waiter.peer));
                else waiter.peer.grant(token, waiter.request);
                losesNextGrant = false;
            } else {
                waiter.peer.refuse('T', waiter.request);
            }
        }
    }

    /** Refuses a connection with all that is unanswered on it. */
    private void refuse(Peer peer) {
        for (Waiter waiter : waiting) {
            if (waiter.peer == peer) asked.remove(waiter.request.owner());
        }
        waiting.removeIf(waiter -> waiter.peer == peer);
        peer.say('M', NODES.get(leader));
    }

    private void take(Peer peer, Request request) {
        if (request.op() == 'a' || request.op() == 'w') endClaim(request);
        if (request.op() == 'w') {
            peer.withdrawn(request);
        } else if (request.op() != 'R') {
            Check.that(asked.add(request.owner()), "a request was sent twice");
            long end = client.time.now() + request.waitSeconds() * SECOND - SECOND / 10;
            waiting.add(new Waiter(peer, request, end));
        } else {
            Held grant = held.get(request.key());
            boolean isCurrent = grant != null && grant.token == request.token();
            if (isCurrent) held.remove(request.key());
            peer.answer(isCurrent ? 'R' : 'N', request);
        }
    }

    /** Ends what a claim holds or waits for, because it is withdrawn or has a higher attempt. */
    private void endClaim(Request request) {
        held.values().removeIf(grant -> grant.request.claim().equals(request.claim()));
        for (Waiter waiter : List.copyOf(waiting)) {
            if (!waiter.request.claim().equals(request.claim())) continue;
            Check.that(request.op() == 'w' || request.attempt() > waiter.request.attempt(), "an attempt was repeated");
            waiting.remove(waiter);
            waiter.peer.deny(waiter.request, Cause.SUPERSEDED);
        }
    }

    private static boolean isOpen(Peer peer) {
        return peer != null && !peer.isClosed;
    }
}
