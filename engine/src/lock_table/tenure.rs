//! The stored types and commands for sticky grants and runs. Their rules are in `sticky` and
//! `runs`.

use serde::{Deserialize, Serialize};
use wire::{Claim, HolderName, Key, Label, RECORD_HOLDER, RunStep, StickyLease, Token};

use super::run_details::Recorded;

/// The part of a grant that makes it sticky, or that reserves room for a run's record. Each takes
/// one of the limited places. Snapshots store a variant by its position, so never reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tenure {
    /// The grant belongs to a name.
    Sticky(Sticky),
    /// The grant is an ordinary one, and keeps room for the record with this key.
    Reserving(Key),
}

/// The terms of a sticky grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sticky {
    /// The name to which it belongs, within the identity of its applicant.
    pub holder: HolderName,
    /// The lease that last set its deadline.
    pub lease: StickyLease,
    /// For a record: the claim and the step that wrote it last. They identify a retry of that step.
    pub(super) writer: Option<(Claim, RunStep)>,
    /// For a record written after the switch to format version 4. A snapshot stores it separately.
    #[serde(skip)]
    pub(super) recorded: Option<Recorded>,
}

impl Sticky {
    /// Returns true if it is the record of a run.
    pub fn is_record(&self) -> bool {
        self.holder.as_str() == RECORD_HOLDER
    }
}

impl Tenure {
    /// Returns the terms, unless it is a reservation.
    pub fn sticky(&self) -> Option<&Sticky> {
        match self {
            Self::Sticky(sticky) => Some(sticky),
            Self::Reserving(_) => None,
        }
    }

    pub(super) fn forget_claim(&mut self) {
        if let Self::Sticky(sticky) = self {
            sticky.writer = None;
        }
    }
}

/// Extends the grant of a name, or converts a short grant into one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StickCommand {
    /// The lock's name.
    pub key: Key,
    /// The name to which the grant belongs.
    pub holder: HolderName,
    /// The requester's identity.
    pub identity: String,
    /// The new lease, counted from this batch. `None` reuses the grant's stored lease.
    pub lease: Option<StickyLease>,
    /// The short grant to convert, or to release if the name holds the key.
    pub short: Option<(Token, Claim)>,
    /// The new label, if any.
    pub label: Option<Label>,
    /// The maximum hold of the identity.
    pub hold_seconds_max: Option<u32>,
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCommand {
    /// The step.
    pub step: RunStep,
    /// The job's key.
    pub job: Key,
    /// The token of the runner's grant of that key.
    pub token: Token,
    /// The claim that the grant must have.
    pub claim: Claim,
    /// The requester's identity.
    pub identity: String,
    /// The record's key.
    pub record: Key,
    /// The record's lease.
    pub remember: StickyLease,
    /// The record's label.
    pub label: Label,
    /// A bound on the record's lease. Only release 0.2.0 writes one: the identity's maximum hold.
    pub hold_seconds_max: Option<u32>,
}

impl RunCommand {
    /// Returns the run's id, which ends the record's key.
    pub fn id(&self) -> &str {
        self.record.as_str().rsplit('@').next().unwrap_or_default()
    }
}

/// The reason why a [`StickCommand`] or a [`RunCommand`] changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The name does not hold the key, and the grant in the command is not current.
    Ended,
    /// All places that the command may fill are taken.
    StickyLimit,
    /// The record cannot be granted: its key is held as a lock, or there is no key or token left.
    Blocked,
}
