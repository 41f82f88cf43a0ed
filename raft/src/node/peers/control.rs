//! The requests that nodes send each other besides Raft's: to bootstrap, to join, to compare
//! incarnations and lock tables, and to ask whether the leader is lost.
//!
//! The transport carries them without looking into them, also between nodes that belong to no
//! cluster yet. A request that does not decode is refused. Of its content a node believes only what
//! the handshake proved (the sender's id) or what it looked up itself.
//!
//! The order of variants and fields is the format: it must not change.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::lock_table::TokenFloor;
use openraft::type_config::alias::StoredMembershipOf;
use serde::{Deserialize, Serialize};
use support::codec;
use tokio::sync::oneshot;

use crate::incarnation::IncarnationsByNode;
use crate::node::config::INITIAL_MEMBERS_MAX;
use crate::state_machine::StateHash;
use crate::transport::CONTROL_BYTES_MAX;
use crate::type_config::{Peer, TypeConfig};

/// Time limit for the answer of a peer.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest address in a request, in bytes.
const ADDRESS_BYTES_MAX: usize = 280;

/// Longest `CLUSTER_PEERS` in a request, in bytes.
const INITIAL_MEMBERS_BYTES_MAX: usize = INITIAL_MEMBERS_MAX * 600;

/// A request to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks which node listens at this address.
    WhoAreYou,
    /// Asks for a promise in a bootstrap; see [`agreement`](crate::node::bootstrap::agreement).
    Promise {
        /// The attempt.
        ballot: Ballot,
        /// The sender's `CLUSTER_PEERS`, in canonical form.
        initial_members: String,
    },
    /// Asks to confirm this cluster: all initial members have promised.
    Confirm(NewCluster),
    /// Says that all initial members have confirmed the cluster.
    Decided {
        /// Its id.
        cluster: u128,
    },
    /// Asks to become a member.
    Join {
        /// The sender's addresses.
        peer: Peer,
        /// True if it has been a voter before.
        was_voter: bool,
    },
    /// Asks for a newer incarnation of the sender; see
    /// [`incarnations`](crate::node::integrity::incarnations).
    Incarnations(IncarnationNews),
    /// Reports that this leader's port refuses or that it is silent, and asks whether the receiver
    /// has lost it, too.
    Lost {
        /// The leader's term.
        term: u64,
        /// The leader's id.
        leader: u64,
    },
    /// Asks how long the receiver's disk takes for a sync. A node that can't serve refuses.
    SyncTime,
    /// Tells the sender's hash at an index, and asks for the receiver's.
    StateHash(StateHash),
    /// Passes an operator's request on; see [`relay`](crate::node::operator::relay).
    Relay(Vec<u8>),
    /// Asks whether the receiver has a leader.
    WhoLeads,
    /// Asks the receiver to prove that it leads; see [`rebuild`](crate::node::disk::rebuild).
    ProveQuorum,
}

/// An answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// To [`Request::WhoAreYou`].
    Identity(Identity),
    /// To [`Request::Promise`]: given.
    Promised {
        /// The id of the node that promises.
        id: u64,
        /// The cluster that it has confirmed before.
        confirmed: Option<NewCluster>,
    },
    /// To [`Request::Confirm`]: given.
    Confirmed {
        /// The id of the node that confirms.
        id: u64,
    },
    /// To [`Request::Decided`]: this node's log has begun.
    Begun,
    /// To [`Request::Join`].
    Join(JoinAnswer),
    /// To [`Request::Incarnations`]: the same from the answering node.
    Incarnations(IncarnationNews),
    /// To [`Request::Lost`].
    Lost {
        /// True if the answering node has lost the leader, too.
        lost: bool,
    },
    /// Not now, or never. The reason is for people.
    Refused(String),
    /// To [`Request::SyncTime`]: the median of the newest syncs, if there were enough, or the
    /// time of the last one if that is slow.
    SyncTime(Option<Duration>),
    /// To [`Request::StateHash`].
    StateHash {
        /// The id of the node that answers.
        id: u64,
        /// Its hash at that index, if it knows it.
        hash: Option<u64>,
    },
    /// To [`Request::Relay`].
    Relay(Vec<u8>),
    /// To [`Request::WhoLeads`].
    Leader(KnownLeader),
    /// To [`Request::ProveQuorum`]: a quorum has answered this leader since the request came.
    QuorumProved,
}

/// The leader as one node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KnownLeader {
    /// The node has heard of none within an election timeout.
    None,
    /// It follows another node.
    Other,
    /// It leads, and a quorum has answered it within an election timeout.
    Own,
}

/// A request that another node has passed on.
#[derive(Debug)]
pub struct RelayedRequest {
    /// The request.
    pub bytes: Vec<u8>,
    /// Takes the answer, of at most [`RELAYED_BYTES_MAX`](crate::node::RELAYED_BYTES_MAX) bytes.
    pub answer: oneshot::Sender<Vec<u8>>,
}

/// Numbers the attempts to bootstrap a cluster. The greater one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ballot {
    /// Greater than every number that the initiator knew of.
    pub(crate) number: u64,
    /// The id of the node that makes the attempt: no two nodes share a ballot.
    pub(crate) initiator: u64,
}

/// A cluster that may come to be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewCluster {
    /// The attempt in which it was named.
    pub(crate) ballot: Ballot,
    /// Its random id.
    pub(crate) id: u128,
    /// Its initial members by id, the initiator included.
    pub(crate) members: BTreeMap<u64, Peer>,
}

/// The identity of a node, as it says itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Its id.
    pub(crate) id: u64,
    /// Its client address.
    pub(crate) client: String,
    /// Its `CLUSTER_PEERS`, in canonical form.
    pub(crate) initial_members: String,
    /// The cluster that it belongs to.
    pub(crate) cluster: Option<u128>,
    /// The greatest ballot that it has promised.
    pub(crate) promised: Ballot,
    /// The floor that it was started with.
    pub(crate) token_floor: TokenFloor,
    /// The version of its program.
    pub(crate) version: String,
}

/// The answer to a node that asks to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinAnswer {
    /// The answering node does not lead; perhaps this one does.
    NotLeader(Option<Peer>),
    /// The joining node is a voter.
    Voter,
    /// It is a learner and stays one: its address belongs to no voter.
    Learner,
    /// Joining is under way or waits for something; ask again.
    Wait(String),
    /// The id of the joining node was removed and is never admitted again.
    Replaced {
        /// The term that the answering node leads.
        term: u64,
    },
}

/// The message in which two nodes compare incarnations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IncarnationNews {
    /// The id of the node that says this.
    pub(crate) id: u64,
    /// The incarnations that it knows.
    pub(crate) known: IncarnationsByNode,
    /// The newest membership that it knows.
    pub(crate) members: StoredMembershipOf<TypeConfig>,
    /// The end of its log. Only sent by a node that does not take part yet, because its log does
    /// not grow then.
    pub(crate) log: Option<LogEnd>,
}

impl IncarnationNews {
    /// Keeps only the incarnations of these nodes, and no membership.
    pub(crate) fn only(mut self, ids: &[u64]) -> Self {
        self.known.retain(|id, _| ids.contains(id));
        self.members = Default::default();
        self
    }
}

/// The end of a node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    /// The term of its vote.
    pub(crate) term: u64,
    /// The index of its newest entry.
    pub(crate) last_index: Option<u64>,
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(self).expect("plain data always encodes")
    }

    /// Reads a request. `None` if the bytes are none, or if a part is longer than it may be.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let request = codec::decode(bytes, CONTROL_BYTES_MAX).ok()?;
        let is_short = |peer: &Peer| {
            peer.client.len() <= ADDRESS_BYTES_MAX && peer.raft.len() <= ADDRESS_BYTES_MAX
        };
        let fits = match &request {
            Self::WhoAreYou | Self::Decided { .. } | Self::Lost { .. } | Self::Incarnations(_) => {
                true
            }
            Self::SyncTime | Self::StateHash(_) | Self::Relay(_) => true,
            Self::WhoLeads | Self::ProveQuorum => true,
            Self::Promise {
                initial_members, ..
            } => initial_members.len() <= INITIAL_MEMBERS_BYTES_MAX,
            Self::Confirm(NewCluster { members, .. }) => {
                members.len() <= INITIAL_MEMBERS_MAX && members.values().all(is_short)
            }
            Self::Join { peer, .. } => is_short(peer),
        };
        fits.then_some(request)
    }
}

impl Answer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(self).expect("plain data always encodes")
    }

    /// Reads an answer. `None` if the bytes are none.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes, CONTROL_BYTES_MAX).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_survive_their_encoding_and_garbage_is_none() {
        let request = Request::Promise {
            ballot: Ballot {
                number: 1,
                initiator: 7,
            },
            initial_members: "a:1=a:2".into(),
        };
        assert_eq!(Request::decode(&request.encode()), Some(request));
        assert_eq!(Request::decode(&[0xFF; 40]), None);
        assert_eq!(Request::decode(&[]), None);
    }

    #[test]
    fn an_address_that_is_too_long_is_no_request() {
        let peer = Peer {
            client: "x".repeat(1000),
            raft: "y:1".into(),
        };
        let request = Request::Join {
            peer,
            was_voter: false,
        };
        assert_eq!(Request::decode(&request.encode()), None);
    }
}
