//! The in-memory state of Raft's log: everything that has been submitted to the write-ahead log
//! (WAL), whether durable or not, and a cache of the latest entries.
//!
//! An entry is *live* if it has been appended, and neither truncated nor purged. The WAL's queue
//! numbers all submitted operations from 1, and reports how many of them are durable.

use std::collections::VecDeque;

use openraft::LogIdOptionExt;
use openraft::entry::RaftEntry;
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use support::codec;

use crate::error::Error;
use crate::raft_formats::{Formatted, HasFormat, LogTypes};
use crate::wal::{EntryLocation, Op, Wal};

/// The encoded size of the latest entries that stay cached after they are durable.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// The log as Raft sees it, including changes that are not durable yet.
pub(crate) struct SubmittedLog<C: LogTypes> {
    /// The newest vote whose term and candidate are durable.
    pub(super) vote: Option<VoteOf<C>>,
    /// The number of the newest submitted vote. A store numbers its votes from 1.
    pub(super) vote_number: u64,
    /// The newest entry that is known to be committed.
    pub(super) committed: Option<LogIdOf<C>>,
    /// The last entry that has been purged.
    pub(super) purged: Option<LogIdOf<C>>,
    /// The last live entry, or `purged` if there is none.
    pub(super) last: Option<LogIdOf<C>>,
    /// The indices of the live entries, as `first..next`.
    ///
    /// It is `None` if the log has no entries and has never been purged. Nothing then determines
    /// where the log starts, so the next entry may have any index. After a purge it is always
    /// `Some`, even if the range is empty, because the next entry must follow the purged ones.
    range: Option<(u64, u64)>,
    /// The newest live entries, without gaps. The last of them has the index `next - 1`.
    cache: VecDeque<CachedEntry<C>>,
    cache_bytes: usize,
}

struct CachedEntry<C: LogTypes> {
    entry: EntryOf<C>,
    bytes: usize,
    /// Number of the submitted operation that appends it.
    op: u64,
}

/// Consecutive entries to be read: the first ones from the disk, the others from the cache.
pub(super) struct ReadPlan<C: LogTypes> {
    /// Index of the first entry.
    pub(super) first: u64,
    pub(super) on_disk: Vec<EntryLocation>,
    pub(super) cached: Vec<EntryOf<C>>,
}

impl<C: LogTypes> SubmittedLog<C> {
    /// Builds the state from a WAL that has just been recovered.
    pub(crate) fn recover(wal: &Wal) -> Result<SubmittedLog<C>, Error> {
        let recovered = wal.recovered();
        let decode_id = |bytes: &Vec<u8>| decode::<LogIdOf<C>>(bytes, "log id");
        let purged = recovered.purged.as_ref();
        let purged = purged.map(|purge| decode_id(&purge.id)).transpose()?;
        let vote = recovered.vote.as_ref();
        let mut last = purged;
        let range = recovered
            .entries
            .map(|entries| (entries.first, entries.next));
        // The WAL knows only indices, so read the last live entry, if there is one, to get its log
        // id. That entry has the index `next - 1`, and `locate` returns exactly one location for
        // it. The filter makes the `max` redundant.
        if let Some((first, next)) = range.filter(|(first, next)| first < next) {
            let index = (next - 1).max(first);
            for location in wal.locate(index, next, usize::MAX)? {
                last = Some(read_entry::<C>(&location, index)?.log_id());
            }
        }
        let committed = recovered.committed.as_ref().map(decode_id).transpose()?;
        // The committed log id is written after the entries that it covers, so a log that ends
        // before it has lost entries. `next` is the index after the committed entry, and `end` is
        // the index after the last entry.
        let (next, end) = (committed.next_index(), last.next_index());
        if next > end {
            let what = format!("committed log entries {end} to {} are missing", next - 1);
            return Err(Error::corrupted(&wal.path(), what));
        }
        Ok(SubmittedLog {
            vote: vote.map(|vote| decode(&vote.bytes, "vote")).transpose()?,
            vote_number: vote.map_or(0, |vote| vote.number),
            committed,
            purged,
            last,
            range,
            cache: VecDeque::new(),
            cache_bytes: 0,
        })
    }

    /// Encodes entries of at most `bytes_max` bytes each, and checks that they continue the log
    /// without a gap.
    pub(super) fn encode(
        &self,
        entries: impl Iterator<Item = C::Entry>,
        bytes_max: usize,
    ) -> Result<(Vec<Op>, Vec<C::Entry>), Error> {
        let mut next = self.range.map(|(_, next)| next);
        let mut ops = Vec::new();
        let mut kept = Vec::new();
        for entry in entries {
            let index = entry.index();
            // Refuse an entry that does not follow the previous one. `u64::MAX` leaves no hole, but
            // gets the same error, because `index + 1` would overflow.
            if next.is_some_and(|next| next != index) || index == u64::MAX {
                return Err(Error::Refused(format!("entry {index} would leave a hole")));
            }
            next = Some(index + 1);
            let bytes = encode(&entry, bytes_max)?;
            ops.push(Op::Entry { index, bytes });
            kept.push(entry);
        }
        Ok((ops, kept))
    }

    /// Appends an entry of `bytes` bytes whose submitted operation has the number `op`.
    pub(super) fn append(&mut self, entry: EntryOf<C>, bytes: usize, op: u64) {
        let index = entry.index();
        let first = self.range.map_or(index, |(first, _)| first);
        self.range = Some((first, index + 1));
        self.last = Some(entry.log_id());
        self.cache_bytes += bytes;
        self.cache.push_back(CachedEntry { entry, bytes, op });
    }

    /// Drops old entries until the cache is within its limit. It drops only durable entries, which
    /// are those of the first `durable` operations, because the others cannot be read from disk
    /// yet.
    pub(super) fn shrink_cache(&mut self, durable: u64) {
        while self.cache_bytes > CACHE_BYTES_MAX
            && let Some(cached) = self.cache.pop_front_if(|cached| cached.op <= durable)
        {
            self.cache_bytes -= cached.bytes;
        }
    }

    /// Returns true if the log has an entry at index `next` or later.
    pub(super) fn reaches(&self, next: u64) -> bool {
        self.range.is_some_and(|(_, end)| next < end)
    }

    /// Drops the entries after `last`.
    pub(super) fn truncate_after(&mut self, last: Option<LogIdOf<C>>) {
        let next = last.next_index();
        let Some((first, end)) = self.range.filter(|(_, end)| next < *end) else {
            return;
        };
        // Remove one cached entry for each truncated one. The cache may have fewer.
        for _ in next.max(first)..end {
            let Some(cached) = self.cache.pop_back() else {
                break;
            };
            self.cache_bytes -= cached.bytes;
        }
        // If live entries remain (`next > first`), `last` is the newest of them. Otherwise the log
        // ends at the last purged entry, even if the caller named an earlier one: a truncation
        // cannot undo a purge.
        self.last = if next > first { last } else { self.purged };
        // Keep a range if entries remain, or if a purge has fixed the index at which the log
        // continues. Otherwise it becomes `None`, and the next entry may have any index.
        let range = (first, next.max(first));
        self.range = Some(range).filter(|_| next > first || self.purged.is_some());
    }

    /// Drops the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: LogIdOf<C>) {
        let index = upto.index;
        // The log then starts after `index`. If the purge covers every entry, the range is empty.
        let next = self.range.map_or(index + 1, |(_, next)| next);
        while let Some(cached) = self
            .cache
            .pop_front_if(|cached| cached.entry.index() <= index)
        {
            self.cache_bytes -= cached.bytes;
        }
        let first = self.range.map_or(0, |(first, _)| first).max(index + 1);
        self.range = Some((first, next.max(first)));
        // A purge can cover the whole log, as when a snapshot from the leader is installed.
        if self.last.as_ref().is_none_or(|last| last.index <= index) {
            self.last = Some(upto);
        }
        self.purged = Some(upto);
    }

    /// Returns the index of the first cached entry, or the next index if the cache is empty.
    fn cache_first(&self) -> u64 {
        self.range.map_or(0, |(_, next)| next) - self.cache.len() as u64
    }
}

impl<C: LogTypes> SubmittedLog<C>
where
    C::Entry: Clone,
{
    /// Locates the live entries in `start..end`, up to `bytes_max` bytes, but always at least one
    /// if there is any.
    pub(super) fn plan_read(
        &self,
        wal: &Wal,
        (start, end): (u64, u64),
        bytes_max: usize,
    ) -> Result<ReadPlan<C>, Error> {
        let (first, next) = self.range.unwrap_or((0, 0));
        // Limit the request to the live entries. If it lies outside them, `end` can now be below
        // `start`.
        let (start, end) = (start.max(first), end.min(next));
        // Entries before `cached_start` come from the disk, and the others from the cache. The
        // clamp keeps that boundary inside the request. `end.max(start)` is needed because `clamp`
        // panics if its upper bound is below its lower one.
        let cached_start = self.cache_first().clamp(start, end.max(start));
        let on_disk = wal.locate(start, cached_start, bytes_max)?;
        let mut bytes: usize = on_disk.iter().map(EntryLocation::bytes).sum();
        let mut cached = Vec::new();
        // If the size limit cut the entries on disk short, adding cached ones would leave a gap.
        if start + on_disk.len() as u64 == cached_start {
            let skipped = cached_start.saturating_sub(self.cache_first());
            let wanted = end.saturating_sub(cached_start) as usize;
            for entry in self.cache.iter().skip(skipped as usize).take(wanted) {
                bytes += entry.bytes;
                // Stop at the size limit, unless the result would then be empty.
                if bytes > bytes_max && !(on_disk.is_empty() && cached.is_empty()) {
                    break;
                }
                cached.push(entry.entry.clone());
            }
        }
        Ok(ReadPlan {
            first: start,
            on_disk,
            cached,
        })
    }
}

/// Encodes a value, and fails if the result is longer than `bytes_max`.
pub(super) fn encode(value: &impl HasFormat, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let bytes =
        codec::encode(&value.to_format()).map_err(|error| Error::Refused(error.to_string()))?;
    if bytes.len() > bytes_max {
        let length = bytes.len();
        return Err(Error::Refused(format!(
            "{length} bytes where {bytes_max} are the most"
        )));
    }
    Ok(bytes)
}

/// Decodes a value that the WAL has returned. `what` names it in the error.
///
/// The WAL has verified the record's hash, so the bytes are not corrupt. If they do not decode, the
/// log was written with other Rust types than it is being read with. That is a mistake in the
/// program, so the error is `Refused`.
fn decode<T: HasFormat>(bytes: &[u8], what: &str) -> Result<T, Error> {
    codec::decode(bytes, bytes.len())
        .map(|Formatted(value)| value)
        .map_err(|error| Error::Refused(format!("a {what} of another type of log: {error}")))
}

/// Reads an entry from its segment. Blocks on the disk.
pub(super) fn read_entry<C: LogTypes>(
    location: &EntryLocation,
    index: u64,
) -> Result<C::Entry, Error> {
    let entry: C::Entry = decode(&location.read(index)?, "log entry")?;
    if entry.index() != index {
        // The record's hash was valid, so this too is a mistake in the program, not corruption.
        let found = entry.index();
        return Err(Error::Refused(format!("entry {found} at index {index}")));
    }
    Ok(entry)
}
