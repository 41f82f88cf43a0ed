//! Finds damage in the files of a running store, and makes the damaged bytes unnecessary.
//!
//! **Fault: cold damage.** A running node reads next to nothing from its disk. So files can decay
//! on one node after the other, and show it only when all nodes restart together.
//!
//! **Why a repair guesses nothing.** The running process has all of its state in memory. A repair
//! writes that state again by the ordinary writes, each of which survives a power cut at any step,
//! and never changes damaged bytes in place:
//!
//! | part | is unnecessary after |
//! |---|---|
//! | metadata, watermark | the next generation of the metadata |
//! | snapshot | the next snapshot |
//! | segment | a new segment, whose head has the vote, and a purge behind the next snapshot |
//!
//! A crash before that leaves the damage, and the start refuses it.

use crate::data_directory::DataDirectory;
use crate::error::Error;

/// A part of a data directory that is verified at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredPart {
    /// The metadata and the watermark.
    Metadata,
    /// The current snapshot.
    Snapshot,
    /// The segment of the log with this number.
    Segment(u64),
}

impl DataDirectory {
    pub(crate) fn parts(&self) -> Vec<StoredPart> {
        let mut parts = vec![StoredPart::Metadata, StoredPart::Snapshot];
        parts.extend(self.wal.segments().into_iter().map(StoredPart::Segment));
        parts
    }

    pub(crate) fn verify(&self, part: StoredPart) -> Result<(), Error> {
        match part {
            StoredPart::Metadata => self.metadata.verify().and(self.wal.verify_watermark()),
            StoredPart::Snapshot => self.snapshots.verify(),
            StoredPart::Segment(number) => self.wal.verify(number),
        }
    }

    pub(crate) fn begin_repair(&self, part: StoredPart) -> Result<(), Error> {
        match part {
            StoredPart::Metadata => self.metadata.change(|_| Ok(())),
            StoredPart::Snapshot => Ok(()),
            StoredPart::Segment(number) => self.wal.abandon(number),
        }
    }
}
