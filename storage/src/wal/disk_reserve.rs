//! The disk reserve: spare segments for a time when the disk is full.
//!
//! **The fault.** The disks of equal nodes fill together. If their logs need a new file just then,
//! all nodes end within milliseconds, and none can start again, because a start writes too.
//!
//! **The answer.** The log owns [`SPARE_SEGMENTS`] files more than it needs, allocated and written
//! once, each of a segment's size. The next segment is one of them under a new name, and each purge
//! gives files back. So the log reuses its files, and takes room from the file system only to fill
//! the reserve again. When a part of the reserve cannot be replaced, the component that decides
//! about purges purges early.
//!
//! Purged segments are kept beyond that, up to [`SPARE_PLACES`] files. Each write takes a block, so
//! filling a new file with zeros for each segment would double what the disk has to write.
//!
//! The reserve is *low* when half of it is used. A leader then refuses acquires, and leaves the
//! rest for releases, snapshots and a start.
//!
//! **Writes can be faster than purges**: a follower catches up, or releases go on while a snapshot
//! is slow. The writer can't wait for a purge, which is a record behind the others in its queue. So
//! entries wait before they reach Raft, until [`DiskReserve::has_room`] says that they fit into
//! the files that the log owns. The segment that is being written does not count there. It takes
//! the small records that can't wait: votes, purges and the entries that Raft makes itself.
//!
//! The files of metadata and snapshots have their full length from the first start on, so they need
//! no room either. All of this holds for file systems that write in place (ext4, XFS). A file
//! system that copies on write (btrfs, ZFS) needs room for every write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::padding;
use super::segment::padded_head_bytes_max;
use crate::disk::DiskFile;
use crate::error::Error;

/// Number of files in a full reserve.
pub const SPARE_SEGMENTS: usize = 8;

/// Maximum number of spare files: the reserve, and the segments that one purge usually frees.
pub(crate) const SPARE_PLACES: usize = SPARE_SEGMENTS + 12;

/// The spare files, by the numbers in their names.
pub(crate) type SpareFiles = [Option<Arc<dyn DiskFile>>; SPARE_PLACES];

/// The state of the disk reserve. The log updates it, and any thread may read it.
#[derive(Debug)]
pub struct DiskReserve {
    segment_bytes: u64,
    block_bytes: usize,
    spares: AtomicU64,
    /// The next segment is prepared.
    prepared: AtomicBool,
    /// Bytes of the records that are submitted and not written yet, with their padding.
    unwritten: AtomicU64,
    /// The last attempt to make a spare file failed.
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

    /// Updates the number of files.
    pub(crate) fn set_spares(&self, spares: usize) {
        self.spares.store(spares as u64, Ordering::SeqCst);
    }

    /// Notes whether the next segment is prepared. A file must not count as a spare one as well.
    pub(crate) fn set_prepared(&self, prepared: bool) {
        self.prepared.store(prepared, Ordering::SeqCst);
    }

    /// Returns the most that a write of records with so many bytes takes.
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

    /// Returns true if entries of so many bytes fit behind all that is submitted, without a new
    /// file. The caller includes the entries that it has let pass and Raft may not have submitted.
    pub fn has_room(&self, entry_bytes: usize) -> bool {
        // Read in this order, a race with the log can only show less room than there is.
        let bytes = self.padded(entry_bytes) + self.unwritten.load(Ordering::SeqCst);
        let prepared = u64::from(self.prepared.load(Ordering::SeqCst));
        let files = prepared + self.spares.load(Ordering::SeqCst);
        // Twice, because an entry that does not fit leaves up to its own length unused.
        2 * bytes <= files * (self.segment_bytes - padded_head_bytes_max(self.block_bytes) as u64)
    }

    /// Returns the size of a segment in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// Notes the result of the last attempt to make a file.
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

    /// Returns the bytes of the reserve.
    pub fn bytes(&self) -> u64 {
        (self.spares.load(Ordering::Relaxed) * self.segment_bytes).min(self.bytes_wanted())
    }

    /// Returns the bytes of a full reserve.
    pub fn bytes_wanted(&self) -> u64 {
        SPARE_SEGMENTS as u64 * self.segment_bytes
    }

    /// Returns the bytes that the file system has left for this process. The value is some seconds
    /// old at most.
    pub fn disk_free_bytes(&self) -> u64 {
        self.disk_free_bytes.load(Ordering::Relaxed)
    }

    /// Returns true while a part of the reserve is used and the disk has no room to replace it.
    pub fn is_short(&self) -> bool {
        self.stuck.load(Ordering::Relaxed) && self.bytes() < self.bytes_wanted()
    }

    /// Returns true while that part is half of the reserve or more.
    pub fn is_low(&self) -> bool {
        self.is_short() && self.bytes() * 2 <= self.bytes_wanted()
    }
}
