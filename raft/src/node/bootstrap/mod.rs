//! How empty nodes form a new cluster.
//!
//! All nodes are started with the same `CLUSTER_PEERS`, the *initial members*. The one with the
//! smallest address is the *initiator*. When all others answer it and none belongs to a cluster, an
//! operator's `ticketing bootstrap` has it make an attempt:
//!
//! 1. It asks all for a *promise*, and hears what they confirmed in earlier attempts.
//! 2. It names the new cluster and has all *confirm* it. Now the cluster is decided.
//! 3. All take its id and begin their logs with the same first entry, the initiator last. It asks
//!    for the first election.
//!
//! | module | has |
//! |---|---|
//! | [`initial_members`] | the list: its canonical form, what is wrong with it, the initiator |
//! | [`agreement`] | the rules by which no two clusters are decided (Paxos), as plain data |
//! | [`participant`] | one node's part: its stored promises, its cluster id, its log |
//! | [`request`] | the operator's request, and its answer |
//! | [`attempt`] | the side that asks |
//! | [`answers`] | the side that answers |
//!
//! # Faults that it handles
//!
//! - *Two nodes bootstrap two clusters.* Only one address is the initiator's: the smallest of
//!   `CLUSTER_PEERS`, which all nodes must have in the same form (they show it to each other, and
//!   stop at a difference). If two nodes are at that address, [`agreement`] has the argument.
//! - *An initiator that others can't reach* (its address has moved). A node gives its promise only
//!   if dialling the initiator's address reaches the initiator. Safety does not rest on it, but a
//!   leader at a wrong address would be of no use to clients.
//! - *Two cluster ids.* A node takes the id of a cluster that is decided, and no other. So no node
//!   has an id that it shares with none.
//! - *A restart in the middle.* All that was promised and confirmed is stored, and a new attempt
//!   goes on from it. That needs a new request, unless a member has the cluster's id already.
//! - *An initiator that is lost after it won the first election.* Its voters could never begin a
//!   log by themselves: Raft begins none where there is a vote. So every initial member begins its
//!   log, the initiator last, and a node without a log gives no vote ([`participant::has_log`]).
//! - *A full set of empty disks* (volumes that were not mounted). Nodes cannot tell that from a
//!   first start, and a new cluster would grant token 1 again. So each attempt needs a request,
//!   unless the initiator has `CLUSTER_BOOTSTRAP=auto`. With `never`, a node neither attempts nor
//!   promises.
//! - *Two requests at once.* One task makes all rounds of a node, one after another. A request
//!   shares a round with the other, or finds the cluster that the other has formed.
//! - *A peer belongs to a cluster.* Then there is nothing to bootstrap: the node joins it (see
//!   [`membership`](super::membership)) once it has a leader. A lone node of a lost cluster has
//!   none, so it neither attracts an empty node nor keeps it from joining the cluster that serves.
//!
//! Nothing here is in a hurry, except that all peers are usually there at once.

pub(crate) mod agreement;
pub(crate) mod answers;
pub(crate) mod attempt;
pub(crate) mod initial_members;
pub(crate) mod participant;
pub(crate) mod request;
