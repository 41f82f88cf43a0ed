package ticketing;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import java.util.regex.Pattern;

/**
 * Chooses the connection for the next request. Plain data: events in, a choice out.
 *
 * <p>There is one connection to each configured address. A client that follows the leader also dials the
 * addresses that nodes name, and drops one when a dial fails and no node names it any more. The nodes
 * of a cluster announce who leads ({@code L}), and the newest announcement counts, whichever node made it.
 * It can be wrong, as a leader that was cut off still announces itself. That costs one refusal, which is
 * definitive.
 *
 * <p>Fault answered: calls that wait for ever although a connected leader would serve them. A node
 * announces a leader only once, so a wrong announcement that comes later must not erase the others, and a
 * right one may be missing. Therefore:
 *
 * <ul>
 *   <li>Each connection keeps the last announcement of its node. When the leader's connection ends, the
 *       newest of those that can still be true counts, first that of a node that announced itself.
 *   <li>When no leader was connected for {@link #LEADER_TIMEOUT}, every connected node is tried in turn.
 *   <li>A node that refused a request counts as the leader again only when it announces itself.
 * </ul>
 *
 * <p>If no node announces a leader at a configured address (a single server, or nodes that know each other
 * by other addresses), any connection is tried after a short pause.
 *
 * <p>A listed address may be an alias of a node that announces another one, so announcements are also compared
 * with each other. When one connection changes from naming X to naming Y, and they are not both listed, all
 * that still name X are outdated. They are not chosen, their announcements do not count, and their calls move.
 * That avoids a silent leader, and spares the successor's connection until it can serve. The first announcement
 * on a connection outdates nothing, because it may be old news. A connection stops being outdated when it
 * announces anything, when X is announced again without dispute, or when its turn comes after {@link
 * #LEADER_TIMEOUT}.
 *
 * @param <S> a connection
 */
final class Routes<S> {
    /** The ns that a new connection has for an announcement before its node is tried without one. */
    static final long ANNOUNCEMENT_TIMEOUT = 50_000_000L;

    /** The same in a cluster, whose nodes announce a leader as soon as they know one: an election. */
    static final long LEADER_TIMEOUT = 3_000_000_000L;

    private static final int NONE = -1;

    private static final Pattern IP_AND_PORT = Pattern.compile("([0-9.]+|.*:.*):\\d+");

    private static final String NO_CHALLENGE = "accepted the connection but sent no challenge: "
            + "it may expect TLS (set TICKETING_CA), this may be the wrong port, or the server is full or frozen";

    private static final String DNS_CACHE_ADVICE =
            "if the nodes have new addresses, the JVM may have cached the old ones: start it with"
                    + " -Dsun.net.inetaddr.ttl=1, and see the client's README";

    /** One configured address, and what is known of the node there. */
    private final class Node {
        final String address;

        /** Null if it is not connected. */
        S session;

        long connectedSince;

        /** The reason why it is not connected; null before the first connection was tried. */
        DisconnectReason down;

        /** A failure of the credentials. Unlike {@code down}, it stays until the node has accepted them. */
        DisconnectReason credentialFault;

        /** True if it refused a request and has neither announced itself nor served since. */
        boolean hasRefused;

        /** True if it is tried without waiting for an announcement, because the leader fell silent. */
        boolean isDue;

        /** The node that it announced last on this connection, if that is configured. */
        int announcedLeader = NONE;

        /** The number of its last announcement; 0 if there was none on this connection. */
        long announcement;

        /** The address in its last {@code L} on this connection, or null. */
        String named;

        boolean isOutdated;

        /** True if TCP has connected without TLS, and no challenge has arrived. */
        boolean isMute;

        Node(String address) {
            this.address = address;
        }

        boolean isConnected() {
            return session != null;
        }
    }

    /**
     * The way of the next call. There is either a session, or a failure that waiting does not mend, or
     * neither: then ask again when something happens, or at the time {@code waitUntil}.
     */
    record Route<S>(S session, DisconnectReason failure, long waitUntil) {}

    /** The configured nodes, then the followed ones. A place without an address is free. */
    private final List<Node> nodes = new ArrayList<>();

    private final int configured;
    private final int followedMax;
    private final Consumer<S> superseded;

    /** The node that counts as the leader, connected or not. */
    private int leader = NONE;

    /** The node that answered last, if no connected node counts as the leader. */
    private int served = NONE;

    /** The time since which neither of these two is connected. */
    private long leaderlessSince;

    /**
     * When a call first found no leader after connections became outdated, or null. Their timeout starts no earlier,
     * or a client that was idle would begin with the silent node.
     */
    private Long searchingSince;

    /** The leader's address, if a node refused a request for it and no leader has served since. */
    private String referredTo;

    /** The leader's address that was last logged as outside the list. */
    private String unfollowed;

    /** True once a node has spoken of leaders. */
    private boolean isCluster;

    private long announcements;

    /** The node to try next when no leader is known. */
    private int next;

    /** {@code superseded} is told the connections of all other nodes when a new one leads, and outdated ones. */
    Routes(List<String> addresses, int followedMax, Consumer<S> superseded) {
        for (String address : addresses) nodes.add(new Node(address));
        this.configured = addresses.size();
        this.followedMax = followedMax;
        this.superseded = superseded;
    }

    boolean isOutdated(int index) {
        return nodes.get(index).isOutdated;
    }

    void setMute(int index, boolean isMute) {
        nodes.get(index).isMute = isMute;
    }

    String address(int index) {
        return nodes.get(index).address;
    }

    /** Adds the address of a leader, if it is new and there is room. Returns its index, or a negative number. */
    int follow(String address) {
        if (indexOf(address) != NONE) return NONE;
        int free = indexOf("");
        if (free != NONE) nodes.set(free, new Node(address));
        else if (nodes.size() < configured + followedMax) nodes.add(new Node(address));
        return indexOf(address);
    }

    /** Drops a followed address, unless a node names it as the leader. Returns whether it did. */
    boolean stopFollowing(int index) {
        boolean isNamed = nodes.stream().anyMatch(node -> node.isConnected() && node.announcedLeader == index);
        if (index < configured || isNamed) return false;
        Node free = new Node("");
        free.down = new DisconnectReason(DisconnectReason.Kind.LOST);
        nodes.set(index, free);
        return true;
    }

    /**
     * Returns whether {@code address} is surely another node than the one at {@code index}. A configured address
     * may be another name of a followed one.
     */
    boolean isOtherNode(int index, String address) {
        int other = indexOf(address);
        return other != NONE && other != index && (other < configured || index >= configured);
    }

    /**
     * Returns whether the leader and most of the configured nodes are connected. One of those is in the quorum of
     * any new leader, and will announce it.
     */
    boolean isWellConnected() {
        long connected = nodes.stream().limit(configured).filter(Node::isConnected).count();
        return leader != NONE && nodes.get(leader).isConnected() && connected > configured / 2;
    }

    /** Returns the open connections. */
    List<S> sessions() {
        return nodes.stream().filter(Node::isConnected).map(node -> node.session).toList();
    }

    /** Returns the exception of a call whose time is over before a connection could take it. */
    TicketingException unserved() {
        TicketingException misconfiguration = misconfiguration();
        if (misconfiguration != null) return misconfiguration;
        // A refusal ends the connection, but that node was reached.
        if (nodes.stream().anyMatch(node -> node.isConnected() || node.down != null && node.down.isRefusal())) {
            return new TicketingException(TicketingException.Reason.NO_LEADER);
        }
        String detail = null;
        for (Node node : nodes) {
            if (detail == null && node.down != null) detail = node.down.detail();
        }
        Node mute = nodes.stream().filter(node -> node.isMute).findFirst().orElse(null);
        if (mute != null) detail = (detail == null ? "" : detail + "; ") + mute.address + " " + NO_CHALLENGE;
        return new TicketingException(TicketingException.Reason.NOT_CONNECTED, detail);
    }

    /** Returns the exception for a leader outside the list or for refused credentials, or null. */
    TicketingException misconfiguration() {
        if (referredTo != null && !isConfigured(indexOf(referredTo))) {
            String unlisted = "is not among the addresses: add it, or set followLeader (TICKETING_FOLLOW)";
            String problem = followedMax > 0 ? "could not be reached" : unlisted;
            String detail = "the leader is at " + referredTo + ", which " + problem;
            return new TicketingException(TicketingException.Reason.NO_LEADER, detail);
        }
        for (Node node : nodes) {
            if (node.credentialFault != null) return node.credentialFault.unsentException();
        }
        return null;
    }

    /**
     * Returns an exception that points to the JVM's DNS cache, if no leader is connected and a node with a host name
     * cannot be reached. Otherwise it returns null. The cache belongs to the application, so the client leaves it alone.
     */
    TicketingException unreachableName() {
        if (leader != NONE && nodes.get(leader).isConnected()) return null;
        for (Node node : nodes) {
            if (node.down == null || node.down.isRefusal() || IP_AND_PORT.matcher(node.address).matches()) continue;
            String message = "no connection to " + node.address;
            return new TicketingException(TicketingException.Reason.NOT_CONNECTED, message, DNS_CACHE_ADVICE);
        }
        return null;
    }

    /** The node at {@code index} accepts the credentials. */
    void accepted(int index) {
        nodes.get(index).credentialFault = null;
    }

    /** The node at {@code index} is connected. */
    void connected(int index, S session, long now) {
        Node node = nodes.get(index);
        node.session = session;
        node.connectedSince = now;
        node.down = null;
        node.announcedLeader = NONE;
        node.announcement = 0;
        node.isDue = false;
    }

    /** Makes the connected nodes due at once. A renewal cannot wait for {@link #LEADER_TIMEOUT}. */
    void hurry() {
        nodes.forEach(node -> node.isDue = true);
    }

    /** The connection to the node at {@code index} has ended or could not be made. */
    void disconnected(int index, DisconnectReason reason, long now) {
        boolean wasKnown = isLeaderKnown();
        Node node = nodes.get(index);
        node.hasRefused |= reason.isRefusal();
        node.session = null;
        node.named = null;
        node.isOutdated = false;
        node.down = reason;
        node.credentialFault = reason.isCredentialFault() ? reason : null;
        if (served == index) served = NONE;
        if (next == index) next = (index + 1) % nodes.size();
        if (leader == index) leader = announcedLeader();
        if (wasKnown && !isLeaderKnown()) leaderlessSince = now;
    }

    /**
     * The node at {@code from} announces that {@code address} leads. Returns the index of that address if
     * it is configured and worth dialling now, otherwise a negative number.
     */
    int leaderAnnounced(int from, String address, long now) {
        compareAnnouncement(nodes.get(from), address, now);
        return leaderAnnounced(from, address, now, NONE);
    }

    private void compareAnnouncement(Node source, String address, long now) {
        String former = source.named;
        source.named = address;
        source.isOutdated = false;
        boolean isChange = former != null && !former.equals(address);
        if (isChange && !(isConfigured(indexOf(former)) && isConfigured(indexOf(address)))) outdate(former, now);
        for (Node node : nodes) {
            if (!node.isOutdated && node.named != null && !node.named.equals(address)) return;
        }
        for (Node node : nodes) node.isOutdated &= !address.equals(node.named);
    }

    private void outdate(String former, long now) {
        boolean wasKnown = isLeaderKnown();
        for (int index = 0; index < nodes.size(); index++) {
            Node node = nodes.get(index);
            if (node.isConnected() && former.equals(node.named) && !node.isOutdated) {
                node.isOutdated = true;
                superseded.accept(node.session);
            }
            if (index == leader && (node.isOutdated || node.address.equals(former))) leader = NONE;
            if (index == served && node.isOutdated) served = NONE;
        }
        searchingSince = null;
        if (wasKnown && !isLeaderKnown()) leaderlessSince = now;
    }

    /** The calls of the node at {@code refusing} are not superseded, as it is about to refuse them. */
    private int leaderAnnounced(int from, String address, long now, int refusing) {
        isCluster = true;
        announcements++;
        int index = indexOf(address);
        nodes.get(from).announcedLeader = index;
        nodes.get(from).announcement = announcements;
        if (index == NONE) return NONE;
        if (!address.equals(referredTo)) referredTo = null;
        Node announced = nodes.get(index);
        if (index == from) announced.hasRefused = false;
        // A node that refused announces itself as soon as it can serve.
        if (announced.hasRefused || announced.isOutdated) return announced.isConnected() ? NONE : index;
        boolean wasKnown = isLeaderKnown();
        // Until a followed address is connected, it may be an unreachable name of the node that serves.
        if (wasKnown && !announced.isConnected() && !isConfigured(index)) return index;
        served = NONE;
        if (leader != index) {
            leader = index;
            for (int other = 0; other < nodes.size(); other++) {
                S session = nodes.get(other).session;
                if (session != null && other != leader && other != refusing) superseded.accept(session);
            }
        } else {
            index = NONE;
        }
        if (wasKnown && !isLeaderKnown()) leaderlessSince = now;
        return index;
    }

    /** The node at {@code from} refused a request because {@code address} leads. Returns the same. */
    int moved(int from, String address, long now) {
        if (nodes.get(from).address.equals(address)) {
            // It says that it leads, but its refusal proves the opposite.
            noLeaderKnown();
            return NONE;
        }
        referredTo = address;
        if (followedMax == 0 && indexOf(address) == NONE && !address.equals(unfollowed)) {
            unfollowed = address;
            Threads.warn(misconfiguration().getMessage());
        }
        return leaderAnnounced(from, address, now, from);
    }

    /** A node says that it knows no leader. */
    void noLeaderKnown() {
        referredTo = null;
        isCluster = true;
    }

    /** The node at {@code index} gave an answer from the lock table. */
    void answered(int index) {
        referredTo = null;
        nodes.get(index).hasRefused = false;
        nodes.forEach(node -> node.isDue = false);
        if (nodes.get(index).isConnected() && !nodes.get(index).isOutdated && connectedLeader() == NONE) {
            leader = NONE;
            served = index;
        }
    }

    /** Chooses the way of the next call. */
    Route<S> choose(long now) {
        if (nodes.size() == 1 && nodes.get(0).isConnected()) return to(0);
        if (isLeaderKnown()) return to(connectedLeader() == NONE ? served : leader);
        if (searchingSince == null) searchingSince = now;
        long earliest = Long.MAX_VALUE;
        for (int offset = 0; offset < nodes.size(); offset++) {
            int index = (next + offset) % nodes.size();
            if (!nodes.get(index).isConnected()) continue;
            long from = triedFrom(nodes.get(index));
            if (from > now) {
                earliest = Math.min(earliest, from);
                continue;
            }
            nodes.get(index).isOutdated = false;
            // The leader that was announced last can't be reached, so an older announcement is the best
            // there is.
            int announced = announcedLeader();
            if (announced != NONE) leader = announced;
            else next = index;
            return to(announced != NONE ? announced : index);
        }
        return new Route<>(null, lastingFailure(), earliest);
    }

    private Route<S> to(int index) {
        return new Route<>(nodes.get(index).session, null, 0);
    }

    /** Returns the time from which on a connected node is tried although none is known to lead. */
    private long triedFrom(Node node) {
        if (node.isOutdated) return Math.max(leaderlessSince, searchingSince) + LEADER_TIMEOUT;
        if (node.isDue) return node.connectedSince;
        // A followed address may be unreachable from here, and another name of a configured one.
        boolean isLeaderUnknown =
                node.announcement == 0 ? !isCluster : !isConfigured(node.announcedLeader) && !isConfigured(leader);
        if (isLeaderUnknown) return node.connectedSince + ANNOUNCEMENT_TIMEOUT;
        return Math.max(leaderlessSince, node.connectedSince) + LEADER_TIMEOUT;
    }

    /** Returns the leader by the newest announcement that can still be true. */
    private int announcedLeader() {
        int best = NONE;
        long bestRank = 0;
        for (int from = 0; from < nodes.size(); from++) {
            Node node = nodes.get(from);
            if (!node.isConnected() || node.announcedLeader == NONE || node.isOutdated) continue;
            Node announced = nodes.get(node.announcedLeader);
            if (!announced.isConnected() || announced.hasRefused || announced.isOutdated) continue;
            // That of a node that announced itself comes first.
            long rank = node.announcement + (node.announcedLeader == from ? announcements : 0);
            if (rank > bestRank) {
                best = node.announcedLeader;
                bestRank = rank;
            }
        }
        return best;
    }

    private boolean isConfigured(int index) {
        return index != NONE && index < configured;
    }

    private int connectedLeader() {
        return leader != NONE && nodes.get(leader).isConnected() ? leader : NONE;
    }

    boolean isLeaderKnown() {
        return connectedLeader() != NONE || served != NONE;
    }

    /**
     * Returns the reason why no address will serve, if there is one: each was tried, none is connected, and
     * at least one failed in a way that waiting does not mend.
     */
    private DisconnectReason lastingFailure() {
        DisconnectReason failure = null;
        for (Node node : nodes) {
            if (node.down == null) return null;
            DisconnectReason.Kind kind = node.down.kind();
            boolean isAuth = kind == DisconnectReason.Kind.AUTH;
            boolean isProtocol = kind == DisconnectReason.Kind.PROTOCOL || kind == DisconnectReason.Kind.TLS;
            if (isAuth || (isProtocol && failure == null)) failure = node.down;
        }
        return failure;
    }

    private int indexOf(String address) {
        for (int index = 0; index < nodes.size(); index++) {
            if (nodes.get(index).address.equals(address)) return index;
        }
        return NONE;
    }
}
