//! The lock table's input and output: the commands in the log, and their outcomes.
//!
//! A log entry must decode and replay exactly as it was first applied, so a command never changes
//! once it has shipped. A new field needs a new variant, in a new format version. That is why there
//! are two commands for an acquire, and three for a step of a run:
//!
//! | format version | adds |
//! |---|---|
//! | 1 | `Acquire`, `Release` |
//! | 2 | `AcquireAs`, which names the client; `Renew`, `Withdraw` |
//! | 3 | `Stick`, `Unstick`, `Force`, `Run` |
//! | 4 | `RunWith`, which adds due times, attempts and outcomes; `Retire` |
//! | 5 | `RunWithExtras`, which adds ticks, peeks and reasons |
//!
//! A run's *tick* is the time for which it was scheduled. A *peek* is a begin that only asks
//! whether the run has a record. [`Command::step`] converts the three commands for a step into one
//! form.
//!
//! Several commands carry a *maximum hold*: the longest time for which the client's identity may
//! keep a key. The table does not know the limits of identities, so the leader puts the number into
//! the command.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use support::format_version::{CLAIMS, JOBS, ORDERED_RUNS, STICKY, VERSION_MIN};
use wire::{Claim, HolderName, Key, Lease, Limit, RunOutcome, Token};

use super::applicant::Applicant;
use super::run_details::{Recorded, RunDetails, Verdict, WallTime};
use super::run_extras::RunExtras;
use super::slots::Slot;
use super::tenure::{Refusal, RunCommand, StickCommand, Sticky, Tenure};

/// Cluster time, in nanoseconds from 0. Log entries carry it, and it never comes from a wall clock.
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
    /// A random number that identifies the proposing process, and changes at every start. Only that
    /// process acts on the outcomes.
    pub origin: u64,
    /// The number of this batch among those of its origin, from 1.
    pub sequence: u64,
    /// Cluster time, read after the batch was complete.
    pub stamp: Stamp,
    /// Applied in order, after `stamp` has moved the clock and expired the leases that were due.
    pub commands: Vec<Command>,
}

impl Batch {
    /// Returns the oldest format version that has all the batch's commands. An empty batch needs
    /// only version 1.
    pub fn version_needed(&self) -> u8 {
        self.commands
            .iter()
            .map(Command::version)
            .max()
            .unwrap_or(1)
    }
}

/// One request to the lock table. The log stores a variant by its position, so never reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Grant `key` for `lease` if it is free.
    Acquire {
        /// The lock's name.
        key: Key,
        /// How long the grant would last.
        lease: Lease,
    },
    /// End the grant of `key` that has `token`. With `next`, then try to grant the key to the next
    /// waiter, whether or not this release freed it.
    Release {
        /// The lock's name.
        key: Key,
        /// Which grant to end.
        token: Token,
        /// The next waiter's lease. Only entries from older versions of the server have it. The
        /// coordinator proposes a handover as a release followed by separate acquires.
        next: Option<Lease>,
    },
    /// Grant `key` to `applicant` if it fits beside the holders. If the applicant's claim already
    /// holds the key under a lower attempt number, this is a retry, and the new grant replaces the
    /// old.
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
        /// The new lease, counted from this batch.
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
    /// Extend a sticky grant, or convert a short grant into one.
    Stick(Box<StickCommand>),
    /// End the sticky grant of a name.
    Unstick {
        /// The lock's name.
        key: Key,
        /// The token that it must have, if any.
        token: Option<Token>,
        /// The holder name, and the identity that the name belongs to.
        holder: Box<(HolderName, String)>,
    },
    /// Begin or finish a run. This oldest form has no details, and gets the defaults in
    /// [`RunDetails::LEVEL_3`].
    Run(Box<RunCommand>),
    /// An operator's [`Release`](Self::Release). It has the same effect and outcome, and exists so
    /// that the history of every node can tell the two apart.
    Force {
        /// The lock's name.
        key: Key,
        /// The grant to end.
        token: Token,
    },
    /// Begin or finish a run, with details such as the due time and the outcome.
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

    /// Returns the parts of a step of a run, with defaults for those that its format lacks. `None`
    /// for any other command.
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

/// Protects a new cluster that takes the place of a lost one. The new cluster does not know the
/// lost one's last grants, whose holders may still be working. So it starts its tokens above
/// theirs, and grants nothing until their leases have expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenFloor {
    /// Every new token is greater than this one.
    pub token: u64,
    /// The time for which nothing is granted, so that the earlier cluster's leases can expire.
    pub quarantine_seconds: u8,
}

/// The token and deadline of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The grant's fencing token.
    pub token: Token,
    /// When the lease expires.
    pub deadline: Stamp,
}

/// A grant, as the table keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Held {
    /// Token and deadline.
    pub(super) grant: Grant,
    /// The lease of the acquire or renewal that set the deadline.
    pub(super) lease: Lease,
    /// When the holder got the key. The maximum hold counts from here, so neither a renewal nor a
    /// retry that replaces the grant changes it.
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

/// The outcome of an acquire. (This is unrelated to the attempt *number* of a retry.)
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The key is now held under this grant.
    Granted(Grant),
    /// The key has no room. This is the grant of its oldest holder.
    Held(Grant),
    /// The request is a duplicate or was delayed: its claim already holds the key under the same or
    /// a higher attempt number.
    Repeated,
    /// The request is a retry, but its claim has already held the key for the maximum hold. The old
    /// grant stays, and is not replaced.
    HeldTooLong,
    /// The cap on grants is reached.
    KeysFull,
    /// Holders from an earlier cluster may still be working; see [`TokenFloor`].
    Quarantined,
    /// The table has run out of numbers. Either the token counter is exhausted, or the batch's
    /// stamp is beyond [`STAMP_MAX`](super::STAMP_MAX).
    TokensExhausted,
}

/// The result of one command. An expected refusal is an outcome like any other, and is the same on
/// every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a [`Command::Acquire`].
    Acquired(Attempt),
    /// A release has ended its grant.
    Released {
        /// The result for the next waiter, if the command had one.
        next: Option<Attempt>,
    },
    /// A release has named a token that does not hold the key.
    NotCurrent {
        /// The result for the next waiter, if the command had one.
        next: Option<Attempt>,
    },
    /// The result of a [`Command::AcquireAs`]. The applicant is returned so that the leader's
    /// mirror can share the table's copy. A grant has a slot from format version 4.
    AcquiredAs(Attempt, Arc<Applicant>, Option<Slot>),
    /// The result of a renewal: the grant's deadline afterwards, or `None` if it is not current.
    Renewed(Option<Stamp>),
    /// The result of a [`Command::Withdraw`] or a [`Command::Unstick`]: the grant that it ended, if
    /// any.
    Withdrawn(Option<Token>),
    /// The result of a [`Command::Stick`] or a step of a run. A refusal changes nothing.
    Changed(Result<Box<Change>, Refusal>),
    /// The result of a [`Command::Retire`]: true if the job had an entry.
    Retired(bool),
}

impl Outcome {
    /// Returns the result of the command's acquire, if it had one.
    pub fn attempt(&self) -> Option<Attempt> {
        match self {
            Self::Acquired(attempt) | Self::AcquiredAs(attempt, ..) => Some(*attempt),
            Self::Released { next } | Self::NotCurrent { next } => *next,
            Self::Renewed(_) | Self::Withdrawn(_) | Self::Changed(_) | Self::Retired(_) => None,
        }
    }

    /// Returns true if the command was a release by token, and ended its grant.
    pub fn is_released(&self) -> bool {
        matches!(self, Self::Released { .. })
    }
}

/// The effect of a [`StickCommand`] or a [`RunCommand`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The sticky grant or the record as it is now, if there is one.
    pub sticky: Option<Lock>,
    /// The job's grant, which now reserves room for the run's record. It is set only if the
    /// requester is to do the work.
    pub reserving: Option<Lock>,
    /// The token of the grant that the command has released, if any. A finish releases the job's
    /// grant. A `Stick` releases the short grant if the name already had the key.
    pub released: Option<Token>,
    /// The result of a step of a run. `None` for a `Stick`, for a finish that was sent again after
    /// it took effect, and for a peek that finds no record.
    pub verdict: Option<Verdict>,
    /// For a begin: the id of the job's newest run, if the caller's schedule cannot have produced
    /// that run. The callers then disagree about the schedule, and get a warning.
    pub misfit: Option<String>,
    /// For a peek with a tick: the time against which the leader checks the caller's wall clock. If
    /// that clock is before this time, it may be slow, and the caller may be about to repeat a run
    /// whose record has expired.
    pub slow_before: Option<WallTime>,
}

/// A lock that is held, or that has just ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The lock's name.
    pub key: Key,
    /// Its token and deadline.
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

    /// Returns the outcome and attempts, if it is a record. For a record from before format version
    /// 4, the outcome is read from its label, and there is one attempt.
    pub(super) fn recorded(&self) -> Option<Recorded> {
        let record = self.sticky().filter(|sticky| sticky.is_record())?;
        Some(record.recorded.unwrap_or_else(|| Recorded {
            outcome: RunOutcome::of_label(self.applicant.label()),
            attempts: 1,
            attempts_max: 1,
        }))
    }
}

/// A grant in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Key, token and deadline.
    pub lock: Lock,
    /// The lease of the acquire or renewal that set the deadline. For a sticky grant, use the lease
    /// in [`Lock::sticky`] instead.
    pub lease: Lease,
}

/// Some of the grants, in order of key and token, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// Cluster time of that moment.
    pub now: Stamp,
    /// The locks.
    pub locks: Vec<Listed>,
    /// True if more locks match than were listed.
    pub more: bool,
}

/// The counters and the hash of a lock table at one moment.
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
    /// The token counter, which is the highest token so far, or the token floor.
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
    /// The grants that expired before the first command, in order of deadline and token.
    pub ended: Vec<Lock>,
    /// One per command, in order.
    pub outcomes: Vec<Outcome>,
}
