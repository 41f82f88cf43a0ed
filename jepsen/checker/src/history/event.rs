//! The events that are written down, and what they consist of.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::level3::{OnceEvent, StickyEvent};
use super::level4::{JobEvent, JobReport, SlotEvent};
use super::name::Name;

/// Nanoseconds of a millisecond.
pub const MS: u64 = 1_000_000;

/// Nanoseconds of a second.
pub const S: u64 = 1000 * MS;

/// The client that asks for every key when all is healed.
pub const LAST_CLIENT: u32 = 0;

/// Number of a call.
pub type OpId = u64;

/// Something that happened, other than a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// In nanoseconds since the run began.
    pub at: u64,
    pub kind: EventKind,
}

/// The kinds of events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The first line.
    Run(RunInfo),
    /// The server sent a reply to no request.
    Stray { session: u64, frame: String },
    /// A client used the register behind its lock.
    Store(RegisterAccess),
    /// A watcher believed that a key has these holders.
    Saw(Sighting),
    /// A leader answered a witness.
    Probe(Probe),
    /// A caller did or learned something about a key with sticky locks.
    Sticky(StickyEvent),
    /// A caller did or learned something about the run of a job.
    Once(OnceEvent),
    /// A caller learned its slot.
    Slot(SlotEvent),
    /// A runner of the workload `jobs` did or learned something.
    Job(JobEvent),
    /// A node was asked for the state of all jobs.
    Jobs(JobReport),
    /// A call begins that may take tokens, and is not written down as an operation.
    Unlisted,
    /// These clients send nothing more, and their connections were not closed.
    Vanished { clients: Range<u32> },
    /// A fault began.
    Began(FaultBegan),
    /// A fault was taken back.
    Ended(FaultEnded),
    /// Another node leads, as seen from outside; `None`: no node does.
    Leader { node: Option<String> },
    /// A node was asked for its state.
    Status(NodeStatus),
    /// A node's process ended by itself, or panicked.
    Died { node: String, how: String },
    /// A node's data was damaged. The node may end by itself now, or has to.
    Damaged {
        node: String,
        damage: Damage,
        place: String,
    },
    /// How many snapshots of a leader a node has installed in all its processes.
    Installed { node: String, snapshots: u64 },
    /// A timer of the clients' process fired so many nanoseconds late: the machine was busy.
    Stalled { late: u64 },
    /// An operator has moved the token counter up to this token.
    TokenFloor { token: u64 },
    /// All faults were taken back and all nodes run.
    Healed,
    /// A node has not attended to one of its ports from `since` until now.
    Unresponsive { node: String, since: u64 },
}

/// How a run was started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunInfo {
    /// Makes the run repeatable as far as processes allow.
    pub seed: u64,
    /// How many nodes.
    pub nodes: u16,
    /// True if clients used TLS.
    pub tls: bool,
    /// The election timeout of the nodes, in milliseconds.
    pub election_ms: u64,
    /// Settings of the nodes by environment variable; the others had their defaults.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The faults that were to happen.
    pub faults: Vec<String>,
    /// The workloads that ran.
    pub workloads: Vec<String>,
    /// The command that repeats the run.
    pub repeat: String,
}

impl RunInfo {
    /// Returns a setting that is a number; `None` if it had its default.
    pub fn setting(&self, name: &str) -> Option<u64> {
        self.settings.get(name)?.parse().ok()
    }

    /// Puts it into words.
    pub fn text(&self) -> String {
        let settings = self.settings.iter();
        let settings: Vec<String> = settings
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        format!(
            "seed {}, {} nodes, {} TLS, {}\n  faults: {}",
            self.seed,
            self.nodes,
            if self.tls { "with" } else { "without" },
            settings.join(" "),
            self.faults.join(" "),
        )
    }
}

/// Which kind of client made a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientKind {
    /// The product's client, which routes and retries.
    Official,
    /// A client that speaks the protocol and does neither.
    Raw,
    /// A caller of the HTTP API. The node that it calls routes and retries.
    Http,
}

/// The fields that later levels add to an acquire. Every acquire at level 1 has the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The number of holders that it accepts, itself included.
    pub limit: u16,
    /// The number of its claim, which is also its label. 0 if it has none, or if the official
    /// client may have sent it at either level.
    pub claim: u32,
    /// 0 for the official client, which does not reveal its attempts.
    pub attempt: u8,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub urgent: bool,
}

impl Default for Terms {
    fn default() -> Self {
        Self {
            limit: 1,
            claim: 0,
            attempt: 0,
            urgent: false,
        }
    }
}

impl Terms {
    /// The limit of a reader.
    pub const SHARED: u16 = 1024;

    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// A lock.
    Acquire {
        key: Name,
        wait_s: u8,
        lease_s: u8,
        by: ClientKind,
        /// The node that was asked; empty for the official client.
        #[serde(default, skip_serializing_if = "Name::is_empty")]
        node: Name,
        /// The number of the raw client's session; 0 for the official client.
        #[serde(default)]
        session: u64,
        #[serde(default, skip_serializing_if = "Terms::is_default")]
        terms: Terms,
    },
    /// The end of a grant.
    Release {
        key: Name,
        token: u64,
        by: ClientKind,
    },
    /// The extension of a grant.
    Renew {
        key: Name,
        token: u64,
        lease_s: u8,
        /// As in [`Terms`].
        claim: u32,
        by: ClientKind,
        /// True if a ticket renews itself. The call then spans the time from one extension to the
        /// next, and a request may have been sent just before it.
        automatic: bool,
        /// As in an acquire.
        node: Name,
    },
    /// The end of whatever a claim holds or waits for.
    Withdraw {
        key: Name,
        claim: u32,
        /// If not 0, only this grant ends.
        token: u64,
        by: ClientKind,
        node: Name,
    },
}

impl Call {
    /// Returns the lock's name.
    pub fn key(&self) -> &str {
        match self {
            Self::Acquire { key, .. }
            | Self::Release { key, .. }
            | Self::Renew { key, .. }
            | Self::Withdraw { key, .. } => key,
        }
    }

    /// Returns the kind of client that made it.
    pub fn by(&self) -> ClientKind {
        match self {
            Self::Acquire { by, .. }
            | Self::Release { by, .. }
            | Self::Renew { by, .. }
            | Self::Withdraw { by, .. } => *by,
        }
    }

    /// Returns the node that was asked; empty if that is not recorded.
    pub fn node(&self) -> &str {
        match self {
            Self::Acquire { node, .. } | Self::Renew { node, .. } | Self::Withdraw { node, .. } => {
                node
            }
            Self::Release { .. } => "",
        }
    }

    /// Returns true for an urgent acquire.
    pub fn is_urgent(&self) -> bool {
        self.terms().is_some_and(|terms| terms.urgent)
    }

    /// Returns the terms of an acquire.
    pub fn terms(&self) -> Option<Terms> {
        match self {
            Self::Acquire { terms, .. } => Some(*terms),
            _ => None,
        }
    }
}

/// An answer of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// `A` or `g`.
    Granted {
        token: u64,
        /// Until when the lock was promised: by a ticket, by `waited_ms`, or by `lease_ms`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        valid_until: Option<u64>,
    },
    /// `R`, or a `d` that ended a grant.
    Released,
    /// `N`, `b ended`, or a `d` that ended no grant.
    NotCurrent,
    /// `k`, with the time until which the lock was promised.
    Renewed { valid_until: u64 },
}

/// Why a call was surely not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// `T`, or the official client's `Timeout`.
    TimedOut,
    /// `B`, or `b` for a limit, the quarantine or a full disk.
    Busy,
    /// `b repeated`.
    Repeated,
    /// `b superseded`.
    Superseded,
    /// `b held_by_name`.
    HeldByName,
    /// It needs a level that the node did not offer.
    Unsupported,
    /// `M`.
    Moved,
    /// `E no_leader`.
    NoLeader,
    /// `E not_active`.
    NotActive,
    /// No byte of it was sent.
    Unsent,
    /// The official client found no leader that took it in time.
    Unserved,
}

/// Why it is not known what became of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnknownReason {
    /// The connection broke, or was closed by the server.
    Lost,
    /// The connection stood, and no answer came long after one was due.
    Silent,
    /// The client went away on purpose.
    Vanished,
    /// The caller of the official client dropped its future.
    Cancelled,
    /// The official client does not know, or has released a grant that came too late.
    Indeterminate,
    /// The official client got a grant of which nothing was left, and releases it.
    GivenBack,
    /// The official client failed with an error that no fault explains, such as a broken protocol.
    Unexpected,
    /// The session was refused. Any call but an acquire may have been done nevertheless.
    Refused,
    /// A lease expired before its renewal or its release was answered.
    Expired,
    /// The run ended.
    Open,
}

/// The holders of a key, as a watcher knew them at the time of the event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    pub key: Name,
    /// The node that was asked; empty for the official client.
    pub node: Name,
    /// The start of the watcher's newest poll. For the official client: the earliest possible one.
    pub since: u64,
    /// The token of each holder, and the number of the claim in its label; 0 for no label.
    pub holders: Vec<(u64, u32)>,
}

/// A request of a witness that was committed and answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The clients that share the witness's process and network.
    pub clients: Range<u32>,
    pub node: String,
    /// False if no new connection was served, and the witness used an older one.
    pub is_new_connection: bool,
    /// How many probes this node had answered since the last one that failed.
    pub served_before: u32,
}

/// Use of a register behind a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterAccess {
    /// True if the register refuses tokens less than one that it has seen.
    pub fenced: bool,
    /// Which register.
    pub name: String,
    /// True for a write.
    pub write: bool,
    /// Under which token.
    pub token: u64,
    /// The value that was read, or was to be written.
    pub value: u64,
    /// True if the register took it.
    pub accepted: bool,
}

/// The beginning of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultBegan {
    /// Number of the fault in this run.
    pub fault: u64,
    /// The name that `--faults` knows it by.
    pub kind: String,
    /// How the nodes were chosen that are hit.
    #[serde(alias = "what")]
    pub aim: String,
    /// The nodes that are hit.
    pub targets: Vec<String>,
    /// The node that led then.
    pub leader: Option<String>,
}

/// The end of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultEnded {
    /// Number of the fault in this run.
    pub fault: u64,
    /// How often it was seen from outside to happen: packets dropped, processes gone.
    pub evidence: u64,
    /// The things that were counted.
    pub counted: String,
}

/// Damage that is done to a node or its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Damage {
    /// An old copy was put in its place. The node has to refuse it.
    OldCopy,
    /// One bit of a file was changed. The node may refuse its data.
    ChangedBit,
    /// Every access fails. The node may end.
    FailedDisk,
    /// One of its tasks has panicked at a failpoint. The node has to end.
    Panic,
}

/// A node's state, as it says itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its client address.
    pub node: String,
    /// The id of its cluster, in a run with several. Each has terms and indexes of its own.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    pub term: u64,
    /// `leader`, `follower`, ...
    pub role: String,
    /// True if it names itself as the leader, which it may only while it has a quorum.
    #[serde(default)]
    pub names_itself: bool,
    /// Index of the newest entry that it applied.
    pub applied: u64,
    /// Index of the newest entry in its newest snapshot.
    pub snapshot: Option<u64>,
    /// The hash of its state after `applied`.
    pub state_hash: String,
    /// The format version that it writes; 0 if unknown.
    #[serde(default)]
    pub format_version: u8,
}
