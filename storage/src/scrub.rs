//! Finds corruption in the files of a running store, and repairs it by rewriting the data.
//!
//! A running node reads almost nothing from its disk. So without this check, files could decay on
//! one node after another, and the damage would show only when all nodes restart together.
//!
//! A repair never has to guess, because the running process has all its state in memory. It writes
//! that state again through the ordinary writes, each of which survives a power cut at any point.
//! It never patches corrupt bytes in place, but makes them obsolete:
//!
//! | corrupt part | it is no longer needed after |
//! |---|---|
//! | the metadata, or the watermark, which records how far the log is durable | the metadata is written again, which also rewrites the watermark |
//! | the snapshot | the next snapshot is written |
//! | a segment of the log | the log has moved to a new segment, whose first record repeats the vote, and the next snapshot has allowed the old entries to be purged |
//!
//! If the node crashes before the repair is complete, the corruption remains, and the store refuses
//! to open.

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
    /// Returns all parts that a restart would read.
    pub(crate) fn parts(&self) -> Vec<StoredPart> {
        let mut parts = vec![StoredPart::Metadata, StoredPart::Snapshot];
        parts.extend(self.wal.segments().into_iter().map(StoredPart::Segment));
        parts
    }

    /// Reads `part` from the disk, and returns an error if it is corrupt.
    pub(crate) fn verify(&self, part: StoredPart) -> Result<(), Error> {
        match part {
            StoredPart::Metadata => self.metadata.verify().and(self.wal.verify_watermark()),
            StoredPart::Snapshot => self.snapshots.verify(),
            StoredPart::Segment(number) => self.wal.verify(number),
        }
    }

    /// Does the store's share of repairing `part`. For a snapshot or a segment, the caller must
    /// then take a new snapshot, and for a segment also purge the log.
    pub(crate) fn begin_repair(&self, part: StoredPart) -> Result<(), Error> {
        match part {
            // A change that alters nothing still writes the metadata and the watermark again.
            StoredPart::Metadata => self.metadata.change(|_| Ok(())),
            // Only the state machine can produce a new snapshot.
            StoredPart::Snapshot => Ok(()),
            StoredPart::Segment(number) => self.wal.abandon(number),
        }
    }
}
