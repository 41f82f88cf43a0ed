//! Collects the grants that the commands of the latest batch ended, and why. The node's history,
//! the log of past grants that operators can read, needs them. They are not part of the replicated
//! state, and nothing in the table reads them.

use wire::Key;

use super::command::{Held, Lock};

/// How a grant ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It was released by token, claim or holder name.
    Released,
    /// Its lease expired.
    Expired,
    /// Its lease expired, and could not be renewed because the holder had reached its identity's
    /// maximum hold. The table never reports this cause; the history derives it.
    MaxHold,
    /// An operator released it.
    Forced,
    /// The caller gave up its acquire. This is also the cause for a short grant that was to become
    /// sticky, but was not needed because its holder name already had the key.
    Withdrawn,
    /// A retry of the same acquire got a new token.
    Replaced,
    /// Its holder had acquired it to run a job, and has reported the end of the run.
    Finished,
}

/// A grant that a command has ended.
#[derive(Clone, Debug)]
pub struct Ending {
    /// The grant just before it ended.
    pub lock: Lock,
    /// The cause.
    pub end: End,
}

/// The endings of the latest batch, or `None` if they are not collected. The size of a batch bounds
/// the list.
#[derive(Clone, Debug, Default)]
pub(super) struct Endings(Option<Vec<Ending>>);

impl Endings {
    /// Starts collecting, unless that has already begun.
    pub(super) fn keep(&mut self) {
        self.0.get_or_insert_default();
    }

    pub(super) fn all(&self) -> &[Ending] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Empties the list for the next batch. Collecting stays on if it was on.
    pub(super) fn clear(&mut self) {
        self.0.iter_mut().for_each(Vec::clear);
    }

    /// Notes the end of a grant of `key`, if there was one.
    pub(super) fn note(&mut self, key: &Key, held: Option<Held>, end: End) {
        if let (Some(endings), Some(held)) = (&mut self.0, held) {
            let lock = Lock {
                key: key.clone(),
                grant: held.grant,
                since: held.since,
                applicant: held.applicant,
                tenure: held.tenure,
                slot: held.slot,
            };
            endings.push(Ending { lock, end });
        }
    }
}
