//! The write-ahead log (WAL): checksummed records in numbered files, with one writer.
//!
//! The files are called *segments*, and the first record of each is its *head*. Every other record
//! is an *operation*: it saves a vote, appends an entry, truncates or purges the log, or notes what
//! is committed. An entry is *live* until it is truncated or purged. Callers submit operations to a
//! queue, with a callback that is called their *completion*.
//!
//! The WAL handles bytes and indices, and knows nothing of Raft: it does not compare votes or
//! decode entries. It guarantees the following:
//!
//! - When an operation's completion is called with `Ok`, that operation and all earlier ones are
//!   durable.
//! - After a crash, [`recovery`] returns a prefix of the operations that includes every completed
//!   one. If it cannot, it refuses the log and reports where it is corrupt.
//! - After a failed write or sync, no further operation succeeds.
//!
//! | module, in the order of their dependencies | |
//! |---|---|
//! | [`salt`] | keeps bytes that a client chose from passing as records |
//! | [`record`] | operations as bytes |
//! | [`index`] | the state of the log after some records |
//! | [`segment`] | files of records, their names and heads |
//! | [`padding`] | keeps each write out of the blocks of earlier ones |
//! | [`watermark`] | a small file that records how far the log is durable |
//! | [`disk_reserve`] | spare segments for a full disk |
//! | [`segment_pool`] | prepares and recycles segments in the background |
//! | [`loaded_segment`], [`unused_files`], [`recovery`] | open a log, and distinguish a torn write from corruption |
//! | [`layout_1`] | reads the log of the first release, for its migration |
//! | [`blocks`], [`queue`], [`recent_syncs`], [`writer`] | writes and syncs batches |

mod blocks;
mod disk_reserve;
mod index;
mod layout_1;
mod loaded_segment;
mod padding;
mod queue;
mod recent_syncs;
mod record;
mod recovery;
mod salt;
mod segment;
mod segment_pool;
#[cfg(test)]
mod simulation;
mod unused_files;
mod watermark;
mod writer;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use support::format_version::WrittenVersion;
use support::machine;

use crate::disk::Directory;
use crate::error::Error;
use crate::failure::Failure;
use blocks::BlockWriter;
use index::{Position, WalState};
use loaded_segment::{Beginning, LoadedSegment};
use queue::WriteQueue;
use segment::Segment;
use segment_pool::SegmentPool;
use writer::{LiveSegments, Writer};

pub use disk_reserve::{DiskReserve, SPARE_SEGMENTS};
pub(crate) use layout_1::OldLog;
pub(crate) use queue::{Completion, WriteRequest};
pub use recent_syncs::RecentSyncs;
pub(crate) use record::{NumberedVote, Op, SMALL_BYTES_MAX};
pub(crate) use recovery::{create, is_used};
pub(crate) use segment::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
pub(crate) use watermark::WatermarkFile;
pub use writer::LogMetrics;

/// An open log. Dropping it writes the rest of the queue and stops its threads.
pub(crate) struct Wal {
    store_id: u128,
    directory: Arc<dyn Directory>,
    segment_bytes: u32,
    queue: Arc<WriteQueue>,
    /// The positions of the live entries and their segments, which the writer keeps up to date.
    live: Arc<Mutex<LiveSegments>>,
    watermark: Arc<Mutex<WatermarkFile>>,
    metrics: Arc<LogMetrics>,
    reserve: Arc<DiskReserve>,
    /// The state that recovery found at startup.
    recovered: WalState,
    /// The writer's thread. `None` in a simulation, which runs everything on one thread.
    thread: Option<JoinHandle<()>>,
    /// In a simulation, the writer that [`Wal::step`] runs. `None` otherwise, and after a failed
    /// write.
    writer: Mutex<Option<Writer>>,
}

impl std::fmt::Debug for Wal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wal")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

/// The location of an entry, from which it can be read without holding a lock.
#[derive(Debug)]
pub(crate) struct EntryLocation {
    position: Position,
    segment: Arc<Segment>,
    path: PathBuf,
}

impl Wal {
    /// Recovers the log of a store and starts its threads. `segment_bytes` is the size of new
    /// segments, between [`SEGMENT_BYTES_MIN`] and [`SEGMENT_BYTES_MAX`]; `version` is the format
    /// version of new records.
    pub(crate) fn open(
        directory: Arc<dyn Directory>,
        store_id: u128,
        segment_bytes: u32,
        version: WrittenVersion,
        failure: Failure,
    ) -> Result<Wal, Error> {
        let log = recovery::open(&*directory, store_id, segment_bytes)?;
        let newest = log.segments.last_key_value().expect("recovery found one").1;
        let segment = Arc::clone(newest);
        let blocks = BlockWriter::open(&*directory, &segment);
        let recovered = log.index.state().clone();
        let threads_failed = |error| Error::io("start threads for", &directory.path(""), error);
        let pool = SegmentPool::start(
            Arc::clone(&directory),
            segment_bytes,
            log.spares,
            log.prepared,
        )
        .map_err(threads_failed)?;
        let reserve = pool.reserve();
        let queue = Arc::new(WriteQueue::new(failure, Arc::clone(&reserve)));
        let live = Arc::new(Mutex::new(LiveSegments {
            index: log.index,
            segments: log.segments,
            abandoned: 0,
        }));
        let watermark = Arc::new(Mutex::new(log.watermark));
        let metrics = Arc::new(LogMetrics::default());
        let mut writer = Writer {
            directory: Arc::clone(&directory),
            store_id,
            version,
            queue: Arc::clone(&queue),
            live: Arc::clone(&live),
            watermark: Arc::clone(&watermark),
            pool,
            segment,
            blocks,
            synced: log.offset,
            sequence: log.sequence,
            buffer: Vec::new(),
            released: Vec::new(),
            metrics: Arc::clone(&metrics),
        };
        // The log ends in the middle of a block. Appending there would rewrite that block, and a
        // power cut could then destroy the records that are already in it.
        if log.is_unpadded {
            writer.leave_unpadded_block()?;
        }
        let (thread, writer) = if machine::is_simulated() {
            (None, Some(writer))
        } else {
            let thread = std::thread::Builder::new().name("wal".to_owned());
            let thread = thread.spawn(move || writer.run());
            (Some(thread.map_err(threads_failed)?), None)
        };
        Ok(Wal {
            store_id,
            directory,
            segment_bytes,
            queue,
            live,
            watermark,
            metrics,
            reserve,
            recovered,
            thread,
            writer: Mutex::new(writer),
        })
    }

    /// Writes the queued operations. A simulation calls this, because it has no writer thread.
    pub(crate) fn step(&self) {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        // `step` returns false after a failed write. Drop the writer then, so that it writes no
        // more.
        writer.take_if(|writer| !writer.step());
    }

    /// Returns the path of the log's directory, for messages.
    pub(crate) fn path(&self) -> PathBuf {
        self.directory.path("")
    }

    /// Returns the state that the log had when it was opened.
    pub(crate) fn recovered(&self) -> &WalState {
        &self.recovered
    }

    pub(crate) fn metrics(&self) -> Arc<LogMetrics> {
        Arc::clone(&self.metrics)
    }

    pub(crate) fn reserve(&self) -> Arc<DiskReserve> {
        Arc::clone(&self.reserve)
    }

    /// Returns the queue of the writer thread.
    pub(crate) fn queue(&self) -> &WriteQueue {
        &self.queue
    }

    /// Returns the maximum length of an encoded entry.
    pub(crate) fn entry_bytes_max(&self) -> usize {
        segment::entry_bytes_max(self.segment_bytes, self.directory.block_bytes())
    }

    /// Returns the watermark's file. The metadata uses it too, to record which of its versions was
    /// written last.
    pub(crate) fn watermark(&self) -> Arc<Mutex<WatermarkFile>> {
        Arc::clone(&self.watermark)
    }

    fn live(&self) -> MutexGuard<'_, LiveSegments> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the numbers of the segments that a restart would need.
    pub(crate) fn segments(&self) -> Vec<u64> {
        self.live().segments.keys().copied().collect()
    }

    /// Verifies that the disk has all durable records of a segment, if it is still needed.
    pub(crate) fn verify(&self, number: u64) -> Result<(), Error> {
        let directory = &*self.directory;
        // Read the watermark before the segment. The writer may append meanwhile, but it never
        // changes the bytes that this watermark covers.
        let durable = self
            .watermark
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .watermark();
        // Hold references to this segment and the next, whose head is read below. Otherwise a purge
        // could recycle their files during the check.
        let live = self.live();
        let [segment, _next] =
            [number, number + 1].map(|number| live.segments.get(&number).cloned());
        drop(live);
        // There is nothing to verify if the segment has been purged, or has no durable records yet.
        let Some(segment) = segment.filter(|_| number <= durable.segment) else {
            return Ok(());
        };
        let failed = |error| Error::io("read", &directory.path(&segment::name(number)), error);
        // Verify the bytes on the disk, not a cached copy.
        segment.file.drop_cache().map_err(failed)?;
        let loaded = LoadedSegment::read(directory, self.store_id, number)?;
        // The segment that is being written must reach the watermark's offset. The 0 means that no
        // particular record number is required.
        if number == durable.segment {
            return loaded.check_reaches(durable.offset, 0);
        }
        // An older segment must have every record before the next segment's head. If that head is
        // unreadable, the 0 requires no record at all. The next segment is then corrupt itself, and
        // repairing it drops this older one too.
        let next = Beginning::read(directory, number + 1)
            .ok()
            .and_then(|next| next.head);
        loaded.check_reaches(0, next.map_or(0, |head| head.sequence))
    }

    /// Verifies that the watermark on disk is intact.
    pub(crate) fn verify_watermark(&self) -> Result<(), Error> {
        let watermark = self
            .watermark
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let failed = |error| Error::io("read", &self.directory.path(watermark::NAME), error);
        watermark.drop_cache().map_err(failed)?;
        WatermarkFile::open(&*self.directory).map(drop)
    }

    /// Retires a corrupt segment. The writer adds no more records to it, so it is dropped once its
    /// entries have been purged.
    pub(crate) fn abandon(&self, number: u64) -> Result<(), Error> {
        let mut live = self.live();
        live.abandoned = live.abandoned.max(number);
        let purged = live.index.state().purged.clone();
        drop(live);
        // The entries may have been purged already, but only a purge drops segments. So repeat the
        // last purge, which is harmless.
        let Some(purged) = purged else {
            return Ok(());
        };
        let ops = vec![Op::Purge {
            index: purged.index,
            id: purged.id,
            snapshot: purged.snapshot,
            // A placeholder. The writer fills in the oldest segment that is still needed.
            oldest: 0,
        }];
        let done = Completion::none();
        self.queue.submit(WriteRequest { ops, done }).map(drop)
    }

    /// Returns the size of the log after entry `after`, in bytes. If that entry is purged or
    /// `None`, returns the size of the whole log.
    pub(crate) fn bytes_after(&self, after: Option<u64>) -> u64 {
        let live = self.live();
        let entries = live.index.entries();
        let first = after.map_or(0, |after| after + 1).max(entries.start);
        let Some(last) = entries.end.checked_sub(1).filter(|last| first <= *last) else {
            return 0;
        };
        // The distance ends where the last entry starts, so add that entry's length.
        let distance = live.index.distance(first, last, self.segment_bytes);
        let position = live.index.position(last);
        // Both entries are live, so neither default is used.
        distance.unwrap_or(0) + position.map_or(0, |position| position.bytes.into())
    }

    /// Returns the latest entry that starts at least `bytes` bytes before entry `upto`.
    pub(crate) fn entry_before(&self, upto: u64, bytes: u64) -> Option<u64> {
        let live = self.live();
        live.index.entry_before(upto, bytes, self.segment_bytes)
    }

    /// Locates the entries in `start..end`, up to `bytes_max` bytes, but always at least one. All
    /// of them must be durable and live.
    pub(crate) fn locate(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<EntryLocation>, Error> {
        let live = self.live();
        let mut located = Vec::new();
        let mut bytes = 0;
        for index in start..end {
            let position = live.index.position(index);
            let segment = position.and_then(|position| live.segments.get(&position.segment));
            let (Some(position), Some(segment)) = (position, segment) else {
                // The caller asked for an entry that is not live, which is a mistake in the
                // program.
                return Err(Error::Refused(format!("entry {index} is not in the log")));
            };
            bytes += position.bytes as usize;
            if bytes > bytes_max && !located.is_empty() {
                break;
            }
            located.push(EntryLocation {
                position,
                segment: Arc::clone(segment),
                path: self.directory.path(&segment::name(segment.number)),
            });
        }
        Ok(located)
    }
}

impl EntryLocation {
    /// Returns the length of the entry.
    pub(crate) fn bytes(&self) -> usize {
        self.position.bytes as usize
    }

    /// Reads the entry and verifies it. Blocks on the disk.
    pub(crate) fn read(&self, index: u64) -> Result<Vec<u8>, Error> {
        let offset = u64::from(self.position.offset);
        let mut bytes = vec![0; Op::entry_record_bytes(self.bytes())];
        self.segment
            .file
            .read_at(offset, &mut bytes)
            .map_err(|error| Error::io("read", &self.path, error))?;
        // Recovery has already refused unknown versions, so one that appears now is corruption.
        let op = record::read(&bytes, &self.segment.salt).and_then(|record| record.op().ok()?);
        match op {
            Some(Op::Entry {
                index: found,
                bytes,
            }) if found == index => Ok(bytes),
            _ => {
                let what = format!("the record of log entry {index} is not whole");
                Err(Error::damaged(&self.path, offset, what))
            }
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.queue.close();
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already failed the store, and the panic hook has
            // reported it.
            let _ = thread.join();
        }
    }
}
