//! Finds corruption in the files of a running store, and repairs it by rewriting the data.
//!
//! Handles: *corruption that goes unnoticed.* A running node reads almost nothing from its disk. So
//! files can decay on one node after another, and that would show only when all nodes restart
//! together.
//!
//! A repair never has to guess, because the running process has all its state in memory. It writes
//! that state again through the ordinary writes, each of which survives a power cut at any point.
//! It never patches corrupt bytes in place, but makes them obsolete:
//!
//! | corrupt part | is obsolete after |
//! |---|---|
//! | metadata, watermark | the next generation of the metadata |
//! | snapshot | the next snapshot |
//! | segment | a new segment, whose head has the vote, and the purge that follows the next snapshot |
//!
//! If the node crashes before that, the corruption remains, and the store refuses to open.

use crate::data_directory::DataDirectory;
use crate::error::Error;

/// A part of a data directory that is verified in one step.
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
