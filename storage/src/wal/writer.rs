//! The log's only writer. It takes a batch from the queue, makes it durable with one write and one
//! sync, and completes its requests.
//!
//! The writer appends to one *segment*, a file of fixed size, and moves to the next when that is
//! full. The first record of a segment is its *head*, which stores the state of the log at that
//! point.
//!
//! Votes and entries share one queue, so neither can overtake the other. The next batch collects
//! while a sync is in progress. A request is completed only when its bytes are durable *and* the
//! [watermark](super::watermark) covers them. The watermark is the file from which recovery learns
//! how far the log was durable.
//!
//! Each write is [padded](super::padding) to a block boundary, so it never touches a block of an
//! earlier write. If the last padding record does not fit into the block, it is *cut*: only its
//! first part is written. The writer's position, `synced`, then stays at the start of that record.
//! The next batch encodes the whole record again, but writes only the part that lies in the new
//! block.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use support::format_version::WrittenVersion;
use support::metrics::{Counter, DurationHistogram};
// tokio's `Instant` is virtual in the simulation, where a stall of the real machine must not count
// as a slow sync.
use tokio::time::Instant;

use super::blocks::BlockWriter;
use super::index::Index;
use super::padding::{self, End};
use super::queue::{WriteQueue, WriteRequest};
use super::recent_syncs::RecentSyncs;
use super::record::{self, Op, RecordHeader};
use super::segment::{self, Head, Segment};
use super::segment_pool::SegmentPool;
use super::watermark::WatermarkFile;
use crate::disk::Directory;
use crate::error::Error;

/// Metrics of an open log.
#[derive(Debug, Default)]
pub struct LogMetrics {
    /// The whole time for one batch, including encoding and any move to a new segment.
    pub appends: DurationHistogram,
    /// Time that the disk took for the write and the sync.
    pub syncs: DurationHistogram,
    /// The times of the newest syncs.
    pub recent_syncs: RecentSyncs,
    /// Written bytes, with the headers of records and without padding.
    pub bytes: Counter,
}

/// The positions of the entries that are neither truncated nor purged, and the segments that
/// contain them. The writer shares these with readers.
#[derive(Debug)]
pub(crate) struct LiveSegments {
    pub(crate) index: Index,
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    /// The number of the newest segment that was found to be corrupt, or 0. No more records are
    /// added to it, or to earlier ones.
    pub(crate) abandoned: u64,
}

/// The writer's state.
pub(crate) struct Writer {
    pub(crate) directory: Arc<dyn Directory>,
    pub(crate) store_id: u128,
    /// The format version of the records.
    pub(crate) version: WrittenVersion,
    pub(crate) queue: Arc<WriteQueue>,
    pub(crate) live: Arc<Mutex<LiveSegments>>,
    pub(crate) watermark: Arc<Mutex<WatermarkFile>>,
    pub(crate) pool: SegmentPool,
    /// The segment that is written to.
    pub(crate) segment: Arc<Segment>,
    pub(crate) blocks: BlockWriter,
    /// Everything before this offset in `segment` is durable.
    pub(crate) synced: u32,
    /// The sequence number of the next record.
    pub(crate) sequence: u64,
    /// Records that are to be written at `synced`.
    pub(crate) buffer: Vec<u8>,
    /// Segments that can be recycled once the buffer is durable.
    pub(crate) released: Vec<Arc<Segment>>,
    pub(crate) metrics: Arc<LogMetrics>,
}

impl Writer {
    /// Runs the log's thread until the queue is closed and empty, or a write fails.
    pub(crate) fn run(mut self) {
        // Even after a panic, no caller may wait forever or assume that the store still works.
        let _fail_on_panic = FailOnPanic(Arc::clone(&self.queue));
        self.pool.prepare(self.segment.number + 1);
        loop {
            // A closed queue gets one more write, for the committed log id.
            let is_last = !self.queue.wait_for_requests();
            if !self.write_batch() || is_last {
                return;
            }
        }
    }

    /// Stands in for the log's threads in a simulation: refills the disk reserve by one file, and
    /// writes one batch. Returns false if a write failed.
    pub(crate) fn step(&mut self) -> bool {
        self.pool.step();
        !self.queue.has_requests() || self.write_batch()
    }

    /// Writes the next batch, if there is one. Returns false if that failed, after which nothing
    /// more may be written.
    fn write_batch(&mut self) -> bool {
        let Some((batch, committed)) = self.queue.next_batch() else {
            return true;
        };
        let begun = Instant::now();
        let written = self.write(&batch, committed);
        self.metrics.appends.observe(begun.elapsed());
        match &written {
            Ok(()) => self.queue.complete(batch),
            Err(error) => self.queue.fail(batch, &error.to_string()),
        }
        written.is_ok()
    }

    /// Encodes a batch and the committed log id, if there is one, and makes them durable.
    fn write(&mut self, batch: &[WriteRequest], committed: Option<Vec<u8>>) -> Result<(), Error> {
        for op in batch.iter().flat_map(|request| &request.ops) {
            self.add(op)?;
        }
        // This goes last, so that it never precedes the entries that it covers.
        if let Some(id) = committed {
            self.add(&Op::Committed(id))?;
        }
        self.flush()
    }

    /// Adds an operation to the buffer. If the current segment is full, or was abandoned because it
    /// is corrupt, starts the next one first.
    fn add(&mut self, op: &Op) -> Result<(), Error> {
        let live = self.live.lock().unwrap_or_else(PoisonError::into_inner);
        let is_abandoned = self.segment.number <= live.abandoned;
        drop(live);
        // A cut padding record must be completed first, so it needs room too.
        let cut_bytes = usize::from(self.ends_in_cut_record()) * padding::RECORD_BYTES;
        if is_abandoned
            || self.offset() + cut_bytes + op.record_bytes() > self.segment.bytes as usize
        {
            // Flush first, because recovery takes a segment's head as proof that everything before
            // it is durable.
            self.flush()?;
            let segment = self.pool.take(self.segment.number + 1)?;
            self.begin(segment)?;
        }
        // Encode the cut padding record again. `flush` writes only its missing part.
        if self.ends_in_cut_record() {
            padding::write_record(&mut self.buffer, &self.segment, self.sequence);
            self.sequence += 1;
        }
        let mut live = self.live.lock().unwrap_or_else(PoisonError::into_inner);
        let op = match op {
            Op::Purge {
                index,
                id,
                snapshot,
                ..
            } => {
                // Only the writer knows which segments hold which entries, so it fills in the
                // oldest segment that is still needed.
                let oldest = live.index.oldest_after(*index);
                Cow::Owned(Op::Purge {
                    index: *index,
                    id: id.clone(),
                    snapshot: *snapshot,
                    // If the purge leaves no entry, only the current segment is needed.
                    oldest: oldest.unwrap_or(self.segment.number),
                })
            }
            _ => Cow::Borrowed(op),
        };
        let offset = self.synced + self.buffer.len() as u32;
        live.index
            .apply(&op, self.segment.number, offset)
            // An operation that cannot follow the previous ones is a mistake in the program.
            .map_err(Error::Refused)?;
        let header = RecordHeader {
            salt: self.segment.salt,
            sequence: self.sequence,
            synced: self.synced,
            version: self.version.get(),
        };
        record::write_op(&mut self.buffer, header, &op);
        self.metrics.bytes.add(op.record_bytes() as u64);
        self.sequence += 1;
        // A purge may have made old segments unnecessary. Set them aside until it is durable.
        let oldest = live.index.state().oldest;
        let released = live.segments.extract_if(..oldest, |_, _| true);
        self.released.extend(released.map(|(_, segment)| segment));
        Ok(())
    }

    /// Returns the offset of the next record.
    fn offset(&self) -> usize {
        self.synced as usize + self.buffer.len()
    }

    /// Returns true if the next write must first complete a padding record.
    fn ends_in_cut_record(&self) -> bool {
        // Every write ends at a block boundary. So if `synced` is inside a block, the rest of that
        // block is the first part of a cut record. `add` completes it before anything else, so this
        // can be true only while the buffer is empty.
        self.buffer.is_empty() && self.next_block() > self.synced as usize
    }

    /// Returns the offset at which the next write begins.
    fn next_block(&self) -> usize {
        padding::next_block(&self.segment, self.synced, self.directory.block_bytes())
    }

    /// Pads the buffer, and returns the end that the log has once the buffer is written.
    fn pad(&mut self) -> End {
        let end = End {
            offset: self.offset() as u32,
            sequence: self.sequence,
        };
        padding::fill_in_version(
            &mut self.buffer,
            &self.segment,
            end,
            self.directory.block_bytes(),
            self.version.get(),
        )
    }

    /// Records that the buffer is durable.
    fn advance(&mut self, end: End) {
        (self.synced, self.sequence) = (end.offset, end.sequence);
        self.buffer.clear();
    }

    /// Makes the buffer durable.
    fn flush(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let (start, end) = (self.next_block(), self.pad());
        // The buffer starts at `synced`, but the write starts at the next block boundary. The bytes
        // in between are the first part of a cut padding record, which is already on disk.
        let blocks = &self.buffer[start - self.synced as usize..];
        // A direct write also waits for the disk, so time it as part of the sync.
        let begun = Instant::now();
        let written = self.blocks.write(start, blocks);
        written.map_err(|error| self.failed("write to", error))?;
        let synced = self.blocks.sync();
        synced.map_err(|error| self.failed("sync", error))?;
        let took = begun.elapsed();
        self.metrics.syncs.observe(took);
        self.metrics.recent_syncs.observe(took);
        self.advance(end);
        // The watermark is written but not synced, because a sync would double the cost of an
        // append. After a power cut the watermark may be stale, which recovery allows for.
        self.update_watermark()?;
        // Recycle segments only now that the purge which freed them is durable.
        self.pool.release(self.released.drain(..));
        Ok(())
    }

    /// Moves to a new segment after recovery has found a log that ends without padding. Appending
    /// to such a log would rewrite its last block, and a power cut could then destroy the records
    /// in it.
    ///
    /// If the disk is full and the reserve is used up, there is no file for a new segment. Only a
    /// purge could free one, and a purge has to write a record too. So in that case the last block
    /// is padded in place. The risk depends on why the padding is missing:
    ///
    /// - The last write was torn. Then the records in that block were never acknowledged, and the
    ///   watermark does not cover them, so losing them is harmless.
    /// - An earlier release wrote the log, and did not pad. Then a power cut now can destroy
    ///   acknowledged records. But that release took the same risk with every write.
    pub(crate) fn leave_unpadded_block(&mut self) -> Result<(), Error> {
        let error = match self.pool.take(self.segment.number + 1) {
            Ok(segment) => return self.begin(segment),
            Err(error) => error,
        };
        tracing::warn!(%error, "no file for a new log segment; padding the last block in place");
        let end = self.pad();
        // Write and sync zeros first, and then the padding. The rest of this block may hold a stray
        // record, left by the torn write. If the padding were torn too, it could end just where
        // that record starts, and recovery would take the record for part of the log.
        for bytes in [&vec![0; self.buffer.len()], &self.buffer] {
            let file = &self.segment.file;
            let done = file
                .write_at(self.synced.into(), bytes)
                .and_then(|()| file.sync());
            done.map_err(|error| self.failed("write to", error))?;
        }
        self.advance(end);
        self.update_watermark()
    }

    /// Starts the next segment. Everything before it must already be durable.
    fn begin(&mut self, segment: Segment) -> Result<(), Error> {
        let (number, segment) = (segment.number, Arc::new(segment));
        let mut live = self.live.lock().unwrap_or_else(PoisonError::into_inner);
        let state = live.index.state().clone();
        live.segments.insert(number, Arc::clone(&segment));
        drop(live);

        self.segment = segment;
        self.blocks = BlockWriter::open(&*self.directory, &self.segment);
        let head = Head::new(self.store_id, &self.segment, state);
        self.buffer
            .extend(head.record(self.version.get(), self.sequence));
        (self.synced, self.sequence) = (0, self.sequence + 1);
        // Sync the head before any record follows it, so that a segment with a torn head is known
        // to be empty.
        let end = self.pad();
        let begun = self
            .blocks
            .write(0, &self.buffer)
            .and_then(|()| self.blocks.sync());
        begun.map_err(|error| self.failed("begin", error))?;
        self.advance(end);
        // Sync the watermark too, so that recovery notices if this segment goes missing.
        self.update_watermark()?;
        WatermarkFile::sync_shared(&self.watermark)
            .map_err(|error| self.failed("sync the watermark for", error))?;
        self.pool.prepare(number + 1);
        Ok(())
    }

    fn watermark(&self) -> MutexGuard<'_, WatermarkFile> {
        self.watermark
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Records in the watermark how far the log is durable.
    fn update_watermark(&self) -> Result<(), Error> {
        let (segment, offset) = (self.segment.number, u64::from(self.synced));
        self.watermark()
            .update(|watermark| (watermark.segment, watermark.offset) = (segment, offset))
            .map_err(|error| self.failed("write the watermark for", error))
    }

    fn failed(&self, action: &'static str, error: io::Error) -> Error {
        let name = segment::name(self.segment.number);
        Error::io(action, &self.directory.path(&name), error)
    }
}

/// Fails all queued requests if the thread panics.
struct FailOnPanic(Arc<WriteQueue>);

impl Drop for FailOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0
                .fail(Vec::new(), "the thread that writes the log panicked");
        }
    }
}
