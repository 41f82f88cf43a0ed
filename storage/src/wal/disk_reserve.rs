//! The disk reserve: spare files that keep the log working on a full disk.
//!
//! The log is stored in *segments*, which are files of a fixed size.
//!
//! All nodes write the same log, so disks of the same size fill up at the same time. Without a
//! reserve, all nodes would then fail within milliseconds, when their logs need the next segment.
//! None could restart, because starting needs to write too.
//!
//! So the log owns [`SPARE_SEGMENTS`] more files than it needs. Each is as large as a segment, and
//! has been written in full, so that its disk blocks are allocated. A new segment is one of these
//! files under a new name, and each purge returns files to the reserve. The log therefore needs
//! space from the file system only to refill the reserve. If that fails, the node purges its log
//! early.
//!
//! A purge can free more files than the reserve needs. The log keeps those too, up to
//! [`SPARE_PLACES`] spare files in all. A new file has to be filled with zeros before it can be a
//! segment, so deleting files and creating them again would double what the disk writes.
//!
//! The reserve is *low* when half of it is used and cannot be replaced. A leader then refuses
//! acquires, and leaves the rest for releases, snapshots and a restart.
//!
//! **Writes can outpace purges,** for example while a follower catches up, or while releases
//! continue during a slow snapshot. If the writer ran out of files, it could not wait for a purge
//! to free one. A purge is itself a record, and would be stuck behind the waiting write in the
//! writer's queue.
//!
//! So entries wait before they reach Raft, until [`DiskReserve::has_room`] reports that they fit
//! into the log's unused files.
//!
//! Votes, purges and the entries that Raft creates itself do not wait. They are small, and
//! `has_room` leaves a margin for them: it ignores the free part of the segment that is being
//! written.
//!
//! The metadata and snapshot files have their full size from the first start, so they need no new
//! space either. All of this holds for file systems that write in place (ext4, XFS). A
//! copy-on-write file system (btrfs, ZFS) needs free space for every write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::padding;
use super::segment::padded_head_bytes_max;
use crate::disk::DiskFile;
use crate::error::Error;

/// Number of files in a full reserve.
pub const SPARE_SEGMENTS: usize = 8;

/// Maximum number of spare files: a full reserve, and 12 more for the segments that one purge
/// usually frees.
pub(crate) const SPARE_PLACES: usize = SPARE_SEGMENTS + 12;

/// The spare files. The one at index 3 is named `3.spare`, and `None` means that there is no such
/// file.
pub(crate) type SpareFiles = [Option<Arc<dyn DiskFile>>; SPARE_PLACES];

/// The state of the disk reserve. The log updates it, and any thread may read it.
#[derive(Debug)]
pub struct DiskReserve {
    segment_bytes: u64,
    block_bytes: usize,
    /// The number of spare files.
    spares: AtomicU64,
    /// True if a file has been set aside as the next segment. That file is no longer a spare.
    prepared: AtomicBool,
    /// Bytes of the records that are submitted and not written yet, with their padding.
    unwritten: AtomicU64,
    /// True if the last attempt to create a spare file failed.
    stuck: AtomicBool,
    disk_free_bytes: AtomicU64,
}

impl DiskReserve {
    pub(crate) fn new(
        segment_bytes: u32,
        block_bytes: usize,
        spares: usize,
        disk_free_bytes: u64,
    ) -> DiskReserve {
        DiskReserve {
            segment_bytes: segment_bytes.into(),
            block_bytes,
            spares: AtomicU64::new(spares as u64),
            prepared: AtomicBool::new(false),
            unwritten: AtomicU64::new(0),
            stuck: AtomicBool::new(false),
            disk_free_bytes: AtomicU64::new(disk_free_bytes),
        }
    }

    /// Updates the number of spare files.
    pub(crate) fn set_spares(&self, spares: usize) {
        self.spares.store(spares as u64, Ordering::SeqCst);
    }

    /// Records whether the next segment is prepared. Its file must not also be counted as a spare.
    pub(crate) fn set_prepared(&self, prepared: bool) {
        self.prepared.store(prepared, Ordering::SeqCst);
    }

    /// Returns the maximum space that a write of `bytes` bytes of records takes, with padding.
    fn padded(&self, bytes: usize) -> u64 {
        (bytes + padding::RECORD_BYTES).next_multiple_of(self.block_bytes) as u64
    }

    /// Counts the records of a request that was submitted.
    pub(crate) fn add_unwritten(&self, bytes: usize) {
        self.unwritten
            .fetch_add(self.padded(bytes), Ordering::SeqCst);
    }

    /// Counts the records of a request that was written.
    pub(crate) fn remove_unwritten(&self, bytes: usize) {
        self.unwritten
            .fetch_sub(self.padded(bytes), Ordering::SeqCst);
    }

    /// Returns true while submitted records are not durable yet.
    pub fn has_unwritten(&self) -> bool {
        self.unwritten.load(Ordering::SeqCst) > 0
    }

    /// Returns true if `entry_bytes` of entries fit after everything that has been submitted,
    /// without a new file. The caller must include entries that it has admitted but that Raft may
    /// not have submitted yet.
    pub fn has_room(&self, entry_bytes: usize) -> bool {
        // The writer may run between these reads. It uses up a file before it subtracts the bytes
        // that it wrote there from `unwritten`. So read `unwritten` first and the files afterwards:
        // a race can then only underestimate the room.
        let bytes = self.padded(entry_bytes) + self.unwritten.load(Ordering::SeqCst);
        let prepared = u64::from(self.prepared.load(Ordering::SeqCst));
        let files = prepared + self.spares.load(Ordering::SeqCst);
        // Count the bytes twice, because a record never spans two segments. If a record of 100 KB
        // finds 99 KB left in a segment, those stay unused, so the record costs almost 200 KB. Each
        // segment also loses room to its first record, the head.
        2 * bytes <= files * (self.segment_bytes - padded_head_bytes_max(self.block_bytes) as u64)
    }

    /// Returns the size of a segment in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// Records the result of the latest attempt to create a spare file. Logs the first failure, and
    /// the first success after it.
    pub(crate) fn note_attempt(&self, error: Option<&Error>) {
        let was_stuck = self.stuck.swap(error.is_some(), Ordering::Relaxed);
        match error {
            Some(error) if !was_stuck => tracing::warn!(
                %error,
                "the log's reserve can't be filled up; make room on the disk"
            ),
            None if was_stuck => tracing::info!("the log's reserve is being filled up again"),
            _ => {}
        }
    }

    pub(crate) fn set_disk_free_bytes(&self, bytes: u64) {
        self.disk_free_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the current size of the reserve in bytes. Spare files beyond a full reserve are not
    /// counted.
    pub fn bytes(&self) -> u64 {
        (self.spares.load(Ordering::Relaxed) * self.segment_bytes).min(self.bytes_wanted())
    }

    /// Returns the bytes of a full reserve.
    pub fn bytes_wanted(&self) -> u64 {
        SPARE_SEGMENTS as u64 * self.segment_bytes
    }

    /// Returns the free space that the file system offers this process. The value is at most a few
    /// seconds old.
    pub fn disk_free_bytes(&self) -> u64 {
        self.disk_free_bytes.load(Ordering::Relaxed)
    }

    /// Returns true while a part of the reserve is used and the disk has no room to replace it.
    pub fn is_short(&self) -> bool {
        self.stuck.load(Ordering::Relaxed) && self.bytes() < self.bytes_wanted()
    }

    /// Returns true while at least half of the reserve is used, and the disk has no room to replace
    /// it.
    pub fn is_low(&self) -> bool {
        self.is_short() && self.bytes() * 2 <= self.bytes_wanted()
    }
}
