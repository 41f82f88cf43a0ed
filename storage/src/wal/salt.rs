//! The salt: a secret for each segment (one file of the log), which keeps bytes chosen by a client
//! or a peer from passing as records. The salt is stored in the segment's first record, its *head*.
//!
//! **The attack.** Recovery reads a segment until it finds bytes that are not a record. It then
//! searches the rest of the file, because an intact record there can prove that acknowledged
//! records were lost. Files are recycled without being erased, so without a salt this could happen:
//!
//! 1. A client that knows the format acquires a key whose bytes look like a record, with a sequence
//!    number that the log will reach later.
//! 2. The entry with that key is purged, and its file becomes a new segment. The key's bytes are
//!    still in the file.
//! 3. The node restarts while the log ends just before those bytes. Recovery accepts the forged
//!    record, or refuses to start because of the loss that it "proves".
//!
//! That could happen on every node, because all of them have the same entries.
//!
//! **The defence.** Each segment has a salt of 128 random bits. It is generated when a new or
//! recycled file becomes a segment, and is durable in the head before the first record is written.
//! The salt is the key of the hash in each of the segment's records (SipHash-2-4, a pseudorandom
//! function: <https://www.aumasson.jp/siphash/siphash.pdf>). Without the salt, forged bytes pass as
//! a record with a probability of 2^-64. The salt never leaves the node: it appears in no message,
//! log line or metric.
//!
//! **Recovery reads untrusted bytes in these places,** and they are harmless in each:
//!
//! - *After the last record*, in the newest segment, a prepared one or a spare file. These bytes
//!   were written before the salt was generated.
//! - *Inside the segment's own records.* A power cut can lose the start of a record and keep its
//!   payload, so the search finds clients' keys. Those clients did not know the salt.
//! - *In a torn record,* whose start was written but whose end is left over from the file's
//!   previous use. To pass, that old end would have to fit a hash that was computed later, under a
//!   salt that did not exist yet. (A CRC would not be enough, even with a secret start. An attacker
//!   can construct two different ends that give the same CRC after any start.)
//! - *In the head.* The head contains the salt, so its own hash uses a fixed key that everyone
//!   knows. But no client's bytes ever lie at the start of a file. The log first writes zeros
//!   there, and syncs them before the file is named as a segment. After that it writes only heads
//!   there. A head contains its segment's number, so an old head cannot pass for a new one. A torn
//!   head is as harmless as any other torn record, because its hash covers the new salt, which no
//!   client knows.
//! - *In the length fields of forged headers.* Hashing as many bytes as each header claims could
//!   delay startup by hours. So every header contains the first bytes of the salt in the clear, and
//!   recovery compares those first.
//!
//! **A power cut before the first record.** The head is synced before the first record is written.
//! So there are two cases. If the head is torn, the segment has no records, and is reused with a
//! new salt. If the head is intact, the segment is the newest one and is empty, because none of the
//! old bytes after the head match its salt.
//!
//! **A salt that is corrupted later** makes the head's hash fail, so the segment looks unused. But
//! the watermark, the file that records how far the log is durable, was synced right after the
//! head. It shows that the segment was in use, so recovery reports the corruption.
//!
//! **The other files in a data directory** need no salt, because recovery does not search them. It
//! reads each from the start, up to a length that it knows from elsewhere:
//!
//! - *The watermark* contains only our own counters, in two slots of fixed size.
//! - *The [metadata](crate::metadata)*, with the copy of the vote, contains ids, members' addresses
//!   and log ids. Clients choose none of them, and a torn write affects only the file that is not
//!   current.
//! - *A [snapshot](crate::snapshots)* contains clients' keys. It is synced and read back before the
//!   metadata refers to it, with its length and checksum. Recovery does not read its file before
//!   that, and nothing writes to it while it is current.

use std::io;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

/// The number of bytes of the salt that every record contains in the clear.
pub(crate) const SALT_PREFIX_BYTES: usize = 4;

/// A segment's salt.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Salt([u8; 16]);

impl Salt {
    /// The key for heads, which are read before the salt of their segment is known.
    pub(crate) const HEAD: Salt = Salt([0; 16]);

    /// Draws a salt.
    pub(crate) fn random() -> io::Result<Salt> {
        let mut salt = [0; 16];
        getrandom::fill(&mut salt)?;
        Ok(Salt(salt))
    }

    /// Hashes the bytes of a record.
    pub(crate) fn hash(&self, bytes: &[u8]) -> u64 {
        SipHasher24::new_with_key(&self.0).hash(bytes)
    }

    /// Returns the salt's first bytes, with which most non-records can be rejected without hashing.
    pub(crate) fn prefix(&self) -> [u8; SALT_PREFIX_BYTES] {
        *self.0.first_chunk().expect("the salt is longer")
    }
}

/// Prints no byte of the salt: a secret must not get into a log line.
impl std::fmt::Debug for Salt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Salt")
    }
}
