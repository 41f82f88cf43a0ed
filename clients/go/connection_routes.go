package ticketing

// This file decides which session gets the next request. It does no I/O and reads no clock: connections.go reports
// events with their times, and calls choose. A node is identified by its index in routes.nodes.
//
// A node announces the leader that it knows, after the handshake and at each change. A node is configured if its
// address is in the client's list, and followed if the client has learned the address from an announcement. A node
// serves once it has replied from its lock table, as a leader does. A node that does not lead refuses a request, which
// ends its connection.

import "time"

const (
	// announcementTimeout is the time after which a new connection is tried if no usable announcement is expected, as
	// with a single server.
	announcementTimeout = 50 * time.Millisecond
	// leaderTimeout is the time for which the client waits for an announcement in a cluster, before it tries nodes
	// without one. It is longer than an election, and nodes announce a leader as soon as they know one.
	leaderTimeout = 3 * time.Second
)

// none stands for a node that is not known.
const none = -1

// routes has what the client knows about who leads.
//
// The client connects to each address, and normally trusts the newest announcement. That can be wrong, because a leader
// that was cut off still announces itself, but the mistake costs only one refusal. An announcement can also be missing,
// because each node announces a leader only once. So:
//
//   - The last announcement of each connection is kept. When the leader's connection ends, the newest one that can
//     still be true counts, and a node that announced itself is preferred.
//   - When no leader has been connected for leaderTimeout, every connected node is tried in turn.
//   - A node that refused a request counts as the leader again only when it announces itself, which it does as soon as
//     it can serve.
//
// If no node announces a leader at a known address, as with a single server, any connection is tried after
// announcementTimeout. A followed address is dropped when a dial fails and no node names it as the leader any more.
//
// A configured address may be an alias, so the announced addresses may match none in the list. Announcements are
// therefore also compared with each other. Suppose that one connection changes from naming X to naming Y, and X and Y
// are not both configured. Then all connections that still name X are outdated: they are not chosen, their
// announcements do not count, and their requests move. That avoids a leader that has fallen silent, and keeps requests
// from ending the successor's connection before it can serve.
//
// The first announcement on a connection outdates nothing, because it may be old news. A connection stops being
// outdated when it announces anything, when X is announced again and no current connection disagrees, or when its turn
// comes after leaderTimeout.
type routes struct {
	// nodes has the configured nodes, and then the followed ones. An entry without an address is unused.
	nodes []node
	// configured is the number of configured nodes.
	configured int
	// leader is the node that counts as the leader, or none. It may not be connected.
	leader int
	// served is the node that last began to serve while no connected node counted as the leader, or none.
	served int
	// leaderlessSince is the time since which there has been no session to a leader. It is zero while there is one.
	leaderlessSince time.Time
	// searchingSince is when a call first found no leader after connections became outdated. Their leaderTimeout starts
	// no earlier. Otherwise it could pass while the client is idle, and the next call might first try the former
	// leader, which may have fallen silent.
	searchingSince time.Time
	// isCluster is true once a node has announced a leader, or replied that it does not lead.
	isCluster bool
	// announcements counts all announcements, and so gives each a number by which the newest is found.
	announcements int
	// next is the node that is tried first while no leader is known. It advances when that node's connection ends.
	next int
}

// A node is what the routes know about one address. Its session is nil while it is not connected.
type node struct {
	address     string
	session     *session
	connectedAt time.Time
	// announcement is the number of the last announcement on this connection, or 0 if there was none.
	announcement int
	// leader is the node that this one announced, or none if that is not at a known address.
	leader int
	// refused is true if the node has refused a request, and has neither announced itself nor served since.
	refused bool
	// isDue is true if the node is tried without waiting for an announcement, because a renewal is overdue: see hurry.
	isDue bool
	// named is the address in the last announcement on this connection. A refusal that names the leader sets
	// announcement and leader, but not named.
	named string
	// isOutdated is true if the connection still names a leader that another connection has stopped naming. A change of
	// leader between two configured addresses outdates nothing.
	isOutdated bool
}

func newRoutes(addresses []string) routes {
	r := routes{configured: len(addresses), leader: none, served: none}
	for _, address := range addresses {
		r.nodes = append(r.nodes, node{address: address, leader: none})
	}
	return r
}

func (r *routes) isConnected() bool {
	for i := range r.nodes {
		if r.nodes[i].session != nil {
			return true
		}
	}
	return false
}

// isWellConnected reports whether the leader and most of the configured nodes are connected. One of those is in the
// quorum of any new leader, and will announce it.
func (r *routes) isWellConnected() bool {
	connected := 0
	for i := range r.nodes[:r.configured] {
		if r.nodes[i].session != nil {
			connected++
		}
	}
	return r.leaderSession() != nil && connected > r.configured/2
}

// find returns the node with this address, or none.
func (r *routes) find(address string) int {
	for i := range r.nodes {
		if address != "" && r.nodes[i].address == address {
			return i
		}
	}
	return none
}

// follow adds the address of a leader, if it is new and there is room. It returns its index, or none.
func (r *routes) follow(address string) int {
	if r.find(address) != none {
		return none
	}
	for index := r.configured; index < r.configured+followedMax; index++ {
		if index == len(r.nodes) {
			r.nodes = append(r.nodes, node{})
		}
		if r.nodes[index].address == "" {
			r.nodes[index] = node{address: address, leader: none}
			return index
		}
	}
	return none
}

// stopFollowing drops a followed node whose dial has failed, unless a connected node names it as the leader. It reports
// whether the node was dropped.
func (r *routes) stopFollowing(index int) bool {
	if index < r.configured {
		return false
	}
	for i := range r.nodes {
		if r.nodes[i].session != nil && r.nodes[i].leader == index {
			return false
		}
	}
	r.nodes[index] = node{leader: none}
	return true
}

// isOtherNode reports whether address is surely not the node at index, because it belongs to another entry of nodes.
// The exception is a configured node and a followed address, which may be two names of one server.
func (r *routes) isOtherNode(index int, address string) bool {
	other := r.find(address)
	return other != none && other != index && (other < r.configured || index >= r.configured)
}

// leaderSession returns the connection to the node that counts as the leader, if there is one.
func (r *routes) leaderSession() *session {
	if r.leader == none {
		return nil
	}
	return r.nodes[r.leader].session
}

// connected notes a new session, on which nothing has been announced yet.
func (r *routes) connected(index int, session *session, now time.Time) {
	n := &r.nodes[index]
	n.session, n.connectedAt, n.announcement, n.leader, n.isDue = session, now, 0, none, false
	r.updateLeaderless(now)
}

// disconnected notes that a connection has ended or could not be made. refused is true if the node has refused to
// serve.
func (r *routes) disconnected(index int, refused bool, now time.Time) {
	n := &r.nodes[index]
	n.refused = n.refused || refused
	n.session, n.named, n.isOutdated = nil, "", false
	if r.served == index {
		r.served = none
	}
	if r.next == index {
		r.next = (index + 1) % len(r.nodes)
	}
	if r.leader == index {
		r.leader = r.announcedLeader()
	}
	r.updateLeaderless(now)
}

// hurry lets choose try the connected nodes at once, because an overdue renewal cannot wait for leaderTimeout. Outdated
// connections still wait.
func (r *routes) hurry() {
	for i := range r.nodes {
		r.nodes[i].isDue = true
	}
}

// compareAnnouncement compares an announcement by the node source with the earlier ones, and returns the sessions that
// it makes outdated. Each announcement is handled in two steps: first here, by the text of its address, and then in
// leaderAnnounced, which picks the leader.
func (r *routes) compareAnnouncement(source int, address string, now time.Time) (outdated []*session) {
	former := r.nodes[source].named
	r.nodes[source].named, r.nodes[source].isOutdated = address, false
	areListed := r.isConfigured(r.find(former)) && r.isConfigured(r.find(address))
	// Suppose that this connection now names another leader than before. If both addresses are configured,
	// leaderAnnounced can simply switch to the new one. Otherwise the client must avoid the connections that still name
	// the former one.
	if former != "" && former != address && !areListed {
		outdated = r.outdate(former, now)
	}
	// A connection is current unless it is outdated. If all current ones that name a leader agree on this address, the
	// outdated ones that name it were right after all.
	for _, n := range r.nodes {
		if !n.isOutdated && n.named != "" && n.named != address {
			return outdated
		}
	}
	for i := range r.nodes {
		if r.nodes[i].named == address {
			r.nodes[i].isOutdated = false
		}
	}
	return outdated
}

// outdate marks the connections that still name the address former as outdated, and returns their sessions. Neither
// they nor the node at that address count as the leader any more.
func (r *routes) outdate(former string, now time.Time) (outdated []*session) {
	for index := range r.nodes {
		n := &r.nodes[index]
		if n.named == former && !n.isOutdated {
			n.isOutdated = true
			outdated = append(outdated, n.session)
		}
		if index == r.leader && (n.isOutdated || n.address == former) {
			r.leader = none
		}
		if index == r.served && n.isOutdated {
			r.served = none
		}
	}
	r.searchingSince = time.Time{}
	r.updateLeaderless(now)
	return outdated
}

// leaderAnnounced notes that the node source names address as the leader. It returns the node at that address, which is
// worth dialling now, or none if the address is unknown.
func (r *routes) leaderAnnounced(source int, address string, now time.Time) int {
	r.isCluster = true
	r.announcements++
	leader := r.find(address)
	r.nodes[source].announcement, r.nodes[source].leader = r.announcements, leader
	if leader == none {
		return none
	}
	n := &r.nodes[leader]
	if leader == source {
		n.refused = false
	}
	// The announced node becomes the leader, unless it has refused a request, is outdated, or is unproven. Unproven is
	// a followed address that is not connected yet, while another route works. That address may be an unreachable alias
	// of the node that serves.
	isUnproven := n.session == nil && !r.isConfigured(leader) && r.isLeaderKnown()
	if !n.refused && !n.isOutdated && !isUnproven {
		r.served, r.leader = none, leader
		r.updateLeaderless(now)
	}
	return leader
}

// moved notes that the node source refused a request because the node at address leads. It returns the node to dial, or
// none.
func (r *routes) moved(source int, address string, now time.Time) int {
	if r.nodes[source].address == address {
		// The node names itself, but its refusal proves that it does not serve.
		r.isCluster = true
		return none
	}
	return r.leaderAnnounced(source, address, now)
}

// markServed notes that the node's lock table has replied. The search for a leader ends, and this node gets the next
// requests, unless its connection is outdated or a connected node counts as the leader.
func (r *routes) markServed(index int) {
	r.nodes[index].refused = false
	for i := range r.nodes {
		r.nodes[i].isDue = false
	}
	if r.nodes[index].session != nil && !r.nodes[index].isOutdated && r.leaderSession() == nil {
		r.leader, r.served, r.leaderlessSince = none, index, time.Time{}
	}
}

// choose returns the session for the next request. If there is none, it returns the time at which to call it again, or
// a zero time if only an event can change the result. It prefers the announced leader, then the node that last served,
// and then any connected node whose turn has come.
func (r *routes) choose(now time.Time) (*session, time.Time) {
	// With one address there is nothing to choose, so no announcement is awaited.
	if len(r.nodes) == 1 && r.isConnected() {
		return r.nodes[0].session, time.Time{}
	}
	if session := r.leaderSession(); session != nil {
		return session, time.Time{}
	}
	if r.served != none {
		return r.nodes[r.served].session, time.Time{}
	}
	// No leader is known, so try the first connected node whose wait for an announcement has ended.
	if r.searchingSince.IsZero() {
		r.searchingSince = now
	}
	var earliest time.Time
	for offset := range r.nodes {
		index := (r.next + offset) % len(r.nodes)
		n := &r.nodes[index]
		if n.session == nil {
			continue
		}
		if from := r.eligibleAt(n); from.After(now) {
			if earliest.IsZero() || from.Before(earliest) {
				earliest = from
			}
			continue
		}
		// It is this node's turn, so its announcement counts again. If a usable announcement names a leader, try that
		// leader in place of this node.
		n.isOutdated = false
		if leader := r.announcedLeader(); leader != none {
			r.leader, r.leaderlessSince = leader, time.Time{}
			return r.nodes[leader].session, time.Time{}
		}
		r.next = index
		return n.session, time.Time{}
	}
	return nil, earliest
}

// eligibleAt returns the time from which a connected node may be tried although no node is known to lead.
func (r *routes) eligibleAt(n *node) time.Time {
	if n.isOutdated {
		return r.timeoutFrom(r.searchingSince)
	}
	if n.isDue {
		return n.connectedAt
	}
	// isLeaderUnknown is true if waiting is unlikely to bring an announcement that names a configured node. The wait is
	// then short. Before this node's first announcement, that is so unless some node has shown that this is a cluster.
	isLeaderUnknown := !r.isCluster
	if n.announcement > 0 {
		// Once this node has announced a leader, the wait is long only if that leader, or the one that the client has
		// chosen, is a configured node. A followed address does not count: it may be unreachable from here, and an
		// alias of a configured one.
		isLeaderUnknown = !r.isConfigured(n.leader) && !r.isConfigured(r.leader)
	}
	if isLeaderUnknown {
		return n.connectedAt.Add(announcementTimeout)
	}
	return r.timeoutFrom(n.connectedAt)
}

// timeoutFrom returns the time at which leaderTimeout has passed, both since start and since the leader was lost.
func (r *routes) timeoutFrom(start time.Time) time.Time {
	if r.leaderlessSince.After(start) {
		return r.leaderlessSince.Add(leaderTimeout)
	}
	return start.Add(leaderTimeout)
}

func (r *routes) isConfigured(index int) bool {
	return index != none && index < r.configured
}

// announcedLeader returns the leader according to the announcements that can still be true, or none. A node that
// announced itself is preferred, and then the newest announcement.
func (r *routes) announcedLeader() int {
	best, bestAnnounced, isBestOwn := none, 0, false
	for source := range r.nodes {
		n := &r.nodes[source]
		if n.session == nil || n.leader == none || n.isOutdated {
			continue
		}
		if leader := &r.nodes[n.leader]; leader.session == nil || leader.refused || leader.isOutdated {
			// The announced node cannot take requests now.
			continue
		}
		isOwn := n.leader == source
		// A node's announcement of itself beats one of another node. Between two of the same kind, the newer wins.
		if isOwn && !isBestOwn || isOwn == isBestOwn && n.announcement > bestAnnounced {
			best, bestAnnounced, isBestOwn = n.leader, n.announcement, isOwn
		}
	}
	return best
}

func (r *routes) isLeaderKnown() bool {
	return r.leaderSession() != nil || r.served != none
}

// updateLeaderless starts or clears leaderlessSince, after a change of the leader or of a session.
func (r *routes) updateLeaderless(now time.Time) {
	if r.isLeaderKnown() {
		r.leaderlessSince = time.Time{}
	} else if r.leaderlessSince.IsZero() {
		r.leaderlessSince = now
	}
}
