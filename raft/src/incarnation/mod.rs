//! How the nodes detect an old copy of a node's data directory.
//!
//! # The fault
//!
//! Raft relies on what each node remembers. A directory that was copied and is put back later (a
//! virtual machine reverted to a snapshot, a volume from a backup) has lost votes that the node
//! gave and entries that it acknowledged since. Such a node and a follower that was behind can
//! elect a leader without entries that are committed: a second client gets a key that is held,
//! under the same token. Nothing in the directory shows it. Only the other nodes can know.
//!
//! # The mechanism
//!
//! Each data directory has an [`Incarnation`]: a number that grows, and a random id that tells two
//! with the same number apart. It also has the random ids of the incarnations right before it, so
//! that a newer one can be told from one that only has a greater number. The next one begins at
//! each start, and every three seconds in which the node acknowledged an entry. It is durable in
//! the directory before another node is told, and each node that is told stores it before it
//! answers ([`KnownIncarnations`]). (ROTE protects enclaves from rollback in the same way, with
//! counters that other nodes keep:
//! <https://www.usenix.org/conference/usenixsecurity17/technical-sessions/presentation/matetic>.)
//!
//! 1. A start *asks*: the node sends its incarnation to all others. It goes on when a majority of
//!    the voters, itself included, knows no newer one and all others that can be reached have
//!    answered. If one of them knows a newer incarnation, the directory is an old copy, and
//!    remembers that.
//! 2. The start *tells*: the node begins its next incarnation and has a majority store it.
//! 3. Only then does the node *take part*: it votes, acknowledges entries, stands for election.
//! 4. Nodes exchange their incarnations in every handshake. So a virtual machine that was resumed
//!    from a snapshot with its memory, and asks nothing, is refused as well.
//! 5. Nodes tell each other *all* incarnations that they know. A new member and a node that was
//!    down learn them with their own start.
//! 6. A leader knows which entries each follower acknowledged to it, and a starting node says how
//!    far its log goes. If that is less, the leader answers with an incarnation that no directory
//!    reaches ([`EXCLUDED`]). It stores the same for a running follower that lost entries which it
//!    acknowledged.
//!
//! # Why an old copy does no harm
//!
//! Let C be a copy of the directory of node n, and K the other nodes that know an incarnation of n
//! that began after C was made. A node of K refuses every process that runs on C (1, 4), also when
//! the number of C has passed the one that K knows: C can begin incarnations with the consent of
//! other nodes (1), but not the one that K knows, and shows another random id in its place. It
//! shows that for [`RANDOM_IDS`] incarnations. To begin more of them C would have to be started as
//! often without a node of K, and without a leader; or it acknowledges entries to a leader. So the
//! first quorum with C in it has no node of K; if it lacks nothing that is committed, C has
//! everything again from then on.
//!
//! With 2f + 1 voters, K has at least f nodes as soon as n has been started again or has run on for
//! three seconds, and a quorum needs f nodes beside C. These can be other nodes. Then nothing
//! distinguishes them from a cluster that had a power cut when C was made; and to ask more than a
//! majority would mean that no node can start while another one is down. Instead K is made as large
//! as possible: all nodes that are up are told, and each that comes back learns it. Two cases
//! remain undetected:
//!
//! - a copy whose quorum consists of nodes that were themselves down, or cut off, from about when
//!   it was made until the nodes that know more were gone. Copies of a majority, made at one moment
//!   and put back together, are the simplest case (those of different moments refuse each other); a
//!   cluster of one node is another;
//! - a copy that is at most three seconds older than the node's end. The leader of that time still
//!   detects it (6).
//!
//! A copy that was made while its node was stopped, and put back before the next start, lacks
//! nothing and is accepted.
//!
//! # Why a genuine directory is never refused
//!
//! An incarnation is durable in its own directory before another node hears of it, and the
//! directory never goes back. So no node knows a newer incarnation of n than n itself, wherever a
//! crash interrupts a start. (Two processes that run on copies of one directory refuse each other:
//! both begin the same number, with different random ids.)
//!
//! # Whose word counts
//!
//! A verdict stops a node, so a stranger must not be able to cause one.
//!
//! - *A clone*: a copy that is started elsewhere with the same settings, as in a restore drill. If
//!   the original is idle, the clone has its newest incarnation and begins the next one. So a node
//!   learns nothing from a request. It dials the address of the member that the request names, and
//!   learns from the process that answers there. That is the original, or none, so the clone's
//!   start is never confirmed. Clones of a majority that reach each other confirm each other; as
//!   long as they reach no original, they are a separate cluster.
//! - *Another cluster.* The handshake keeps two clusters apart, but a node without a cluster talks
//!   to both. So it learns only the incarnations of itself and of the node that answers, and no
//!   membership. A node that begins a new cluster gets a new id, so nothing that is known of its
//!   old id applies to it.
//!
//! An operator can inspect and lift a verdict: see [`Verdict`](crate::node::Verdict).
//!
//! # Why no start waits for a leader
//!
//! A node answers these questions as soon as its process runs, also while it waits for answers
//! itself. After a power cut all nodes confirm each other, and then elect.
//!
//! This module is plain data; [`node::integrity`](crate::node) asks, tells and stores.

#[cfg(test)]
mod simulation;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Most nodes whose incarnation is remembered. A cluster has a handful of members; the rest is room
/// for nodes that were replaced.
pub(crate) const NODES_MAX: usize = 128;

/// How many random ids an incarnation has: its own and those of the ones before it.
const RANDOM_IDS: usize = 8;

/// The step in the number when a verdict is lifted: 400 years of incarnations.
const LIFT_STEP: u64 = 1 << 32;

/// The incarnation of an excluded node, which lost entries that it acknowledged. No directory
/// reaches this number.
pub(crate) const EXCLUDED: Incarnation = Incarnation {
    number: u64::MAX,
    random_ids: [0; RANDOM_IDS],
};

/// Distinguishes a node's data directory from older copies of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    /// Grows by one each time.
    number: u64,
    /// Its own random id, then that of the incarnation before it, and so on.
    random_ids: [u64; RANDOM_IDS],
}

impl Incarnation {
    /// Returns the one that follows this one.
    fn next(self, random_id: u64) -> Self {
        let mut random_ids = self.random_ids;
        random_ids.rotate_right(1);
        random_ids[0] = random_id;
        Self {
            number: self.number.saturating_add(1),
            random_ids,
        }
    }

    /// Returns true if this can't be the newest incarnation, because `other` is one of the same
    /// node and did not come before this one.
    fn is_outdated_by(self, other: Self) -> bool {
        let Some(distance) = self.number.checked_sub(other.number) else {
            return true;
        };
        let then = usize::try_from(distance).ok();
        let then = then.and_then(|distance| self.random_ids.get(distance));
        then.is_some_and(|random_id| *random_id != other.random_ids[0])
    }
}

/// The newest known incarnation of each node, by node id.
pub(crate) type IncarnationsByNode = BTreeMap<u64, Incarnation>;

/// The incarnations that one node knows, its own included. They are durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownIncarnations {
    own_id: u64,
    by_node: IncarnationsByNode,
    /// True once another node was found to know a newer incarnation of this one. It stays so: else
    /// a restart could reach only nodes that don't know.
    is_old_copy: bool,
}

impl KnownIncarnations {
    /// Creates what a new node knows.
    pub(crate) fn new(own_id: u64) -> Self {
        Self {
            own_id,
            by_node: BTreeMap::from([(own_id, Incarnation::default())]),
            is_old_copy: false,
        }
    }

    /// Returns the incarnation of this node's data.
    pub(crate) fn own(&self) -> Incarnation {
        self.by_node.get(&self.own_id).copied().unwrap_or_default()
    }

    /// Returns all incarnations, this node's own included.
    pub(crate) fn by_node(&self) -> &IncarnationsByNode {
        &self.by_node
    }

    /// Returns true if this node's data is an old copy, for good.
    pub(crate) fn is_old_copy(&self) -> bool {
        self.is_old_copy
    }

    /// Begins this node's next incarnation. Call it only after a majority has confirmed the one
    /// before: else an old copy that is restarted often enough would pass the newest directory.
    pub(crate) fn begin_next(&mut self, random_id: u64) {
        let next = self.own().next(random_id);
        self.by_node.insert(self.own_id, next);
    }

    /// Declares this node's data the newest, on an operator's word. The number jumps past those
    /// that the other nodes know, so they accept it, unless they have excluded this node.
    pub(crate) fn lift_verdict(&mut self) {
        let mut own = self.own();
        own.number = own.number.saturating_add(LIFT_STEP);
        self.by_node.insert(self.own_id, own);
        self.is_old_copy = false;
    }

    /// Returns true if this incarnation of node `id` follows the one that is known.
    pub(crate) fn is_newer(&self, id: u64, incarnation: Incarnation) -> bool {
        // One that did not come out of the current one is that of an old copy.
        self.by_node.get(&id).is_none_or(|current| {
            current.number < incarnation.number && !incarnation.is_outdated_by(*current)
        })
    }

    /// Returns true if `incarnations` has one of this node that makes its data an old copy.
    pub(crate) fn is_outdated_by(&self, incarnations: &IncarnationsByNode) -> bool {
        let claimed = incarnations.get(&self.own_id);
        claimed.is_some_and(|claimed| self.own().is_outdated_by(*claimed))
    }

    /// Adopts the newer ones of the incarnations that node `from` knows. When there is no room for
    /// all, `members` are remembered first.
    pub(crate) fn learn(
        &mut self,
        from: u64,
        incarnations: &IncarnationsByNode,
        members: &BTreeSet<u64>,
    ) {
        self.is_old_copy |= self.is_outdated_by(incarnations);
        for (&id, &incarnation) in incarnations {
            if id == self.own_id || !self.is_newer(id, incarnation) {
                continue;
            }
            let has_priority = id == from || members.contains(&id);
            if self.by_node.contains_key(&id) || self.has_room(has_priority, members) {
                self.by_node.insert(id, incarnation);
            }
        }
    }

    /// Returns true if one more node can be remembered. For a node with priority, nodes that are no
    /// members are forgotten.
    fn has_room(&mut self, has_priority: bool, members: &BTreeSet<u64>) -> bool {
        if self.by_node.len() >= NODES_MAX && has_priority {
            let own_id = self.own_id;
            self.by_node
                .retain(|id, _| *id == own_id || members.contains(id));
        }
        self.by_node.len() < NODES_MAX
    }

    /// Returns false if this incarnation of node `id` is known not to be the newest.
    pub(crate) fn admits(&self, id: u64, incarnation: Incarnation) -> bool {
        let known = self.by_node.get(&id);
        known.is_none_or(|known| !incarnation.is_outdated_by(*known))
    }

    /// Refuses every directory of node `id` from now on.
    pub(crate) fn exclude(&mut self, id: u64) {
        self.by_node.insert(id, EXCLUDED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> BTreeSet<u64> {
        BTreeSet::from([1, 2, 3])
    }

    /// Returns what a node knows that has been started with these random ids.
    fn started(id: u64, random_ids: &[u64]) -> KnownIncarnations {
        let mut node = KnownIncarnations::new(id);
        for &random_id in random_ids {
            node.begin_next(random_id);
        }
        node
    }

    /// Returns what node 2 knows after it has learned from node 1.
    fn told_by(node: &KnownIncarnations) -> KnownIncarnations {
        let mut told = KnownIncarnations::new(2);
        told.learn(1, node.by_node(), &members());
        told
    }

    #[test]
    fn an_older_incarnation_is_refused_and_so_is_another_with_the_same_number() {
        let newest = started(1, &[7, 8, 9]);
        let peer = told_by(&newest);
        assert!(peer.admits(1, newest.own()));
        assert!(peer.admits(1, started(1, &[7, 8, 9, 10]).own()));
        for copy in [&[][..], &[7], &[7, 8], &[7, 8, 10]] {
            let mut copy = started(1, copy);
            assert!(!peer.admits(1, copy.own()));
            copy.learn(2, peer.by_node(), &members());
            assert!(copy.is_old_copy());
        }
    }

    #[test]
    fn a_copy_that_is_restarted_passes_no_node_that_knows_a_newer_incarnation() {
        let peer = told_by(&started(1, &[7, 8]));
        for restarts in 1..RANDOM_IDS as u64 {
            let random_ids: Vec<u64> = (100..100 + restarts).collect();
            let mut copy = started(1, &[&[7], &random_ids[..]].concat());
            assert!(!peer.admits(1, copy.own()), "after {restarts}");
            let mut told = peer.clone();
            told.learn(3, copy.by_node(), &members());
            assert_eq!(told.by_node()[&1], peer.by_node()[&1], "after {restarts}");
            copy.learn(2, peer.by_node(), &members());
            assert!(copy.is_old_copy(), "after {restarts}");
        }
    }

    #[test]
    fn a_node_that_was_down_for_long_admits_the_newest_directory() {
        let peer = told_by(&started(1, &[7, 8]));
        let random_ids: Vec<u64> = (7..100).collect();
        for count in 2..random_ids.len() {
            assert!(peer.admits(1, started(1, &random_ids[..count]).own()));
        }
    }

    #[test]
    fn an_old_copy_remembers_that_it_is_one() {
        let mut copy = started(1, &[7]);
        copy.learn(2, told_by(&started(1, &[7, 8])).by_node(), &members());
        copy.learn(3, KnownIncarnations::new(3).by_node(), &members());
        copy.begin_next(9);
        assert!(copy.is_old_copy());
    }

    #[test]
    fn a_lifted_verdict_does_not_return_unless_the_node_was_excluded() {
        let mut peer = told_by(&started(1, &[7, 8, 9]));
        let mut copy = started(1, &[7]);
        copy.learn(2, peer.by_node(), &members());
        copy.lift_verdict();
        copy.learn(2, peer.by_node(), &members());
        assert!(!copy.is_old_copy());
        assert!(peer.admits(1, copy.own()) && peer.is_newer(1, copy.own()));

        peer.exclude(1);
        copy.learn(2, peer.by_node(), &members());
        assert!(copy.is_old_copy());
    }

    #[test]
    fn an_older_incarnation_changes_nothing() {
        let mut peer = told_by(&started(1, &[7, 8]));
        let before = peer.clone();
        peer.learn(1, started(1, &[7]).by_node(), &members());
        peer.learn(3, started(1, &[7, 9]).by_node(), &members());
        assert_eq!(peer, before);
    }

    #[test]
    fn an_excluded_node_has_no_incarnation_that_is_admitted() {
        let mut node = started(1, &[7, 8]);
        let mut leader = told_by(&node);
        leader.exclude(1);
        assert!(!leader.admits(1, node.own()));
        node.begin_next(9);
        assert!(!leader.admits(1, node.own()));
        leader.learn(1, node.by_node(), &members());
        node.learn(2, leader.by_node(), &members());
        assert!(node.is_old_copy());
    }

    #[test]
    fn the_number_of_nodes_is_bounded_and_members_come_first() {
        let others: IncarnationsByNode = (100..1000)
            .map(|id| (id, started(id, &[1]).own()))
            .collect();
        let mut node = KnownIncarnations::new(1);
        node.learn(100, &others, &members());
        assert_eq!(node.by_node().len(), NODES_MAX);
        for from in [2, 3, 5000] {
            node.learn(from, started(from, &[1]).by_node(), &members());
        }
        node.learn(200, &others, &members());
        assert_eq!(node.by_node().len(), NODES_MAX);
        for id in [1, 2, 3, 5000] {
            assert!(node.by_node().contains_key(&id), "{id}");
        }
    }
}
