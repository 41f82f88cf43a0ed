//! The salt: a secret for each segment, which keeps bytes chosen by a client or a peer from passing
//! as records.
//!
//! **The attack.** Recovery reads a segment until it finds bytes that are not a record, and then
//! searches the rest for records that would prove a loss. In a recycled file, the rest consists
//! mostly of clients' keys from the file's previous use. A client that knows the format and can
//! predict sequence numbers could choose a key that looks like a future record. If the log ended
//! just there, recovery would accept that record, or refuse to start because of the loss that it
//! "proves". That would happen on every node, because all of them have the same entries.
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
//! - *In a torn record* whose end is left over from the file's previous use. That end would have to
//!   match the hash of a start that was unknown when it was written. (With a CRC it could, because
//!   whether one end can replace another does not depend on the start.)
//! - *In the head*, which contains the salt, and so is hashed with a fixed key that everyone knows.
//!   Only the log writes at the start of a file: first zeros, which are synced before the file is
//!   named as a segment, and then one head after another. A head contains its segment's number, so
//!   an old head cannot pass for a new one. The end of a torn head is harmless too, as in any torn
//!   record, because the salt is in its start.
//! - *In the length fields of forged headers.* Hashing as many bytes as each header claims could
//!   delay startup by hours. So every header contains the first bytes of the salt in the clear, and
//!   recovery compares those first.
//!
//! **A power cut before the first record.** The head is synced before the first record is written.
//! A segment without an intact head therefore has no records, and is reused with a new salt. With
//! an intact head it is the newest segment, and none of the bytes after the head match its salt. If
//! the salt is corrupted later, the head's hash no longer matches. The watermark is synced together
//! with the head, so such a segment is reported as corrupt, and not mistaken for an empty one.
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
