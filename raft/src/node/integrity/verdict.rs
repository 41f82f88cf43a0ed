//! Verdicts: stored findings that keep a node from starting, until an operator lifts them.
//!
//! A verdict is stored in the node's data directory, so that a restart can't escape it. Lifting it
//! changes no lock and no log entry, and the checks that led to it run again after the start.

use storage::Storage;

use super::divergence;
use super::incarnations::store as incarnations;
use crate::node::error::Error;

/// A stored finding that keeps a node from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Another node knew a newer incarnation of this data directory.
    OldCopy,
    /// A majority had another lock table after the same entries.
    Diverged,
}

impl Verdict {
    /// Returns the verdicts in the data directory of a stopped node.
    pub fn stored(storage: &Storage) -> Result<Vec<Self>, Error> {
        let is_old_copy = incarnations::read(storage)?.is_old_copy();
        let has_diverged = storage.get(divergence::STORED_AS)?.is_some();
        let verdicts = [
            is_old_copy.then_some(Self::OldCopy),
            has_diverged.then_some(Self::Diverged),
        ];
        Ok(verdicts.into_iter().flatten().collect())
    }

    /// Removes this verdict from the data directory of a stopped node. Blocks on the disk.
    pub fn lift(self, storage: &Storage) -> Result<(), Error> {
        match self {
            Self::OldCopy => {
                let mut known = incarnations::read(storage)?;
                known.lift_verdict();
                incarnations::write(storage, &known)
            }
            Self::Diverged => Ok(storage.remove(divergence::STORED_AS)?),
        }
    }

    /// Returns its name in `data inspect`.
    pub fn name(self) -> &'static str {
        match self {
            Self::OldCopy => "old copy",
            Self::Diverged => "diverged",
        }
    }

    /// Returns a sentence about what is wrong with the data if the verdict is right.
    pub fn risk(self) -> &'static str {
        match self {
            Self::OldCopy => {
                "This data was found to be an old copy. If it is, it lacks grants that the node \
                 has acknowledged, and their locks and tokens can be granted twice."
            }
            Self::Diverged => {
                "This node's lock table was found to differ from the majority's. If it still \
                 does, its locks and its token counter are wrong."
            }
        }
    }
}
