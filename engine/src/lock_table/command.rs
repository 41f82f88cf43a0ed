//! The replicated vocabulary: what the log says, and what the lock table answers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use support::format_version::{CLAIMS, JOBS, ORDERED_RUNS, STICKY, VERSION_MIN};
use wire::{Claim, HolderName, Key, Lease, Limit, RunOutcome, Token};

use super::applicant::Applicant;
use super::run_details::{Recorded, RunDetails, Verdict, WallTime};
use super::run_extras::RunExtras;
use super::slots::Slot;
use super::tenure::{Refusal, RunCommand, StickCommand, Sticky, Tenure};

/// Cluster time: nanoseconds from 0, carried by log entries. Never a wall clock.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Stamp(pub u64);

impl Stamp {
    /// The deadline of a grant without an end. Cluster time never reaches it.
    pub const NEVER: Self = Self(u64::MAX);
}

/// The unit of replication: commands that one process hands to the log together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// A random number of the proposing process, new at every start. Only that very process acts
    /// on the outcomes.
    pub origin: u64,
    /// Counts the batches of one origin, from 1.
    pub sequence: u64,
    /// Cluster time when the last command was in the batch.
    pub stamp: Stamp,
    /// Applied in order, after `stamp` has moved the clock and ended what was due.
    pub commands: Vec<Command>,
}

impl Batch {
    /// Returns the oldest format version that has all its commands.
    pub fn version_needed(&self) -> u8 {
        self.commands
            .iter()
            .map(Command::version)
            .max()
            .unwrap_or(1)
    }
}

/// One request to the lock table. The position of a variant is its number in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Grant `key` for `lease` if it is free.
    Acquire {
        /// The lock's name.
        key: Key,
        /// How long the grant would last.
        lease: Lease,
    },
    /// Free `key` if `token` is its current token; then, if the key is free (whether this release
    /// freed it or not) and `next` is there, grant it at once to the first waiter.
    Release {
        /// The lock's name.
        key: Key,
        /// Which grant to end.
        token: Token,
        /// The first waiter's lease. Only older entries have it: a hand-over is now a release
        /// and the acquires behind it in one batch.
        next: Option<Lease>,
    },
    /// Grant `key` to `applicant` if it fits beside the holders. A grant under the same claim and
    /// a lower attempt is replaced.
    AcquireAs {
        /// The lock's name.
        key: Key,
        /// How long the grant would last.
        lease: Lease,
        /// The client.
        applicant: Arc<Applicant>,
        /// The maximum hold of its identity.
        hold_seconds_max: Option<u32>,
    },
    /// Extend a grant, if it is current.
    Renew {
        /// The lock's name.
        key: Key,
        /// The grant.
        token: Token,
        /// The claim that it must have.
        claim: Claim,
        /// How long it is to last from now on.
        lease: Lease,
        /// The maximum hold of the requester's identity.
        hold_seconds_max: Option<u32>,
    },
    /// End the grant that has `claim`.
    Withdraw {
        /// The lock's name.
        key: Key,
        /// The token that it must have, if any.
        token: Option<Token>,
        /// The claim.
        claim: Claim,
    },
    /// Extend a sticky grant, or make one of a short grant.
    Stick(Box<StickCommand>),
    /// End the sticky grant of a name.
    Unstick {
        /// The lock's name.
        key: Key,
        /// The token that it must have, if any.
        token: Option<Token>,
        /// The holder name, and the identity within which it counts.
        holder: Box<(HolderName, String)>,
    },
    /// Begin or finish a run, with [`RunDetails::LEVEL_3`].
    Run(Box<RunCommand>),
    /// An operator's [`Release`](Self::Release). It has the same effect and outcome, and exists so
    /// that the history of every node can tell the two apart.
    Force {
        /// The lock's name.
        key: Key,
        /// The grant to end.
        token: Token,
    },
    /// Begin or finish a run.
    RunWith(Box<RunCommand>, Box<RunDetails>),
    /// Remove the entry of a job. Its records and grants stay.
    Retire {
        /// The job's key.
        key: Key,
    },
    /// Begin or finish a run, with a tick, a peek or a reason.
    RunWithExtras(Box<RunCommand>, Box<RunDetails>, Box<RunExtras>),
}

impl Command {
    /// Returns the oldest format version that has this command.
    pub(crate) fn version(&self) -> u8 {
        match self {
            Self::Acquire { .. } | Self::Release { .. } => VERSION_MIN,
            Self::AcquireAs { .. } | Self::Renew { .. } | Self::Withdraw { .. } => CLAIMS,
            Self::Stick(_) | Self::Unstick { .. } | Self::Run(_) | Self::Force { .. } => STICKY,
            Self::RunWith(..) | Self::Retire { .. } => JOBS,
            Self::RunWithExtras(..) => ORDERED_RUNS,
        }
    }

    /// Returns its parts if it is a step of a run, in whichever format.
    pub fn step(&self) -> Option<(&RunCommand, RunDetails, &RunExtras)> {
        match self {
            Self::Run(run) => Some((run, RunDetails::LEVEL_3, RunExtras::NONE)),
            Self::RunWith(run, details) => Some((run, **details, RunExtras::NONE)),
            Self::RunWithExtras(run, details, extras) => Some((run, **details, extras)),
            _ => None,
        }
    }

    /// Returns the key that it is about.
    pub fn key(&self) -> &Key {
        match self {
            Self::Acquire { key, .. }
            | Self::Release { key, .. }
            | Self::AcquireAs { key, .. }
            | Self::Renew { key, .. }
            | Self::Withdraw { key, .. }
            | Self::Force { key, .. }
            | Self::Retire { key }
            | Self::Unstick { key, .. } => key,
            Self::Stick(stick) => &stick.key,
            Self::Run(run) | Self::RunWith(run, _) | Self::RunWithExtras(run, ..) => &run.job,
        }
    }
}

/// The protection of a cluster against the grants of an earlier one, which it does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenFloor {
    /// Every new token is greater than this one.
    pub token: u64,
    /// The time without grants in which the earlier cluster's leases end.
    pub quarantine_seconds: u8,
}

/// A lock given out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The grant's fencing token.
    pub token: Token,
    /// When the grant ends by itself.
    pub deadline: Stamp,
}

/// A grant, as the table keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Held {
    /// Token and deadline.
    pub(super) grant: Grant,
    /// The lease of the acquire or renewal that set the deadline.
    pub(super) lease: Lease,
    /// When the holder got the key. Neither a renewal nor a replacement changes it.
    pub(super) since: Stamp,
    /// Its holder.
    pub(super) applicant: Arc<Applicant>,
    /// `None` for an ordinary grant.
    pub(super) tenure: Option<Arc<Tenure>>,
    /// `None` before the switch to format version 4.
    pub(super) slot: Option<Slot>,
}

impl Held {
    pub(super) fn limit(&self) -> Limit {
        self.applicant.limit
    }

    pub(super) fn claim(&self) -> Option<Claim> {
        self.applicant.claim
    }

    pub(super) fn lock(&self, key: &Key) -> Lock {
        Lock {
            key: key.clone(),
            grant: self.grant,
            since: self.since,
            applicant: Arc::clone(&self.applicant),
            tenure: self.tenure.clone(),
            slot: self.slot,
        }
    }
}

/// The outcome of an attempt to take a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The key is now held under this grant.
    Granted(Grant),
    /// There is no room beside the holders, of which this is the oldest.
    Held(Grant),
    /// The claim holds the key under the same or a higher attempt.
    Repeated,
    /// The claim has held the key for its identity's maximum hold, so its grant is not replaced.
    HeldTooLong,
    /// The cap on grants is reached.
    KeysFull,
    /// Holders of an earlier cluster may still be at work; see [`TokenFloor`].
    Quarantined,
    /// The token counter has come to its end, or the batch's stamp is beyond
    /// [`STAMP_MAX`](super::STAMP_MAX): nothing can be granted any more.
    TokensExhausted,
}

/// The answer to one command. Expected refusals are data, the same on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// To an acquire.
    Acquired(Attempt),
    /// To a release whose token was the key's current one; `next` is there if the command's was.
    Released {
        /// The outcome of the first waiter's attempt.
        next: Option<Attempt>,
    },
    /// To a release with any other token; `next` is there if the command's was.
    NotCurrent {
        /// The outcome of the first waiter's attempt.
        next: Option<Attempt>,
    },
    /// To an acquire with an applicant, which comes back so that the leader keeps no second copy.
    /// A grant has a slot after the switch to format version 4.
    AcquiredAs(Attempt, Arc<Applicant>, Option<Slot>),
    /// To a renewal: the grant's deadline afterwards, if the grant is current.
    Renewed(Option<Stamp>),
    /// To a withdrawal or a release by name: the grant that it ended, if any.
    Withdrawn(Option<Token>),
    /// To a [`Command::Stick`] or a step of a run. A refusal changes nothing.
    Changed(Result<Box<Change>, Refusal>),
    /// To a [`Command::Retire`]: true if the job had an entry.
    Retired(bool),
}

impl Outcome {
    /// The end of the acquire in the command, if there was one.
    pub fn attempt(&self) -> Option<Attempt> {
        match self {
            Self::Acquired(attempt) | Self::AcquiredAs(attempt, ..) => Some(*attempt),
            Self::Released { next } | Self::NotCurrent { next } => *next,
            Self::Renewed(_) | Self::Withdrawn(_) | Self::Changed(_) | Self::Retired(_) => None,
        }
    }

    /// True if the command was a release and freed its key.
    pub fn is_released(&self) -> bool {
        matches!(self, Self::Released { .. })
    }
}

/// The effect of a [`StickCommand`] or a [`RunCommand`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The sticky grant or the record as it is now, if there is one.
    pub sticky: Option<Lock>,
    /// The job's grant with its reservation, if the requester is to do the work.
    pub reserving: Option<Lock>,
    /// The short grant or the job's grant, if it was released.
    pub released: Option<Token>,
    /// For a step of a run, except a repeated finish and a peek that finds no record.
    pub verdict: Option<Verdict>,
    /// For a begin: the id of the job's newest run, if the caller's schedule cannot have made it.
    pub misfit: Option<String>,
    /// For a peek with a tick: a caller whose clock precedes this time may be repeating the run.
    pub slow_before: Option<WallTime>,
}

/// A lock that is held, or that has just ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The lock's name.
    pub key: Key,
    /// The grant that it is (was) held under.
    pub grant: Grant,
    /// When the holder got the key.
    pub since: Stamp,
    /// Its holder; [`Applicant::unrecorded`] if the grant was made before the switch to format
    /// version 2.
    pub applicant: Arc<Applicant>,
    /// `None` for an ordinary grant.
    pub tenure: Option<Arc<Tenure>>,
    /// `None` before the switch to format version 4.
    pub slot: Option<Slot>,
}

impl Lock {
    /// Returns its name and lease, if it is a sticky grant or a record.
    pub fn sticky(&self) -> Option<&Sticky> {
        self.tenure.as_ref()?.sticky()
    }

    /// Returns the outcome of the run, if it is a record.
    pub fn outcome(&self) -> Option<RunOutcome> {
        self.recorded().map(|recorded| recorded.outcome)
    }

    /// Returns the fields of a record. One from before format version 4 has only its label.
    pub(super) fn recorded(&self) -> Option<Recorded> {
        let record = self.sticky().filter(|sticky| sticky.is_record())?;
        Some(record.recorded.unwrap_or_else(|| Recorded {
            outcome: RunOutcome::of_label(self.applicant.label()),
            attempts: 1,
            attempts_max: 1,
        }))
    }
}

/// A held lock as people look at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Key, token and deadline.
    pub lock: Lock,
    /// The lease of the acquire or renewal that set the deadline. A [sticky](Lock::sticky) grant
    /// has its own.
    pub lease: Lease,
}

/// Some of the grants, in order of key and token, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// Cluster time of that moment.
    pub now: Stamp,
    /// The locks.
    pub locks: Vec<Listed>,
    /// True if there are more that were asked for.
    pub more: bool,
}

/// A lock table at one moment, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Cluster time.
    pub now: Stamp,
    /// The number of grants: a shared key counts once for each holder.
    pub active_keys: usize,
    /// The number of sticky grants, records and reservations.
    pub sticky_grants: usize,
    /// The number of records.
    pub records: usize,
    /// How many grants were ever made, which is also the newest token.
    pub tokens_granted: u64,
    /// Equal for equal tables.
    pub state_hash: u64,
}

/// The result of applying one [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// From the batch.
    pub origin: u64,
    /// From the batch.
    pub sequence: u64,
    /// Cluster time after the batch: the greatest stamp so far.
    pub now: Stamp,
    /// Locks that ended by their lease, before the first command, in order of (deadline, token).
    pub ended: Vec<Lock>,
    /// One per command, in order.
    pub outcomes: Vec<Outcome>,
}
