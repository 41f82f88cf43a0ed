//! Opens a log, and decides whether it ends in a torn write or is corrupt.
//!
//! The log is stored in numbered files, called *segments*. The first record of each is its *head*,
//! which stores the state of the log at that point. A write is *torn* if a crash let only a part of
//! it reach the disk.
//!
//! **Torn or corrupt?** Reading stops at zeros, at stale records in a recycled file, or at bytes
//! that are not a record. Either the rest was never acknowledged, because a crash interrupted the
//! write, or it has been lost. Dropping acknowledged records would let this node vote twice, or
//! forget what it promised a leader. Refusing to open after every crash would make the log useless.
//! So recovery cuts the log only where nothing proves that more of it was durable.
//!
//! There are three kinds of proof:
//!
//! 1. The [watermark](super::watermark), a small file that records how far the log has been synced.
//!    After a process crash it covers everything that was acknowledged. It is not synced with each
//!    append, so after a power cut it may cover less.
//! 2. An intact record beyond the point where reading stopped. Each record's field `synced` says
//!    how far the segment was durable when the record was written. If that offset is beyond where
//!    reading stopped, durable records are missing. So each write proves that the one before it was
//!    durable. Only the last write has no such proof.
//! 3. The head of a later segment, which is written only once everything before it is durable.
//!
//! One case cannot be detected. The disk corrupts the last synced write, and a power cut also loses
//! the update of the watermark that covered it. No proof is then left, so recovery takes that write
//! for one that never finished, and cuts it off. Only a second copy of the data could tell the two
//! apart.
//!
//! **Completeness.** The newest segment names the oldest one that is still needed. Recovery checks
//! that:
//!
//! - every segment in between exists, and has the size that its head states;
//! - the records' sequence numbers have no gaps, within a segment or from one to the next;
//! - the state in each head equals the state after the preceding records;
//! - in the end, it has found every entry that was neither truncated nor purged.
//!
//! **Stray records.** A power cut may keep the second half of the last write and lose the first.
//! The log then ends before the lost half, and intact *stray* records lie beyond its end. If new
//! records later happened to end just where a stray one starts, the next recovery would read it as
//! part of the log. So recovery overwrites stray records with zeros, and syncs that, before
//! anything is appended. It leaves out the block in which the log ends, because a torn write there
//! could destroy valid records; see [`padding`].
//!
//! **A sync comes first.** If the process was killed between a write and its sync, the records that
//! recovery read may exist only in the page cache. Raft will build on them, so they are synced
//! before Raft sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use support::format_version::VERSION_MIN;

use super::disk_reserve::SpareFiles;
use super::index::{Index, WalState};
use super::loaded_segment::{Beginning, LoadedSegment};
use super::padding::{self, End};
use super::segment::{self, Head, HeadRecord, Segment};
use super::unused_files::UnusedFiles;
use super::watermark::{self, WatermarkFile};
use crate::disk::Directory;
use crate::error::Error;

/// An opened log.
#[derive(Debug)]
pub(crate) struct RecoveredLog {
    /// The state of the log, and the positions of its entries.
    pub(crate) index: Index,
    /// The segments that are needed, by number.
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    /// The offset of the next record, in the newest segment.
    pub(crate) offset: u32,
    /// The next record's number.
    pub(crate) sequence: u64,
    /// True if the log ends in the middle of a block, without padding. Before it appends, the
    /// writer must move to a new segment or pad that block.
    pub(crate) is_unpadded: bool,
    /// The watermark, already moved to `offset` if the log is padded.
    pub(crate) watermark: WatermarkFile,
    /// The files of the disk reserve.
    pub(crate) spares: SpareFiles,
    /// The segment after the newest, if it was prepared already.
    pub(crate) prepared: Option<Segment>,
}

/// Makes an empty log, replacing all files in the directory.
pub(crate) fn create(
    directory: &dyn Directory,
    store_id: u128,
    segment_bytes: u32,
) -> Result<(), Error> {
    let failed = |error| Error::io("create", &directory.path(watermark::NAME), error);
    for name in directory.list().map_err(failed)? {
        directory.remove(&name).map_err(failed)?;
    }
    // Name the file only once it has its head. Otherwise the garbage of an interrupted write would
    // make the log look used.
    let temporary = "first.tmp";
    // `create_file` returns `None` only if the callback cancels it, and this callback never does.
    let first = segment::create_file(directory, temporary, segment_bytes, |_| Ok(true))?;
    let first = first.expect("the callback never stops it");
    let first = Segment::unused(1, segment_bytes, first).map_err(failed)?;
    let state = WalState {
        oldest: 1,
        ..WalState::default()
    };
    // The head is record 1, so the padding after it starts with record 2.
    let mut head = Head::new(store_id, &first, state).record(VERSION_MIN, 1);
    let end = End {
        offset: head.len() as u32,
        sequence: 2,
    };
    padding::fill(&mut head, &first, end, directory.block_bytes());
    first
        .file
        .write_at(0, &head)
        .and_then(|()| first.file.sync())
        .and_then(|()| directory.rename(temporary, &segment::name(1)))
        .map_err(failed)?;
    WatermarkFile::create(directory)
        .and_then(|_| directory.sync())
        .map_err(failed)
}

/// Returns true if the files show that a log was ever opened here, and are not just left over from
/// an interrupted [`create`].
pub(crate) fn is_used(directory: &dyn Directory) -> Result<bool, Error> {
    // Opening a log moves the watermark to a segment, and those are numbered from 1. A missing or
    // corrupt watermark proves nothing, so the segments decide then.
    match WatermarkFile::open(directory) {
        Ok(file) if file.watermark().segment > 0 => return Ok(true),
        Err(error @ Error::Io { .. }) => return Err(error),
        Ok(_) | Err(_) => {}
    }
    for number in list_segments(directory)? {
        let beginning = Beginning::read(directory, number)?;
        // Reconstruct the bytes that `create` writes: the head of segment 1, and its padding.
        let mut created = Vec::new();
        if let Some(HeadRecord { head, length, .. }) = &beginning.head {
            if number > 1 {
                return Ok(true);
            }
            let name = segment::name(number);
            let file = directory
                .open(&name)
                .map_err(|e| Error::io("open", &directory.path(&name), e))?;
            // `padding::fill` needs a segment that is at least as long as its head.
            let (bytes, salt) = (head.bytes.max(*length as u32), head.salt);
            let end = End {
                offset: *length as u32,
                sequence: 2,
            };
            created.extend(&beginning.bytes[..*length]);
            padding::fill(
                &mut created,
                &Segment {
                    number,
                    bytes,
                    file,
                    salt,
                },
                end,
                directory.block_bytes(),
            );
        }
        // Any other byte shows that the log was used. Zeros do not count, because earlier releases
        // wrote no padding, and left zeros after the head.
        let is_new = |(at, byte): (usize, &u8)| *byte != 0 && created.get(at) != Some(byte);
        if beginning.bytes.iter().enumerate().any(is_new) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Opens the log of a store.
pub(crate) fn open(
    directory: &dyn Directory,
    store_id: u128,
    segment_bytes: u32,
) -> Result<RecoveredLog, Error> {
    let watermark = WatermarkFile::open(directory)?;
    remove_temporary_files(directory)?;
    let numbers = list_segments(directory)?;
    let (newest, unused) = load_newest(directory, store_id, &numbers, &watermark)?;
    // Check that no durable records are missing from the end of the newest segment. Do that first,
    // because its purges determine which older segments are needed. `strays` is the number of bytes
    // from the end of the log to the end of the last stray record, or 0.
    let strays = newest.check_end(watermark.watermark())?;
    let oldest = newest.oldest_needed()?;
    let last = newest.segment.number;

    let mut segments = BTreeMap::new();
    let mut replay: Option<Replay> = None;
    for number in oldest..last {
        if !numbers.contains(&number) {
            return Err(missing(directory, number, last));
        }
        let loaded = LoadedSegment::read(directory, store_id, number)?;
        segments.insert(number, Arc::clone(&loaded.segment));
        replay = Some(Replay::join(replay, &loaded)?.read(&loaded)?);
    }
    segments.insert(last, Arc::clone(&newest.segment));
    let replay = Replay::join(replay, &newest)?.read(&newest)?;
    let end = End {
        offset: replay.end,
        sequence: replay.sequence,
    };
    let is_unpadded = !newest.is_padded(end, directory.block_bytes());
    let watermark = finish(directory, &replay, &newest, strays, is_unpadded, watermark)?;
    // `finish` has overwritten the stray records with zeros. That can complete a torn record by
    // accident, if its missing part consisted of zeros. Every later startup would read that record,
    // so this one must too: start over if the end of the log has moved. The end only moves forward,
    // so the recursion terminates.
    if strays > 0 && LoadedSegment::read(directory, store_id, last)?.end() != newest.end() {
        return open(directory, store_id, segment_bytes);
    }

    let purged = numbers.range(..oldest).map(|number| segment::name(*number));
    let files = UnusedFiles {
        directory,
        segment_bytes,
    };
    Ok(RecoveredLog {
        is_unpadded,
        index: replay.index,
        segments,
        offset: replay.end,
        sequence: replay.sequence,
        watermark,
        prepared: files.prepared(unused, last + 1)?,
        spares: files.spares(purged)?,
    })
}

/// Removes the files that were still being filled with zeros when the process stopped.
fn remove_temporary_files(directory: &dyn Directory) -> Result<(), Error> {
    let failed = |error| Error::io("list", &directory.path(""), error);
    let names = directory.list().map_err(failed)?;
    for name in names.iter().filter(|name| name.ends_with(".tmp")) {
        directory.remove(name).map_err(failed)?;
    }
    Ok(())
}

pub(super) fn list_segments(directory: &dyn Directory) -> Result<BTreeSet<u64>, Error> {
    let names = directory.list();
    let names = names.map_err(|error| Error::io("list", &directory.path(""), error))?;
    Ok(names
        .iter()
        .filter_map(|name| segment::number(name))
        .collect())
}

/// Returns the error for the missing segment `number`.
pub(super) fn missing(directory: &dyn Directory, number: u64, newest: u64) -> Error {
    let what = format!("the segment is missing (the newest is {newest})");
    Error::corrupted(&directory.path(&segment::name(number)), what)
}

/// Loads the newest segment that was ever written to. Also returns the numbers of any later files,
/// which are unused.
fn load_newest(
    directory: &dyn Directory,
    store_id: u128,
    numbers: &BTreeSet<u64>,
    watermark: &WatermarkFile,
) -> Result<(LoadedSegment, Vec<u64>), Error> {
    // Search from the highest number down for an intact head. A file without one was prepared but
    // never used, unless the watermark shows that the log had already reached it.
    let acknowledged = watermark.watermark().segment;
    let mut unused = Vec::new();
    for number in numbers.iter().rev().copied() {
        if Beginning::read(directory, number)?.head.is_some() {
            if number < acknowledged {
                return Err(missing(directory, acknowledged, number));
            }
            return Ok((LoadedSegment::read(directory, store_id, number)?, unused));
        }
        if number <= acknowledged {
            let what = "the segment's head is not whole, but the segment was in use";
            let path = directory.path(&segment::name(number));
            return Err(Error::damaged(&path, 0, what));
        }
        unused.push(number);
    }
    // No segment has a head. Report the watermark's segment as missing, or segment 1, which every
    // log starts with. The 0 says that there is no newest segment.
    Err(missing(directory, acknowledged.max(1), 0))
}

/// The state that results from the records that have been read so far.
struct Replay {
    index: Index,
    /// The next record's number.
    sequence: u64,
    /// The segment that was read last, and the end of its records.
    segment: u64,
    path: PathBuf,
    end: u32,
}

impl Replay {
    /// Continues an earlier replay at the head of the next segment, or starts one there.
    fn join(before: Option<Replay>, next: &LoadedSegment) -> Result<Replay, Error> {
        let number = next.segment.number;
        let (first, state) = (next.head.sequence, &next.head.head.state);
        let index = match before {
            None => Index::new(state.clone()),
            Some(before) if before.sequence != first => {
                let what = format!(
                    "record {} is not whole, but segment {number} begins with record {first}",
                    before.sequence
                );
                return Err(Error::damaged(&before.path, before.end.into(), what));
            }
            Some(before) if before.index.state() != state => {
                let what =
                    format!("the records do not add up to what segment {number} begins with");
                return Err(Error::corrupted(&before.path, what));
            }
            Some(before) => before.index,
        };
        Ok(Replay {
            index,
            sequence: first.saturating_add(1),
            segment: number,
            path: next.path.clone(),
            end: next.head.length as u32,
        })
    }

    /// Applies the records of a segment.
    fn read(mut self, loaded: &LoadedSegment) -> Result<Replay, Error> {
        for (offset, record) in loaded.records() {
            let op = loaded.op(offset, &record)?;
            self.index
                .apply(&op, self.segment, offset as u32)
                .map_err(|what| Error::damaged(&self.path, offset as u64, what))?;
            self.sequence = record.sequence.saturating_add(1);
            self.end = (offset + record.bytes()) as u32;
        }
        Ok(self)
    }
}

/// Completes recovery. It checks that no entry is missing, overwrites the stray records with zeros,
/// syncs the newest segment, and moves the watermark to the end of the log.
fn finish(
    directory: &dyn Directory,
    replay: &Replay,
    newest: &LoadedSegment,
    strays: usize,
    is_unpadded: bool,
    mut watermark: WatermarkFile,
) -> Result<WatermarkFile, Error> {
    let missing = replay.index.missing();
    if !missing.is_empty() {
        let (first, last) = (missing.start, missing.end - 1);
        let what = format!("log entries {first} to {last} are missing");
        return Err(Error::corrupted(&directory.path(""), what));
    }
    let (path, file, end) = (&replay.path, &newest.segment.file, u64::from(replay.end));
    if strays > 0 {
        tracing::info!(path = %path.display(), end, strays, "a torn write is cut off");
    }
    // Start at the next block boundary, so that no block with valid records is rewritten. Without
    // strays `zeros` is empty, but the syncs are still needed.
    let start = padding::next_block(&newest.segment, replay.end, directory.block_bytes());
    let zeros = vec![0; (replay.end as usize + strays).saturating_sub(start)];
    file.write_at(start as u64, &zeros)
        .and_then(|()| file.sync())
        .and_then(|()| directory.sync())
        // Sync the watermark before updating it. Its file has two slots, and one must stay intact
        // during an update. If the last process was killed, the newer slot may exist only in the
        // page cache, and the other may be garbage.
        .and_then(|()| watermark.sync())
        .and_then(|()| {
            watermark.update(|watermark| {
                // Do not cover an unpadded block yet. The writer may have to pad it in place, and
                // if a power cut tore that write, the watermark would make the log look corrupt.
                // The writer moves the watermark afterwards.
                if !is_unpadded {
                    (watermark.segment, watermark.offset) = (replay.segment, end);
                }
            })
        })
        .and_then(|()| watermark.sync())
        .map_err(|error| Error::io("sync", path, error))?;
    Ok(watermark)
}

#[cfg(test)]
mod tests;
