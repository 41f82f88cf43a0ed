//! The routes: what the client knows about who leads, and so the choice of a session for the next
//! request. This is plain data: events go in, and a choice comes out.
//!
//! There is one connection to each configured address, and a node is named by its index. Each node
//! of a cluster *announces* the leader that it knows. So the leader is normally known before
//! anything is sent, and after a change the next request goes to the new leader over a connection
//! that is already open. The newest announcement counts, whichever node made it. It can be wrong,
//! because a leader that was cut off still announces itself. That costs one refusal, which is
//! definitive.
//!
//! Handles: calls that wait for ever although a connected leader would serve them. A node announces
//! a leader only once. So a later, wrong announcement must not erase the others. And a correct one
//! may be missing, because a node does not announce a change that was undone at once. Therefore:
//!
//! - Each connection keeps its node's last announcement. When the leader's connection ends, the
//!   newest announcement that can still be true counts. A node that announced itself takes
//!   priority.
//! - When no leader has been connected for [`LEADER_TIMEOUT`], which is longer than an election,
//!   every connected node is tried in turn, whatever was announced.
//! - A node that refused a request counts as the leader again only when it announces itself, which
//!   it does only once it can serve. So each node is tried in vain at most once before the others
//!   are.
//!
//! A call that no leader accepts gets only definitive refusals, so it can safely continue. A
//! property test checks the bound on the time that this takes, against random announcements,
//! connections and refusals.
//!
//! Sometimes no node announces a leader at a configured address. The server may be in single mode,
//! or the client may list the nodes under *aliases*: other addresses than those that the nodes
//! announce. Any connection is then tried, after a short pause in which its node could have
//! announced a leader. Connections that still name a former leader are skipped: see [`outdated`].
//!
//! An announced address that is not configured is *unlisted*. Only a client that *follows* leaders
//! dials it. The address counts as unlisted until it is connected, and its node then announces
//! itself. So an address that the client can't reach delays no call.

mod outdated;

use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use wire::Owner;

use crate::call::request::Call;
use crate::error::DisconnectReason;
use crate::{Error, Obstacle};

/// The time that a new connection has for an announcement before its node is tried without one.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(50);

/// The time without a connected leader after which a cluster's nodes are tried in turn. They
/// announce a leader as soon as they know one, and this is longer than an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// A message to a session.
pub(crate) enum SessionMessage {
    /// Send this call.
    Call(Call),
    /// The caller of this acquire is gone.
    Cancel(Owner),
    /// Another node leads now, so pass on the calls that can move.
    Superseded,
    /// This node still names a former leader, perhaps because the connection is dead.
    Outdated,
    /// Another connection was found dead, and this one may be dead too.
    ReplaceIfIdle,
    /// The client is being closed: no caller waits for an acquire any more.
    Close,
    /// The client is closed, and works only for its running jobs.
    KeepOnlyJobs,
    /// End the session.
    End,
}

/// The sending end of a session's messages.
pub(crate) type SessionSender = UnboundedSender<SessionMessage>;

/// One address, and what is known of the node there.
#[derive(Clone)]
struct KnownNode {
    address: String,
    connection: NodeConnection,
    /// True if the node refused a request and has neither announced itself nor served since.
    refused: bool,
    /// True from the choice of the address, or the start of a dial, to the end of that connection.
    /// While this is set, a followed address must not be replaced by another.
    is_in_use: bool,
}

#[derive(Clone)]
enum NodeConnection {
    /// The first connection was not made yet.
    NotTried,
    Down(DisconnectReason),
    Up(ConnectedNode),
}

#[derive(Clone)]
struct ConnectedNode {
    session: SessionSender,
    /// The time at which the connection was made.
    since: Instant,
    announced: Announcement,
    /// The address in the node's last announcement.
    named: Option<String>,
    /// True if the node still names a former leader. See [`outdated`].
    is_outdated: bool,
    /// True once the node's lock table has replied. A session reports that only once.
    has_served: bool,
}

/// The last announcement that a node made on its connection.
#[derive(Clone, Copy)]
enum Announcement {
    Nothing,
    /// A leader whose address is not configured. It may be a configured node, or the announcing
    /// one, by another name.
    Unlisted,
    /// The leader's index, and a number that grows with each announcement.
    Leader {
        index: usize,
        number: u64,
    },
}

/// The choice of a session for a call.
pub(crate) enum Route<'a> {
    Session(&'a SessionSender),
    /// There is no session yet. Try again after the next event, or at this time.
    Wait(Option<Instant>),
    /// There is no session, for this reason, and waiting does not help.
    Unavailable(DisconnectReason),
}

/// All addresses, and what is known of their nodes.
#[derive(Clone)]
pub(crate) struct Routes {
    /// The configured nodes, then the followed ones.
    nodes: Vec<KnownNode>,
    /// The number of configured nodes, and so the index of the first followed one.
    configured: usize,
    followed_max: usize,
    /// The node that counts as the leader, connected or not.
    leader: Option<usize>,
    /// The node whose lock table replied last, if no connected node counts as the leader. This is
    /// how a single server, or a leader under an alias, is found.
    served: Option<usize>,
    /// The time since which neither `leader` nor `served` has been connected.
    leaderless_since: Option<Instant>,
    /// The time at which a call first found no leader after connections became outdated. The
    /// timeout for those connections starts no earlier. Otherwise it would have expired while the
    /// client was idle, and the first call could go to the silent former leader.
    searching_since: Option<Instant>,
    /// The address to which a refusal redirected the client, if that is not configured, and nothing
    /// newer is known.
    unlisted_leader: Option<String>,
    /// The newest refusal of credentials, unless a node has accepted them since.
    refusal: Option<DisconnectReason>,
    /// True once a node has named a leader, or has replied that it knows none. A single server does
    /// neither.
    is_cluster: bool,
    /// The number of announcements.
    announcements: u64,
    /// The node to try next when no leader is known.
    next: usize,
}

impl Routes {
    pub(crate) fn new(addresses: Vec<String>) -> Self {
        Self {
            configured: addresses.len(),
            followed_max: 0,
            nodes: addresses.into_iter().map(KnownNode::new).collect(),
            leader: None,
            served: None,
            leaderless_since: None,
            searching_since: None,
            unlisted_leader: None,
            refusal: None,
            is_cluster: false,
            announcements: 0,
            next: 0,
        }
    }

    /// Keeps up to this many announced addresses beside the configured ones.
    pub(crate) fn following(self, followed_max: usize) -> Self {
        Self {
            followed_max,
            ..self
        }
    }

    /// Returns the address to dial. It stays at `index` until [`Self::disconnected`].
    pub(crate) fn begin_dial(&mut self, index: usize) -> &str {
        self.nodes[index].is_in_use = true;
        self.address(index)
    }

    pub(crate) fn address(&self, index: usize) -> &str {
        &self.nodes[index].address
    }

    /// Returns whether the node at `address` is surely another one than that at `index`. An address
    /// that is not configured may be another name of the same node.
    pub(crate) fn is_other_node(&self, index: usize, address: &str) -> bool {
        let other = self.index_of(address).filter(|other| *other != index);
        // Two configured addresses count as two nodes, and a followed address is its node's own
        // name. But a followed `address` may be the name of the configured node at `index`.
        other.is_some_and(|other| other < self.configured || index >= self.configured)
    }

    fn index_of(&self, address: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.address == address)
    }

    /// Adds an announced address to the followed ones, and returns its index. If there is no room,
    /// it replaces one that is not in use. Returns `None` if all are in use.
    fn follow(&mut self, address: &str) -> Option<usize> {
        let node = KnownNode::new(address.to_owned());
        let mut followed = self.configured..self.nodes.len();
        if followed.len() < self.followed_max {
            self.nodes.push(node);
            return Some(followed.end);
        }
        let index = followed.find(|index| !self.nodes[*index].is_in_use)?;
        self.nodes[index] = node;
        Some(index)
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.nodes.iter().any(KnownNode::is_connected)
    }

    /// Returns true if the leader and most of the configured nodes are connected. One of those is
    /// in the quorum of any new leader, and will announce it.
    pub(crate) fn is_well_connected(&self) -> bool {
        let configured = self.nodes[..self.configured].iter();
        let connected = configured.filter(|node| node.is_connected()).count();
        let leader = self.leader.map(|index| &self.nodes[index]);
        leader.is_some_and(KnownNode::is_connected) && connected > self.configured / 2
    }

    /// Returns the error of a call whose deadline passed before a session could take it.
    pub(crate) fn unserved_error(&self) -> Error {
        if self.is_connected() {
            return Error::NoLeader;
        }
        let unknown = self.nodes.iter().find_map(|node| match &node.connection {
            NodeConnection::Down(reason @ DisconnectReason::UnknownReason(_)) => Some(reason),
            _ => None,
        });
        if let Some(unknown) = unknown {
            return unknown.clone().into();
        }
        // A refusal ends the connection, but that node was reached.
        let has_refused = self.nodes.iter().any(|node| {
            matches!(
                node.connection,
                NodeConnection::Down(DisconnectReason::Refused | DisconnectReason::NotLeading)
            )
        });
        if has_refused {
            Error::NoLeader
        } else {
            Error::NotConnected
        }
    }

    /// Sends every session the same message.
    pub(crate) fn send_to_all(&self, message: impl Fn() -> SessionMessage) {
        for node in &self.nodes {
            node.send(message());
        }
    }

    /// Registers the new session of the node at `index`.
    pub(crate) fn connected(&mut self, index: usize, session: SessionSender, now: Instant) {
        self.nodes[index].connection = NodeConnection::Up(ConnectedNode {
            session,
            since: now,
            announced: Announcement::Nothing,
            named: None,
            is_outdated: false,
            has_served: false,
        });
        self.update_leaderless(now);
    }

    /// Handles the end of the connection to the node at `index`, or a failed dial. The node's
    /// announcement no longer counts: if it still leads, it announces that on the next connection.
    pub(crate) fn disconnected(&mut self, index: usize, reason: DisconnectReason, now: Instant) {
        self.nodes[index].refused |= matches!(
            reason,
            DisconnectReason::Refused | DisconnectReason::NotLeading
        );
        let is_dead = reason == DisconnectReason::Dead;
        if reason.is_about_credentials() {
            self.refusal = Some(reason.clone());
        }
        self.nodes[index].connection = NodeConnection::Down(reason);
        self.nodes[index].is_in_use = false;
        self.served.take_if(|served| *served == index);
        if self.next == index {
            self.next = (index + 1) % self.nodes.len();
        }
        if self.leader == Some(index) {
            self.leader = self.announced_leader();
        }
        // A firewall that forgot one connection has probably forgotten all, unless another one has
        // brought news of a leader. Finding them dead one by one would take seconds for each.
        if is_dead && self.connected_leader().is_none() {
            self.send_to_all(|| SessionMessage::ReplaceIfIdle);
        }
        self.update_leaderless(now);
    }

    /// Handles an announcement by the node at `from` that `address` leads. Returns the address's
    /// index if it is worth dialling now.
    pub(crate) fn leader_announced(
        &mut self,
        from: usize,
        address: &str,
        now: Instant,
    ) -> Option<usize> {
        self.compare_announcement(from, address, now);
        self.leader_named(from, address, now)
    }

    /// Handles the leader's address in an announcement or a refusal from the node at `from`. The
    /// node at that address becomes the leader, unless it is unlisted, has refused a request, or
    /// still names a former leader. Returns the address's index if it is worth dialling now.
    fn leader_named(&mut self, from: usize, address: &str, now: Instant) -> Option<usize> {
        self.is_cluster = true;
        self.announcements += 1;
        let number = self.announcements;
        let known = self.index_of(address);
        // A followed address counts only while it is connected, because it may be unreachable.
        let leader =
            known.filter(|index| *index < self.configured || self.nodes[*index].is_usable());
        if let NodeConnection::Up(connected) = &mut self.nodes[from].connection {
            connected.announced = leader.map_or(Announcement::Unlisted, |index| {
                Announcement::Leader { index, number }
            });
        }
        let Some(leader) = leader else {
            return known.or_else(|| self.follow(address));
        };
        self.unlisted_leader = None;
        // An announcement cancels the leader's earlier refusal only if the leader itself made it.
        self.nodes[leader].refused &= leader != from;
        if self.nodes[leader].refused || self.nodes[leader].is_outdated() {
            // Wait until that node announces itself, which it does as soon as it can serve.
            return (!self.nodes[leader].is_connected()).then_some(leader);
        }
        self.served = None;
        if self.leader == Some(leader) {
            return None;
        }
        // Notify every other session, not only the former leader's: a node that was tried without
        // an announcement may have calls too.
        for (index, node) in self.nodes.iter().enumerate() {
            if index != leader {
                node.send(SessionMessage::Superseded);
            }
        }
        self.leader = Some(leader);
        self.update_leaderless(now);
        Some(leader)
    }

    /// Handles a refusal in which the node at `from` redirects the client to `address`. Returns the
    /// address's index if it is worth dialling now.
    pub(crate) fn moved(&mut self, from: usize, address: &str, now: Instant) -> Option<usize> {
        if self.nodes[from].address == address {
            // The node names itself as the leader, but its refusal proves the opposite.
            self.no_leader_known();
            return None;
        }
        // `leader_named` clears this again if the client can use the address.
        self.unlisted_leader = Some(address.to_owned());
        self.leader_named(from, address, now)
    }

    /// See [`Client::unlisted_leader`](crate::Client::unlisted_leader).
    pub(crate) fn unlisted_leader(&self) -> Option<&str> {
        self.unlisted_leader.as_deref()
    }

    /// Records that a node has accepted the credentials.
    pub(crate) fn credentials_accepted(&mut self) {
        self.refusal = None;
    }

    /// Returns the newest refusal of credentials, unless a leader serves in spite of it.
    pub(crate) fn refusal(&self) -> Option<&DisconnectReason> {
        let leader = self.connected_leader().or(self.served);
        self.refusal.as_ref().filter(|_| leader.is_none())
    }

    /// See [`Client::obstacle`](crate::Client::obstacle).
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let unlisted = self
            .unlisted_leader
            .as_ref()
            .filter(|_| self.followed_max == 0);
        match self.refusal() {
            Some(DisconnectReason::Auth) => Some(Obstacle::Auth),
            Some(_) => Some(Obstacle::Certificate),
            None => unlisted.cloned().map(Obstacle::UnlistedLeader),
        }
    }

    /// Returns whether a connected node is known to lead, or is a single server.
    pub(crate) fn has_leader(&self) -> bool {
        self.connected_leader().or(self.served).is_some() || !self.is_cluster && self.is_connected()
    }

    /// Returns whether calls wait at a node that seems to lead under another name: it announced an
    /// unlisted leader, and a follower would have refused them and disconnected by now.
    pub(crate) fn has_leader_by_alias(&self, now: Instant) -> bool {
        let NodeConnection::Up(tried) = &self.nodes[self.next].connection else {
            return false;
        };
        matches!(tried.announced, Announcement::Unlisted) && now > tried.since + 2 * LEADER_TIMEOUT
    }

    /// Records a node's reply that it knows no leader.
    pub(crate) fn no_leader_known(&mut self) {
        self.unlisted_leader = None;
        self.is_cluster = true;
    }

    /// Records a reply from the lock table of the node at `index`. Further calls go to this node,
    /// unless a connected node counts as the leader, or this one still names a former leader.
    pub(crate) fn served(&mut self, index: usize) {
        self.unlisted_leader = None;
        self.nodes[index].refused = false;
        if let NodeConnection::Up(connected) = &mut self.nodes[index].connection {
            connected.has_served = true;
        }
        if self.nodes[index].is_usable() && self.connected_leader().is_none() {
            self.leader = None;
            self.served = Some(index);
            self.leaderless_since = None;
        }
    }

    /// Chooses the session for the next call.
    pub(crate) fn choose(&mut self, now: Instant) -> Route<'_> {
        let index = match self.choose_node(now) {
            Ok(index) => index,
            Err(until) => {
                let failure = self.lasting_failure();
                return failure.map_or(Route::Wait(until), Route::Unavailable);
            }
        };
        match &self.nodes[index].connection {
            NodeConnection::Up(connected) => Route::Session(&connected.session),
            _ => Route::Wait(None),
        }
    }

    /// Returns the connected node that gets the next call. If there is none yet, the error is the
    /// earliest time at which one may be tried, or `None` if no node is connected.
    fn choose_node(&mut self, now: Instant) -> Result<usize, Option<Instant>> {
        if self.nodes.len() == 1 && self.nodes[0].is_connected() {
            return Ok(0);
        }
        if let Some(index) = self.connected_leader().or(self.served) {
            return Ok(index);
        }
        // No leader is known. Go round the connected nodes, and take the first whose time has come.
        let searching_since = *self.searching_since.get_or_insert(now);
        let mut earliest = None;
        for offset in 0..self.nodes.len() {
            let index = (self.next + offset) % self.nodes.len();
            let NodeConnection::Up(connected) = &self.nodes[index].connection else {
                continue;
            };
            let from = self.tried_from(connected, searching_since);
            if from > now {
                earliest = Some(earliest.map_or(from, |earliest: Instant| earliest.min(from)));
                continue;
            }
            let has_served_as_alias =
                connected.has_served && matches!(connected.announced, Announcement::Unlisted);
            self.nodes[index].set_outdated(false);
            // The leader that was announced last can't be reached, so an older announcement is the
            // best there is.
            if let Some(leader) = self.announced_leader() {
                self.leader = Some(leader);
                self.leaderless_since = None;
                return Ok(leader);
            }
            self.next = index;
            if has_served_as_alias {
                // If leadership has returned to this node, nothing else would record that, because
                // a session reports only its first reply. Otherwise the node refuses.
                self.served(index);
            }
            return Ok(index);
        }
        Err(earliest)
    }

    /// Returns the earliest time at which a connected node is tried, although no node is known to
    /// lead.
    fn tried_from(&self, connected: &ConnectedNode, searching_since: Instant) -> Instant {
        let leaderless_since = self.leaderless_since.unwrap_or(connected.since);
        if connected.is_outdated {
            return leaderless_since.max(searching_since) + LEADER_TIMEOUT;
        }
        // The short pause applies where no usable announcement is to be expected: the server may be
        // a single one, or it names an unlisted leader and no node counts as the leader. Otherwise
        // an election may be in progress, and gets its time.
        let is_leader_unknown = match connected.announced {
            Announcement::Nothing => !self.is_cluster,
            Announcement::Unlisted => self.leader.is_none(),
            Announcement::Leader { .. } => false,
        };
        if is_leader_unknown {
            return connected.since + ANNOUNCEMENT_TIMEOUT;
        }
        leaderless_since.max(connected.since) + LEADER_TIMEOUT
    }

    /// Returns the leader by the newest announcement that can still be true. A node that announced
    /// itself takes priority.
    fn announced_leader(&self) -> Option<usize> {
        let announcements = self.nodes.iter().enumerate().filter_map(|(from, node)| {
            let NodeConnection::Up(connected) = &node.connection else {
                return None;
            };
            let Announcement::Leader { index, number } = connected.announced else {
                return None;
            };
            let leader = &self.nodes[index];
            let can_be_true = !connected.is_outdated && leader.is_usable() && !leader.refused;
            can_be_true.then_some((index == from, number, index))
        });
        announcements.max().map(|(_, _, index)| index)
    }

    fn connected_leader(&self) -> Option<usize> {
        self.leader
            .filter(|leader| self.nodes[*leader].is_connected())
    }

    /// Starts or stops counting the time without a connected leader.
    fn update_leaderless(&mut self, now: Instant) {
        if self.connected_leader().or(self.served).is_some() {
            self.leaderless_since = None;
        } else {
            self.leaderless_since.get_or_insert(now);
        }
    }

    /// Returns the reason why no address will serve, if there is one: each was tried, none is
    /// connected, and at least one failed in a way that waiting does not fix.
    fn lasting_failure(&self) -> Option<DisconnectReason> {
        let mut failure = None;
        for (index, node) in self.nodes.iter().enumerate() {
            match &node.connection {
                NodeConnection::NotTried | NodeConnection::Up(_) => return None,
                // A followed address may be a name that is not meant for clients.
                NodeConnection::Down(_) if index >= self.configured => {}
                NodeConnection::Down(DisconnectReason::Auth) => {
                    failure = Some(DisconnectReason::Auth);
                }
                NodeConnection::Down(
                    reason @ (DisconnectReason::Certificate | DisconnectReason::Protocol),
                ) => {
                    failure = failure.or(Some(reason.clone()));
                }
                // Any other failure may be temporary, including one with an unknown reason.
                NodeConnection::Down(_) => {}
            }
        }
        failure
    }
}

impl KnownNode {
    fn new(address: String) -> Self {
        Self {
            address,
            connection: NodeConnection::NotTried,
            refused: false,
            is_in_use: true,
        }
    }

    fn is_connected(&self) -> bool {
        matches!(self.connection, NodeConnection::Up(_))
    }

    /// Returns whether the node is connected, and does not name a former leader.
    fn is_usable(&self) -> bool {
        self.is_connected() && !self.is_outdated()
    }

    fn send(&self, message: SessionMessage) {
        if let NodeConnection::Up(connected) = &self.connection {
            // A session that has ended needs no message.
            let _ = connected.session.send(message);
        }
    }
}

#[cfg(test)]
mod tests;
