//! The JSON types and limits of the admin API, shared by the handlers and the command line.
//!
//! | route | response |
//! |---|---|
//! | `GET /v1/status` | [`NodeStatus`] |
//! | `GET /v1/locks` | [`Locks`] |
//! | `GET /v1/jobs` | [`Jobs`](super::Jobs) |
//! | `GET /v1/history` | [`KeyHistory`](super::KeyHistory), or [`Contention`](super::Contention) |
//! | `GET /v1/top` | [`Top`] |
//! | `POST /v1/leader/transfer` | [`Transferred`] |
//!
//! Ids and hashes are text in hexadecimal: many readers of JSON keep numbers as floating point, and
//! would round them. Fields about the cluster are null in single mode.
//!
//! Claims are secrets. These types have no field for one, and everything that the endpoint shows
//! about a grant is made from them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use wire::Limit;

/// The beginning of a path that is meant for the leader.
pub const LEADER_PREFIX: &str = "/leader";

/// The end of the refusal of a request without a token.
pub const BEARER_FIELD: &str = "Authorization: Bearer TOKEN";

/// Number of locks that are listed unless the request says otherwise.
pub const LOCKS_DEFAULT: usize = 100;

/// Most locks that are listed.
pub const LOCKS_MAX: usize = 1000;

/// A member is flagged when it has not answered the leader for this long, as by the alert
/// `TicketingPeerSilent`.
pub const SILENT_MS: u64 = 5_000;

/// A node as it sees itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Version of the program.
    pub version: String,
    /// The commit that the program was built from. Null if the build does not know it.
    pub commit: Option<String>,
    /// The mode: part of a cluster, or single.
    pub mode: Mode,
    /// The node's client address.
    pub address: String,
    /// The node's id: 16 hexadecimal digits. A single server has a new one at each start.
    pub node_id: String,
    /// The cluster's id: 32 hexadecimal digits. Null before the node belongs to one.
    pub cluster_id: Option<String>,
    /// The format version in which the node writes; each member has the greatest one that it reads.
    pub format_version_written: Option<u8>,
    /// The level of the client protocol that the node offers; null if the coordinator does not
    /// answer.
    pub protocol_level: Option<u8>,
    /// The node's role in the cluster.
    pub role: Option<NodeRole>,
    /// True if the node decides on requests: always in single mode, else as the leader that may
    /// serve.
    pub active: bool,
    /// True if the node is ready, as `/readyz` says.
    pub ready: bool,
    /// The conditions that an operator should know of, by topic.
    pub notices: BTreeMap<String, String>,
    /// The current term.
    pub term: Option<u64>,
    /// Client address of the leader, as far as this node knows now.
    pub leader: Option<String>,
    /// The members of the cluster, in order of id.
    pub members: Option<Vec<MemberStatus>>,
    /// Index of the newest applied log entry.
    pub applied_index: Option<u64>,
    /// Index of the newest entry in the log.
    pub last_log_index: Option<u64>,
    /// Index of the newest entry in the newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the newest entry that was purged from the log.
    pub purged_index: Option<u64>,
    /// Cluster time, in milliseconds.
    pub cluster_time_ms: u64,
    /// The node's wall clock, in milliseconds since 1970.
    pub now_unix_ms: u64,
    /// Number of grants: a shared key counts once for each holder.
    pub active_keys: u64,
    /// How many of those are records of runs.
    pub records: u64,
    /// Number of acquires that queue on this node.
    pub waiters: u64,
    /// The last token. It counts the grants, but need not have started at 0.
    pub tokens_granted: u64,
    /// Open client connections of this node.
    pub connections: u64,
    /// The first 16 hexadecimal digits of the SHA-256 of the identities file; null without one.
    pub identities_hash: Option<String>,
    /// Hash of the state at `applied_index`: equal on all nodes that have applied the same entries.
    /// 16 hexadecimal digits.
    pub state_hash: String,
}

/// The mode of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Part of a cluster.
    Cluster,
    /// A server without others.
    Single,
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Leads, or believes so.
    Leader,
    /// Follows a leader.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Receives the log and has no vote.
    Learner,
    /// Is no member yet, or does not know of it.
    Starting,
    /// Raft has stopped.
    Stopped,
}

/// A member of a cluster, as the node that was asked sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member's id: 16 hexadecimal digits.
    pub node_id: String,
    /// The member's client address.
    pub address: String,
    /// The address at which other nodes dial it.
    pub peer_address: String,
    /// Voter or learner.
    pub kind: MemberKind,
    /// Time since it last answered, in milliseconds; only the leader knows.
    pub last_contact_ms: Option<u64>,
    /// Number of entries of the leader's log that it is not known to have; only the leader knows.
    pub lag_entries: Option<u64>,
    /// The greatest format version that it reads; null while the node that was asked does not know.
    pub format_version_read: Option<u8>,
}

/// The kind of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberKind {
    /// Has a vote.
    Voter,
    /// Only receives the log.
    Learner,
}

/// Some of the held locks, in order of key and token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locks {
    /// The locks.
    pub locks: Vec<ListedLock>,
    /// True if more locks have the same prefix.
    pub more: bool,
}

/// A grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedLock {
    /// The name of the lock.
    pub key: String,
    /// The grant's token. Readers of JSON that keep numbers as floating point round it above 2^53.
    pub token: u64,
    /// The lease of the acquire or renewal that set the deadline, in seconds.
    pub lease_seconds: u64,
    /// Time since the holder got the key, over all renewals, in milliseconds.
    pub held_ms: u64,
    /// Time until the grant ends, in milliseconds, as far as this node knows.
    pub remaining_ms: u64,
    /// Number of acquires that queue for the key on this node; only the leader has any.
    pub waiters: u64,
    /// The client that got the grant; null unless this node made it and has led ever since.
    pub holder: Option<ListedClient>,
    /// The first waiters, in the order in which they are served; only in the key's first row.
    pub queue: Vec<ListedWaiter>,
    /// The name of the holder's identity. Every node knows it, unless the grant was made before the
    /// switch to format version 2.
    pub identity: Option<String>,
    /// The holder's label and limit.
    #[serde(flatten)]
    pub terms: ListedTerms,
    /// Null unless the grant is a sticky lock or the record of a run.
    pub sticky: Option<ListedSticky>,
    /// The grant's slot; null before the switch to format version 4.
    pub slot: Option<u16>,
}

/// The part of a grant that only sticky locks and records have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSticky {
    /// The holder name.
    pub name: String,
    /// True if the grant lasts until it is released. Its `lease_seconds` and `remaining_ms` are
    /// then 2^32 - 1 seconds.
    pub endless: bool,
    /// True if it is the record of a run. Its label names the runner and the outcome.
    pub record: bool,
}

/// The label and limit of an acquire. The defaults stand for level 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedTerms {
    /// Its description of itself, which may be empty.
    pub label: String,
    /// The number of holders that it accepts: 1 is exclusive, and 1,024 shared.
    pub limit: u16,
}

/// A client that holds a lock or waits for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedClient {
    /// The name of its identity.
    pub identity: String,
    /// Its end of the connection on which it asked.
    pub address: SocketAddr,
}

/// An acquire in the queue of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedWaiter {
    /// The client that waits.
    #[serde(flatten)]
    pub client: ListedClient,
    /// Its label and limit.
    #[serde(flatten)]
    pub terms: ListedTerms,
    /// Time since it asked, in milliseconds.
    pub waited_ms: u64,
    /// Time until its wait is over, in milliseconds.
    pub remaining_ms: u64,
    /// True if it is queued ahead of ordinary waiters.
    pub urgent: bool,
    /// True if the client will repeat its request whenever `remaining_ms` has passed.
    pub endless: bool,
}

impl ListedLock {
    /// Returns true if the grant lasts until it is released.
    pub fn is_endless(&self) -> bool {
        self.sticky.as_ref().is_some_and(|sticky| sticky.endless)
    }

    /// Returns true if the grant is the record of a run.
    pub fn is_record(&self) -> bool {
        self.sticky.as_ref().is_some_and(|sticky| sticky.record)
    }

    /// Returns the holder name of a sticky lock. A record has none that a caller chose.
    pub fn name(&self) -> Option<&str> {
        let lock = self.sticky.as_ref().filter(|sticky| !sticky.record);
        lock.map(|sticky| sticky.name.as_str())
    }

    /// Returns the slot of a permit. That of an exclusive or shared lock is not worth showing.
    pub fn permit_slot(&self) -> Option<u16> {
        let has_permits = (2..Limit::SHARED.get()).contains(&self.terms.limit);
        self.slot.filter(|_| has_permits)
    }

    /// Returns the kind of grant in words: a record, or the limit of a lock.
    pub fn mode(&self) -> String {
        match self.is_record() {
            true => "record".to_owned(),
            false => self.terms.mode(),
        }
    }
}

impl fmt::Display for ListedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.identity.escape_debug(), self.address)
    }
}

impl Default for ListedTerms {
    fn default() -> Self {
        Self {
            label: String::new(),
            limit: Limit::EXCLUSIVE.get(),
        }
    }
}

impl ListedTerms {
    /// Returns the limit in words.
    pub fn mode(&self) -> String {
        match self.limit {
            limit if limit == Limit::EXCLUSIVE.get() => "exclusive".to_owned(),
            limit if limit == Limit::SHARED.get() => "shared".to_owned(),
            limit => format!("1 of {limit}"),
        }
    }
}

/// One node's picture of the service, for people. Programs read `/v1/status` and `/metrics`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Top {
    /// Two sentences about the jobs and the cluster, a problem first.
    pub summary: String,
    /// True if this node serves, hears from all members, and has no notice.
    pub healthy: bool,
    /// One sentence that names the leader.
    pub heading: String,
    /// True if the node decides on requests. Other nodes have no rates, keys and queues.
    pub active: bool,
    /// The current term; null in single mode.
    pub term: Option<u64>,
    /// Grants in each second of the last two minutes, oldest first.
    pub grants_per_second: Vec<u64>,
    /// Sentences about what needs attention: jobs, silent members, and the node's notices.
    pub warnings: Vec<String>,
    /// The jobs, those that need attention first; null if the node does not know them.
    pub jobs: Option<Panel>,
    /// The other tables, with the held locks last.
    pub panels: Vec<Panel>,
}

/// A table. Its first column names the row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Panel {
    /// The name of the table.
    pub title: String,
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The rows, with one cell for each column.
    pub rows: Vec<Vec<String>>,
    /// The number of jobs or locks that did not fit.
    pub left_out: usize,
    /// True if there are more than were counted.
    pub more: bool,
}

/// The result of a successful leadership transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transferred {
    /// Client address of the new leader.
    pub leader: String,
}
