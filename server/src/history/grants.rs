//! The ended grants, in a fixed number of buckets of a fixed size.
//!
//! The hash of a key picks its bucket, and a record is appended there. There is no index, so
//! recording costs one hash and a sequential write, however many keys there are. A query scans one
//! bucket. A full bucket is compacted in place, from its newest record to its oldest:
//!
//! | records of a key | kept while there is room in |
//! |---|---|
//! | the newest, up to [`KEY_RECENT_BYTES`] | a pool that only such records use |
//! | older ones, up to [`KEY_BYTES_MAX`] | a second pool |
//!
//! That is fair to all keys, but leaves a busy one only minutes. So before a compaction, the
//! bucket's new records are also copied to the *archive*, which drops its oldest copies first.
//!
//! Handles:
//!
//! - *A busy key.* It takes a small part of the first pool and half of the second, so it pushes out
//!   no other key. Only many distinct keys do, and then the least recently used go first.
//! - *A history with holes.* Once a record of a key is dropped, so are all its older ones.
//! - *Keys that are chosen to collide.* The hash has a random key.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::Arc;

use engine::lock_table::Stamp;
use wire::Key;

use super::record::{Record, TRAILER_BYTES, Trailer};

const BUCKETS: usize = 96;

/// Compacting this much takes some tens of microseconds.
const BUCKET_BYTES: usize = 96 * 1024;

/// The sizes of the pools. A compaction frees at least a quarter of the bucket, so it visits at
/// most four records for each one that was appended.
const RECENT_POOL_BYTES: usize = BUCKET_BYTES / 2;
const OLDER_POOL_BYTES: usize = BUCKET_BYTES / 4;

/// About 50,000 records of a usual size: a night at one grant per second.
const ARCHIVE_BYTES_MAX: usize = 4 << 20;

/// About a dozen records of a usual size, and three of the largest.
const KEY_RECENT_BYTES: usize = 1024;

/// About 150 records of a usual size.
const KEY_BYTES_MAX: usize = OLDER_POOL_BYTES / 2;

/// The slots of the table of a compaction: more than a bucket has records.
const SLOTS: usize = (BUCKET_BYTES / TRAILER_BYTES).next_power_of_two();

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Grants {
    hasher: RandomState,
    /// Empty until the first record.
    buckets: Vec<Bucket>,
    /// Used by each compaction, and empty until the first.
    slots: Vec<Slot>,
    /// The bucket of each copy in the archive, oldest first.
    archive_order: VecDeque<usize>,
    archive_bytes: usize,
}

/// The records of some keys, oldest first.
#[derive(Clone, Default)]
pub(super) struct Bucket {
    bytes: Vec<u8>,
    /// A key whose last grant ended at or before this stamp may have no record left.
    forgotten_until: Stamp,
    /// Where the records begin that were appended since the last compaction.
    new_from: usize,
    /// Its part of the archive, oldest first. The new records follow it without a gap.
    archive: VecDeque<Arc<[u8]>>,
    /// When the newest grant that the archive has dropped ended.
    unarchived_until: Stamp,
}

/// The records that a compaction has kept of one key. Two keys of a bucket with the same tag share
/// a slot, which costs them only room.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// Zero in a free slot.
    tag: u32,
    bytes: u32,
    /// Where its oldest kept record ends.
    oldest_end: u32,
    is_cut: bool,
}

impl Grants {
    /// Adds an ended grant.
    pub(super) fn push(&mut self, record: &Record<'_>) {
        let (index, tag) = self.locate(record.key);
        if self.buckets.is_empty() {
            self.buckets.resize_with(BUCKETS, Bucket::default);
        }
        let bucket = &mut self.buckets[index];
        if bucket.bytes.capacity() == 0 {
            // Its pages become resident only as they are written.
            bucket.bytes.reserve_exact(BUCKET_BYTES);
        } else if bucket.bytes.len() + record.len() > BUCKET_BYTES {
            self.archive(index);
            self.slots.clear();
            self.slots.resize(SLOTS, Slot::default());
            self.buckets[index].compact(&mut self.slots);
        }
        record.encode(tag, &mut self.buckets[index].bytes);
    }

    /// Copies the new records of a full bucket to the archive.
    fn archive(&mut self, index: usize) {
        let bucket = &mut self.buckets[index];
        let new = &bucket.bytes[bucket.new_from..];
        bucket.archive.push_back(new.into());
        self.archive_order.push_back(index);
        self.archive_bytes += new.len();
        while self.archive_bytes > ARCHIVE_BYTES_MAX
            && let Some(oldest) = self.archive_order.pop_front()
            && let Some(dropped) = self.buckets[oldest].archive.pop_front()
        {
            self.archive_bytes -= dropped.len();
            self.buckets[oldest].unarchived_until = Trailer::last_of(&dropped).until();
        }
    }

    /// Returns a copy of the bucket of `key`, to be searched without the history's lock.
    pub(super) fn copy_bucket(&self, key: &Key) -> Bucket {
        let (index, _) = self.locate(key.as_str());
        self.buckets.get(index).cloned().unwrap_or_default()
    }

    /// Returns the stamp after which every key that had a grant still has its last one.
    pub(super) fn forgotten_until(&self) -> Stamp {
        let stamps = self.buckets.iter().map(|bucket| bucket.forgotten_until);
        stamps.max().unwrap_or_default()
    }

    /// Returns the bucket and the tag of a key.
    fn locate(&self, key: &str) -> (usize, u32) {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key.as_bytes());
        let hash = hasher.finish();
        ((hash >> 32) as usize % BUCKETS, hash as u32 | 1 << 31)
    }

    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let buckets = self.buckets.iter().map(|bucket| bucket.bytes.capacity());
        buckets.sum::<usize>()
            + self.archive_bytes
            + self.buckets.capacity() * size_of::<Bucket>()
            + self.slots.capacity() * size_of::<Slot>()
    }
}

impl Bucket {
    /// Returns the records of `key`, newest first, and the stamp after which none is missing.
    pub(super) fn of_key<'a>(&'a self, key: &'a Key) -> (impl Iterator<Item = Record<'a>>, Stamp) {
        let kept = Vec::from_iter(records_of(key, &self.bytes));
        let cuts = kept.iter().filter(|(_, trailer)| trailer.is_oldest());
        let cuts = cuts.map(|(record, _)| record.until);
        let since = cuts.fold(self.forgotten_until, Stamp::max);
        let copies = self.archive.iter().rev().map(|copy| &copy[..]);
        let parts = [&self.bytes[self.new_from..]].into_iter().chain(copies);
        // Both lists begin with the newest record and have no gaps, but either may be the longer.
        let older = parts
            .flat_map(|part| records_of(key, part))
            .skip(kept.len());
        let records = kept.into_iter().chain(older).map(|(record, _)| record);
        (records, since.min(self.unarchived_until))
    }

    /// Drops records until at most both pools are left. `slots` must be all free.
    fn compact(&mut self, slots: &mut [Slot]) {
        let bytes = &mut self.bytes;
        // Kept records gather at the end, from `kept` on. Those before `unread` are still to come.
        let (mut unread, mut kept) = (bytes.len(), bytes.len());
        let (mut recent_room, mut older_room) = (RECENT_POOL_BYTES, OLDER_POOL_BYTES);
        while unread > 0 {
            let trailer = Trailer::last_of(&bytes[..unread]);
            let (len, until) = (trailer.record_len(), trailer.until());
            let slot = Slot::find(slots, trailer.tag());
            let record = unread - len..unread;
            unread = record.start;
            if slot.is_cut {
                continue;
            }
            let used = slot.bytes as usize;
            let room = match used < KEY_RECENT_BYTES {
                true => &mut recent_room,
                false => &mut older_room,
            };
            if len <= *room && used + len <= KEY_BYTES_MAX {
                *room -= len;
                (slot.bytes, slot.oldest_end) = ((used + len) as u32, kept as u32);
                kept -= len;
                if kept != record.start {
                    bytes.copy_within(record, kept);
                }
                continue;
            }
            slot.is_cut = true;
            match used {
                0 => self.forgotten_until = self.forgotten_until.max(until),
                _ => Trailer::mark_oldest(&mut bytes[..slot.oldest_end as usize]),
            }
        }
        bytes.drain(..kept);
        self.new_from = bytes.len();
    }
}

/// Returns the records of `key` in `bytes`, newest first.
fn records_of<'a>(
    key: &'a Key,
    mut bytes: &'a [u8],
) -> impl Iterator<Item = (Record<'a>, Trailer<'a>)> {
    let all = std::iter::from_fn(move || {
        let last =
            (!bytes.is_empty()).then(|| (Record::last_of(bytes), Trailer::last_of(bytes)))?;
        bytes = &bytes[..bytes.len() - last.0.len()];
        Some(last)
    });
    all.filter(|(record, _)| record.key == key.as_str())
}

impl Slot {
    /// Returns the slot of `tag`, and takes a free one if it has none.
    fn find(slots: &mut [Self], tag: u32) -> &mut Self {
        let mut at = tag as usize % SLOTS;
        while slots[at].tag != tag && slots[at].tag != 0 {
            at = (at + 1) % SLOTS;
        }
        slots[at].tag = tag;
        &mut slots[at]
    }
}
