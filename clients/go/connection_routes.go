package ticketing

import "time"

const (
	// announcementTimeout is the time that a new connection has for an announcement before its node is
	// tried without one.
	announcementTimeout = 50 * time.Millisecond
	// leaderTimeout is the same in a cluster, whose nodes announce a leader as soon as they know one. It is
	// longer than an election.
	leaderTimeout = 3 * time.Second
)

// none stands for a node that is not known.
const none = -1

// routes chooses the connection for the next request. It is plain data: events in, a choice out.
//
// There is a connection to each address. Nodes announce who leads, and the newest announcement counts. It can
// be wrong: a leader that was cut off still announces itself. That costs one refusal. It can be missing, too,
// as each node announces a leader only once. So:
//
//   - The last announcement of each connection is kept. When the leader's connection ends, the newest of those
//     that can still be true counts, first that of a node that announced itself.
//   - When no leader was connected for leaderTimeout, every connected node is tried in turn.
//   - A node that refused a request counts as the leader again only when it announces itself, which it does as
//     soon as it can serve.
//
// Where no node announces a leader at a known address (a single server), any connection is tried after a short
// pause. An address that is not configured is dialled only by a client that follows the leader. It is dropped when a
// dial fails and no node names it as the leader any more.
//
// A listed address may be an alias of a node that announces another one, so announcements are also compared with
// each other. When one connection changes from naming X to naming Y, and they are not both listed, all that still
// name X are outdated. They are not chosen, their announcements do not count, and their calls move. That avoids a
// silent leader, and spares the successor's connection until it can serve. The first announcement on a connection
// outdates nothing, because it may be old news. A connection stops being outdated when it announces anything, when
// X is announced again without dispute, or when its turn comes after leaderTimeout.
type routes struct {
	// nodes are the configured ones, then the followed ones. A place without an address is free.
	nodes      []node
	configured int
	leader     int
	// served is the node that answered last, if no connected one counts as the leader.
	served          int
	leaderlessSince time.Time
	// searchingSince is when a call first found no leader after connections became outdated. Their timeout starts no
	// earlier, or a client that was idle would begin with the silent node.
	searchingSince time.Time
	isCluster      bool
	announcements  int
	next           int
}

type node struct {
	address     string
	session     *session
	connectedAt time.Time
	// announcement is the number of its last announcement on this connection, 0 without one.
	announcement int
	// leader is the node that it announced, or none if that is not at a known address.
	leader int
	// refused is true if it refused a request and has neither announced itself nor served since.
	refused bool
	// isDue is true if it is tried without waiting for an announcement, because the leader fell silent.
	isDue bool
	// named is the address in its last 'L' on this connection.
	named      string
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

// stopFollowing drops a followed address that cannot be dialled, unless it is named as the leader. It reports whether
// it did.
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

// isOtherNode reports whether address is surely not the node at index. A configured address may be another name of a
// followed one.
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

func (r *routes) connected(index int, session *session, now time.Time) {
	n := &r.nodes[index]
	n.session, n.connectedAt, n.announcement, n.leader, n.isDue = session, now, 0, none, false
	r.updateLeaderless(now)
}

// disconnected notes that a connection has ended or could not be made; refused, that the node did not serve.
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

// hurry makes the connected nodes due at once. A renewal cannot wait for leaderTimeout.
func (r *routes) hurry() {
	for i := range r.nodes {
		r.nodes[i].isDue = true
	}
}

// compareAnnouncement takes an 'L' before leaderAnnounced does. It returns the connections that it outdates.
func (r *routes) compareAnnouncement(source int, address string, now time.Time) (outdated []*session) {
	former := r.nodes[source].named
	r.nodes[source].named, r.nodes[source].isOutdated = address, false
	areListed := r.isConfigured(r.find(former)) && r.isConfigured(r.find(address))
	if former != "" && former != address && !areListed {
		outdated = r.outdate(former, now)
	}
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

// leaderAnnounced notes that the node at address leads, as another one says. It returns that node if it is
// worth dialling now, or none.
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
	// Until a followed address is connected, it may be an unreachable name of the node that serves.
	isUnproven := n.session == nil && !r.isConfigured(leader) && r.isLeaderKnown()
	if !n.refused && !n.isOutdated && !isUnproven {
		r.served, r.leader = none, leader
		r.updateLeaderless(now)
	}
	return leader
}

// moved notes that a node refused a request because the node at address leads.
func (r *routes) moved(source int, address string, now time.Time) int {
	if r.nodes[source].address == address {
		// It says that it leads, but its refusal proves the opposite.
		r.isCluster = true
		return none
	}
	return r.leaderAnnounced(source, address, now)
}

// markServed notes that the lock table answered on the connection of this node.
func (r *routes) markServed(index int) {
	r.nodes[index].refused = false
	for i := range r.nodes {
		r.nodes[i].isDue = false
	}
	if r.nodes[index].session != nil && !r.nodes[index].isOutdated && r.leaderSession() == nil {
		r.leader, r.served, r.leaderlessSince = none, index, time.Time{}
	}
}

// choose returns the connection to ask or, without one, the time from which on there may be one. That is zero
// if it is not known.
func (r *routes) choose(now time.Time) (*session, time.Time) {
	if len(r.nodes) == 1 && r.isConnected() {
		return r.nodes[0].session, time.Time{}
	}
	if session := r.leaderSession(); session != nil {
		return session, time.Time{}
	}
	if r.served != none {
		return r.nodes[r.served].session, time.Time{}
	}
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

// eligibleAt returns the time from which on a connected node is tried although none is known to lead.
func (r *routes) eligibleAt(n *node) time.Time {
	if n.isOutdated {
		return r.timeoutFrom(r.searchingSince)
	}
	if n.isDue {
		return n.connectedAt
	}
	isLeaderUnknown := !r.isCluster
	if n.announcement > 0 {
		// A followed address may be unreachable from here, and another name of a configured one.
		isLeaderUnknown = !r.isConfigured(n.leader) && !r.isConfigured(r.leader)
	}
	if isLeaderUnknown {
		return n.connectedAt.Add(announcementTimeout)
	}
	return r.timeoutFrom(n.connectedAt)
}

// timeoutFrom returns the end of a leaderTimeout without a leader that begins no earlier than start.
func (r *routes) timeoutFrom(start time.Time) time.Time {
	if r.leaderlessSince.After(start) {
		return r.leaderlessSince.Add(leaderTimeout)
	}
	return start.Add(leaderTimeout)
}

func (r *routes) isConfigured(index int) bool {
	return index != none && index < r.configured
}

// announcedLeader returns the leader by the newest announcement that can still be true, or none.
func (r *routes) announcedLeader() int {
	best, bestAnnounced, isBestOwn := none, 0, false
	for source := range r.nodes {
		n := &r.nodes[source]
		if n.session == nil || n.leader == none || n.isOutdated {
			continue
		}
		if leader := &r.nodes[n.leader]; leader.session == nil || leader.refused || leader.isOutdated {
			continue
		}
		isOwn := n.leader == source
		if isOwn && !isBestOwn || isOwn == isBestOwn && n.announcement > bestAnnounced {
			best, bestAnnounced, isBestOwn = n.leader, n.announcement, isOwn
		}
	}
	return best
}

func (r *routes) isLeaderKnown() bool {
	return r.leaderSession() != nil || r.served != none
}

func (r *routes) updateLeaderless(now time.Time) {
	if r.isLeaderKnown() {
		r.leaderlessSince = time.Time{}
	} else if r.leaderlessSince.IsZero() {
		r.leaderlessSince = now
	}
}
