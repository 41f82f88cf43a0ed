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
//! Handles:
//!
//! - *A busy key.* It takes a small part of the first pool and half of the second, so it pushes out
//!   no other key. Only many distinct keys do, and then the least recently used go first.
//! - *A history with holes.* Once a record of a key is dropped, so are all its older ones.
//! - *Keys that are chosen to collide.* The hash has a random key.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};

use engine::lock_table::Stamp;
use wire::Key;

use super::record::{Record, TRAILER_BYTES, Trailer};

const BUCKETS: usize = 96;

/// Compacting this much takes some tens of microseconds.
const BUCKET_BYTES: usize = 128 * 1024;

/// The size of each pool. A compaction frees at least a quarter of the bucket, so it visits at most
/// four records for each one that was appended.
const POOL_BYTES: usize = BUCKET_BYTES * 3 / 8;

/// About a dozen records of a usual size, and three of the largest.
const KEY_RECENT_BYTES: usize = 1024;

/// About 300 records of a usual size.
const KEY_BYTES_MAX: usize = POOL_BYTES / 2;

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
}

/// The records of some keys, oldest first.
#[derive(Clone, Default)]
pub(super) struct Bucket {
    bytes: Vec<u8>,
    /// A key whose last grant ended at or before this stamp may have no record left.
    forgotten_until: Stamp,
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
            self.slots.clear();
            self.slots.resize(SLOTS, Slot::default());
            bucket.compact(&mut self.slots);
        }
        record.encode(tag, &mut bucket.bytes);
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
            + self.buckets.capacity() * size_of::<Bucket>()
            + self.slots.capacity() * size_of::<Slot>()
    }
}

impl Bucket {
    /// Returns the records of `key`, newest first, and the stamp after which none is missing.
    pub(super) fn of_key(&self, key: &Key) -> (Vec<Record<'_>>, Stamp) {
        let (mut records, mut rest) = (Vec::new(), &self.bytes[..]);
        let mut since = self.forgotten_until;
        while !rest.is_empty() {
            let record = Record::last_of(rest);
            if record.key == key.as_str() {
                records.push(record);
                if Trailer::last_of(rest).is_oldest() {
                    since = since.max(record.until);
                }
            }
            rest = &rest[..rest.len() - record.len()];
        }
        (records, since)
    }

    /// Drops records until at most both pools are left. `slots` must be all free.
    fn compact(&mut self, slots: &mut [Slot]) {
        let bytes = &mut self.bytes;
        // Kept records gather at the end, from `kept` on. Those before `unread` are still to come.
        let (mut unread, mut kept) = (bytes.len(), bytes.len());
        let (mut recent_room, mut older_room) = (POOL_BYTES, POOL_BYTES);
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
    }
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
