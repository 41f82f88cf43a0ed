//! The encoding of the records in a segment, which is one file of the log.
//!
//! A record is a header of 32 bytes and a payload, padded with zeros to a multiple of 8:
//!
//! | bytes | field |
//! |---|---|
//! | 0..8 | hash of everything after this field, padding included; its key is the segment's random [salt](super::salt) |
//! | 8..16 | sequence: counts the records of the whole log, without a gap |
//! | 16..20 | synced: everything before this offset of this segment was durable when the record was written |
//! | 20..24 | length of the payload |
//! | 24..28 | the first bytes of the salt, with which most other data can be rejected without hashing |
//! | 28 | kind |
//! | 29 | format version of the payload |
//! | 30..32 | zero |
//!
//! The hash detects corruption. It also distinguishes records from all other bytes, including stale
//! records in a recycled file and records that a client has forged. The chance of an error is 2^-64
//! in each case.
//!
//! A *filler* is a record that pads a write to the end of its disk block. Its payload is all zeros,
//! so a reader checks for zeros instead of hashing it. That detects the same corruption, and saves
//! hashing most of a block in each write.

use serde::{Deserialize, Serialize};

use super::salt::{SALT_PREFIX_BYTES, Salt};
use crate::error::UnknownVersion;

/// Bytes before the payload.
pub(crate) const HEADER_BYTES: usize = 32;
const HASH_BYTES: usize = 8;
const SALT_PREFIX_AT: usize = 24;
const KIND_AT: usize = 28;
const VERSION_AT: usize = 29;
/// Records start at multiples of this.
pub(crate) const ALIGNMENT: usize = 8;
/// Longest vote or log id, encoded.
pub(crate) const SMALL_BYTES_MAX: usize = 240;
/// The payload size of every vote: its number, its length, and the vote padded with zeros. The size
/// is fixed, so that a corrupt length cannot turn it into a different vote.
const VOTE_BYTES: usize = 8 + 2 + SMALL_BYTES_MAX;

/// The kind of a segment's first record, its *head*. This number is the same in every version.
pub(super) const KIND_HEAD: u8 = 1;
const KIND_VOTE: u8 = 2;
const KIND_ENTRY: u8 = 3;
const KIND_TRUNCATE: u8 = 4;
const KIND_PURGE: u8 = 5;
const KIND_COMMITTED: u8 = 6;
/// Fills the rest of a block, from format version 3 on.
const KIND_FILLER: u8 = 7;

/// An encoded vote with its number. The log and the metadata each have a copy of the vote, and the
/// numbers show which is newer without decoding them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NumberedVote {
    /// 1 for the first vote of this store.
    pub(crate) number: u64,
    pub(crate) bytes: Vec<u8>,
}

/// An operation on the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Replaces the vote.
    Vote(NumberedVote),
    /// Appends an entry.
    Entry { index: u64, bytes: Vec<u8> },
    /// Drops all entries from `next` on.
    Truncate { next: u64 },
    /// Drops all entries up to `index`, which has the log id `id`; the snapshot numbered `snapshot`
    /// replaces them. No segment before `oldest` is needed any more; the writer sets this field.
    Purge {
        index: u64,
        id: Vec<u8>,
        snapshot: u64,
        oldest: u64,
    },
    /// Replaces the committed log id.
    Committed(Vec<u8>),
}

impl Op {
    /// Returns the length of this operation's record.
    pub(crate) fn record_bytes(&self) -> usize {
        // Each 8 is one `u64` of the payload, and a purge has three; see `write_payload`.
        record_bytes(match self {
            Op::Vote(_) => VOTE_BYTES,
            Op::Entry { bytes, .. } => return Op::entry_record_bytes(bytes.len()),
            Op::Truncate { .. } => 8,
            Op::Purge { id, .. } => 24 + id.len(),
            Op::Committed(id) => id.len(),
        })
    }

    /// Returns the length of the record of an entry with this length.
    pub(crate) fn entry_record_bytes(entry: usize) -> usize {
        record_bytes(8 + entry)
    }

    fn kind(&self) -> u8 {
        match self {
            Op::Vote(_) => KIND_VOTE,
            Op::Entry { .. } => KIND_ENTRY,
            Op::Truncate { .. } => KIND_TRUNCATE,
            Op::Purge { .. } => KIND_PURGE,
            Op::Committed(_) => KIND_COMMITTED,
        }
    }

    fn write_payload(&self, out: &mut Vec<u8>) {
        match self {
            Op::Vote(vote) => {
                let start = out.len();
                out.extend(vote.number.to_le_bytes());
                let length =
                    u16::try_from(vote.bytes.len()).expect("votes are checked to be small");
                out.extend(length.to_le_bytes());
                out.extend(&vote.bytes);
                out.resize(start + VOTE_BYTES, 0);
            }
            Op::Entry { index, bytes } => {
                out.extend(index.to_le_bytes());
                out.extend(bytes);
            }
            Op::Truncate { next } => out.extend(next.to_le_bytes()),
            Op::Purge {
                index,
                id,
                snapshot,
                oldest,
            } => {
                out.extend(index.to_le_bytes());
                out.extend(snapshot.to_le_bytes());
                out.extend(oldest.to_le_bytes());
                out.extend(id);
            }
            Op::Committed(id) => out.extend(id),
        }
    }

    /// Reads the payload of a record of this `kind`. Returns `None` if the kind is unknown, or the
    /// payload is not valid for it. Payloads have had the same layout in all versions so far.
    pub(super) fn read_payload(kind: u8, payload: &[u8]) -> Option<Op> {
        match kind {
            KIND_VOTE => {
                let (number, rest) = split_u64(payload)?;
                let (length, rest) = rest.split_first_chunk::<2>()?;
                let length = usize::from(u16::from_le_bytes(*length));
                if payload.len() != VOTE_BYTES || rest.get(length..)?.iter().any(|byte| *byte != 0)
                {
                    return None;
                }
                Some(Op::Vote(NumberedVote {
                    number,
                    bytes: rest[..length].to_vec(),
                }))
            }
            KIND_ENTRY => {
                let (index, bytes) = split_u64(payload)?;
                Some(Op::Entry {
                    index,
                    bytes: bytes.to_vec(),
                })
            }
            KIND_TRUNCATE => {
                let (next, rest) = split_u64(payload)?;
                rest.is_empty().then_some(Op::Truncate { next })
            }
            KIND_PURGE => {
                let (index, rest) = split_u64(payload)?;
                let (snapshot, rest) = split_u64(rest)?;
                let (oldest, id) = split_u64(rest)?;
                Some(Op::Purge {
                    index,
                    id: id.to_vec(),
                    snapshot,
                    oldest,
                })
            }
            KIND_COMMITTED => Some(Op::Committed(payload.to_vec())),
            // A filler must have no effect, so it is read as a truncation beyond every entry.
            KIND_FILLER => Some(Op::Truncate { next: u64::MAX }),
            _ => None,
        }
    }
}

/// Splits off a little-endian number.
fn split_u64(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<8>()?;
    Some((u64::from_le_bytes(*number), rest))
}

/// Returns the length of a record with this payload length.
fn record_bytes(payload: usize) -> usize {
    (HEADER_BYTES + payload).next_multiple_of(ALIGNMENT)
}

/// The fields of a record's header that do not follow from its operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordHeader {
    /// The salt of the segment.
    pub(crate) salt: Salt,
    /// The record's number in the log.
    pub(crate) sequence: u64,
    /// Everything before this offset of the segment is durable.
    pub(crate) synced: u32,
    /// The format version of the payload.
    pub(crate) version: u8,
}

/// Appends the record of an operation to `out`.
pub(crate) fn write_op(out: &mut Vec<u8>, header: RecordHeader, op: &Op) {
    write(out, header, op.kind(), |out| op.write_payload(out));
}

/// Appends a filler to `out`. Its length is `bytes`, a multiple of [`ALIGNMENT`].
pub(crate) fn write_filler(out: &mut Vec<u8>, header: RecordHeader, bytes: usize) {
    let end = out.len() + bytes;
    write(out, header, KIND_FILLER, |out| out.resize(end, 0));
}

/// Appends the first record of a segment to `out`.
pub(crate) fn write_head(out: &mut Vec<u8>, version: u8, sequence: u64, payload: &[u8]) {
    let header = RecordHeader {
        // The head contains the segment's salt, so it is hashed with a fixed key instead.
        salt: Salt::HEAD,
        sequence,
        // A head is at offset 0, so nothing in its segment precedes it.
        synced: 0,
        version,
    };
    write(out, header, KIND_HEAD, |out| out.extend(payload));
}

fn write(out: &mut Vec<u8>, header: RecordHeader, kind: u8, payload: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    payload(out);
    let length = out.len() - start - HEADER_BYTES;
    out.resize(start + record_bytes(length), 0);
    let record = &mut out[start..];
    let length = u32::try_from(length).expect("a payload fits into a segment");
    record[8..16].copy_from_slice(&header.sequence.to_le_bytes());
    record[16..20].copy_from_slice(&header.synced.to_le_bytes());
    record[20..24].copy_from_slice(&length.to_le_bytes());
    record[SALT_PREFIX_AT..][..SALT_PREFIX_BYTES].copy_from_slice(&header.salt.prefix());
    record[KIND_AT] = kind;
    record[VERSION_AT] = header.version;
    seal(record, &header.salt);
}

/// Writes a record's hash. The rest of the record must be complete.
fn seal(record: &mut [u8], salt: &Salt) {
    let hash = salt.hash(split_hashed(record).0);
    record[..HASH_BYTES].copy_from_slice(&hash.to_le_bytes());
}

/// Returns the bytes of a record that are hashed, and those that must be zeros instead.
fn split_hashed(record: &[u8]) -> (&[u8], &[u8]) {
    match record[KIND_AT] {
        KIND_FILLER => record[HASH_BYTES..].split_at(HEADER_BYTES - HASH_BYTES),
        _ => (&record[HASH_BYTES..], &[]),
    }
}

/// A record with the right hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    kind: u8,
    pub(crate) version: u8,
    /// Its number in the log.
    pub(crate) sequence: u64,
    /// Everything before this offset was durable when the record was written.
    pub(crate) synced: u32,
    pub(crate) payload: &'a [u8],
}

impl Record<'_> {
    /// Returns the length of the record.
    pub(crate) fn bytes(&self) -> usize {
        record_bytes(self.payload.len())
    }

    /// Returns true for the first record of a segment.
    pub(crate) fn is_head(&self) -> bool {
        self.kind == KIND_HEAD
    }

    /// Returns true for the record of a purge.
    pub(crate) fn is_purge(&self) -> bool {
        self.kind == KIND_PURGE
    }

    /// Returns the operation, or `None` if the payload is invalid. Fails if this build does not
    /// know the record's format version.
    pub(crate) fn op(&self) -> Result<Option<Op>, UnknownVersion> {
        match self.version {
            1..=5 => Ok(Op::read_payload(self.kind, self.payload)),
            version => Err(UnknownVersion(version)),
        }
    }
}

/// Reads the record at the start of `bytes`, if it is intact and belongs to the segment with this
/// salt.
pub(crate) fn read<'a>(bytes: &'a [u8], salt: &Salt) -> Option<Record<'a>> {
    // `sequence` also checks that the header has the first bytes of this salt. Doing that first
    // keeps recovery from hashing megabytes for each stretch of client data that merely looks like
    // a header.
    let sequence = sequence(bytes, salt)?;
    let header = bytes.first_chunk::<HEADER_BYTES>()?;
    let length = u32::from_le_bytes(*header[20..].first_chunk()?) as usize;
    // The last two bytes of the header must be zero, and the payload must fit into `bytes`.
    if header[VERSION_AT + 1..] != [0; 2] || length > bytes.len() {
        return None;
    }
    let record = bytes.get(..record_bytes(length))?;
    let (hashed, zeros) = split_hashed(record);
    if salt.hash(hashed) != u64::from_le_bytes(*header.first_chunk()?)
        // True if a filler's payload has any byte that is not zero.
        || zeros.iter().fold(0, |bits, byte| bits | byte) != 0
    {
        return None;
    }
    Some(Record {
        kind: header[KIND_AT],
        version: header[VERSION_AT],
        sequence,
        synced: u32::from_le_bytes(*header[16..].first_chunk()?),
        payload: &record[HEADER_BYTES..HEADER_BYTES + length],
    })
}

/// Returns the sequence number in the header at the start of `bytes`, if that header matches the
/// salt. This does not verify the record, so it is much cheaper than [`read`].
pub(crate) fn sequence(bytes: &[u8], salt: &Salt) -> Option<u64> {
    let header = bytes.first_chunk::<HEADER_BYTES>()?;
    if header[SALT_PREFIX_AT..][..SALT_PREFIX_BYTES] != salt.prefix() {
        return None;
    }
    Some(u64::from_le_bytes(*header[8..].first_chunk()?))
}

/// Gives the record at the beginning of `bytes` another version.
#[cfg(test)]
pub(crate) fn set_version(bytes: &mut [u8], salt: &Salt, version: u8) {
    let length = read(bytes, salt).expect("a whole record").bytes();
    bytes[VERSION_AT] = version;
    seal(&mut bytes[..length], salt);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ops() -> Vec<Op> {
        vec![
            Op::Vote(NumberedVote {
                number: 3,
                bytes: b"vote".to_vec(),
            }),
            Op::Entry {
                index: 7,
                bytes: vec![1, 2, 3],
            },
            Op::Truncate { next: 9 },
            Op::Purge {
                index: 5,
                id: b"id".to_vec(),
                snapshot: 2,
                oldest: 1,
            },
            Op::Committed(b"id".to_vec()),
        ]
    }

    fn header(salt: Salt) -> RecordHeader {
        RecordHeader {
            salt,
            sequence: 40,
            synced: 8,
            version: 1,
        }
    }

    #[test]
    fn an_operation_comes_back_from_its_record() {
        for op in ops() {
            let mut bytes = Vec::new();
            let salt = Salt::random().unwrap();
            write_op(&mut bytes, header(salt), &op);
            assert_eq!(bytes.len(), op.record_bytes());
            let record = read(&bytes, &salt).unwrap();
            assert_eq!((record.sequence, record.synced), (40, 8));
            assert!(!record.is_head());
            assert_eq!(record.is_purge(), matches!(op, Op::Purge { .. }));
            assert_eq!(record.op(), Ok(Some(op)));
        }
    }

    #[test]
    fn every_flipped_bit_is_found() {
        for op in ops().into_iter().map(Some).chain([None]) {
            let mut bytes = Vec::new();
            let salt = Salt::random().unwrap();
            match &op {
                Some(op) => write_op(&mut bytes, header(salt), op),
                None => write_filler(&mut bytes, header(salt), 96),
            }
            assert_eq!(read(&bytes, &salt).unwrap().bytes(), bytes.len());
            for bit in 0..bytes.len() * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(read(&bytes, &salt).is_none(), "bit {bit}");
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    #[test]
    fn every_cut_is_found() {
        let mut bytes = Vec::new();
        write_op(&mut bytes, header(Salt::HEAD), &ops()[1]);
        for length in 0..bytes.len() {
            assert!(
                read(&bytes[..length], &Salt::HEAD).is_none(),
                "{length} bytes"
            );
        }
    }

    #[test]
    fn a_record_of_another_life_of_the_file_is_no_record() {
        let mut bytes = Vec::new();
        write_op(&mut bytes, header(Salt::random().unwrap()), &ops()[1]);
        for _ in 0..10_000 {
            assert!(read(&bytes, &Salt::random().unwrap()).is_none());
        }
        assert!(read(&bytes, &Salt::HEAD).is_none());
    }

    #[test]
    fn unused_bytes_must_be_zero_even_under_the_right_hash() {
        let is_read = |at: usize, byte| {
            let mut bytes = Vec::new();
            write_op(&mut bytes, header(Salt::HEAD), &ops()[0]);
            bytes[at] = byte;
            seal(&mut bytes, &Salt::HEAD);
            read(&bytes, &Salt::HEAD).is_some_and(|record| record.op().unwrap().is_some())
        };
        for at in [HEADER_BYTES - 1, HEADER_BYTES + VOTE_BYTES - 1] {
            assert!(is_read(at, 0) && !is_read(at, 1), "byte {at}");
        }
    }
}
