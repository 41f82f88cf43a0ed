//! The stored types and commands for sticky grants and runs. Their rules are in `sticky` and
//! `runs`.

use serde::{Deserialize, Serialize};
use wire::{Claim, HolderName, Key, Label, RECORD_HOLDER, RunStep, StickyLease, Token};

use super::run_details::Recorded;

/// The part of a grant that makes it sticky, or that reserves room for a run's record.
///
/// The table has a limited number of *places*, and each tenure takes one.
///
/// Snapshots store a variant by its index, so never reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tenure {
    /// The grant belongs to a name.
    Sticky(Sticky),
    /// The grant is an ordinary one on a job's key, and its holder has begun a run. It keeps a
    /// place for that run's record, which will have this key.
    Reserving(Key),
}

/// The terms of a sticky grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sticky {
    /// The holder name to which it belongs. The same name under another identity is another holder.
    pub holder: HolderName,
    /// The lease that last set its deadline.
    pub lease: StickyLease,
    /// For a record: the claim and the step that wrote it last. If a client misses the reply and
    /// sends that step again, these identify the repeat, so that it is not counted twice.
    pub(super) writer: Option<(Claim, RunStep)>,
    /// For a record: the run's outcome and attempts. `None` for a sticky lock, and for a record
    /// from before format version 4.
    ///
    /// Serde skips this field, so that the encoding of version 3 stays the same. A snapshot stores
    /// it in a separate list.
    #[serde(skip)]
    pub(super) recorded: Option<Recorded>,
}

impl Sticky {
    /// Returns true if it is the record of a run. All records have the same holder name.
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

    /// Removes the claim that a record remembers. A restore from a backup removes all claims.
    pub(super) fn forget_claim(&mut self) {
        if let Self::Sticky(sticky) = self {
            sticky.writer = None;
        }
    }
}

/// Extends the sticky grant of a holder name. If the name has none, converts the client's ordinary,
/// short grant into one.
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
    /// The token and claim of the short grant to convert. If the name already holds the key, the
    /// short grant is released instead.
    pub short: Option<(Token, Claim)>,
    /// The new label, if any.
    pub label: Option<Label>,
    /// The longest time for which the identity may keep the key, counted from when it got the key.
    pub hold_seconds_max: Option<u32>,
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCommand {
    /// The step.
    pub step: RunStep,
    /// The job's key.
    pub job: Key,
    /// The token of the grant by which the client holds the job's key.
    pub token: Token,
    /// The claim that the grant must have.
    pub claim: Claim,
    /// The requester's identity.
    pub identity: String,
    /// The record's key, `JOB@ID`.
    pub record: Key,
    /// The record's lease: how long the run is remembered.
    pub remember: StickyLease,
    /// The record's label.
    pub label: Label,
    /// A bound on the record's lease. Current leaders always send `None`. Version 0.2.0 of the
    /// server sent the identity's maximum hold, and the field remains so that its log entries
    /// replay as they did.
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
    /// The client has no grant to act on: the grant that the command names is not current. For a
    /// `StickCommand`, the name does not hold the key either.
    ///
    /// A batch whose stamp is beyond [`STAMP_MAX`](super::STAMP_MAX) also refuses both commands
    /// with this reason.
    Ended,
    /// The command needs a place, and none is left for it. Sticky locks may use more places than
    /// runs, so a lock can still succeed when a run is refused.
    StickyLimit,
    /// The record cannot be written. Its key is held as a lock, or the cap on grants is reached, or
    /// the tokens are exhausted.
    Blocked,
}
