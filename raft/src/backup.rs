//! The state of a cluster as a file.
//!
//! Layout: a line of text, the format version, the content, and the SHA-256 of all before it.

use engine::lock_table::{Image, LockTable};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use support::codec::{self, Format};

const MAGIC: &[u8] = b"ticketing backup\n";
const CHECKSUM_BYTES: usize = 32;
const FORMAT: Format = Format { what: "the backup" };

/// The lock table of a cluster after one entry of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The cluster's id.
    pub cluster_id: u128,
    /// The index of the entry.
    pub index: u64,
    /// Seconds since 1970 by the node's wall clock. For people only.
    pub saved_at: u64,
    /// The format version that the cluster wrote.
    pub version: u8,
    /// The lock table.
    pub image: Image,
}

#[derive(Serialize, Deserialize)]
struct Content {
    cluster_id: u128,
    index: u64,
    saved_at: u64,
    snapshot: bytes::Bytes,
}

impl Backup {
    /// Returns the bytes of the file.
    pub fn encode(&self) -> Vec<u8> {
        let content = Content {
            cluster_id: self.cluster_id,
            index: self.index,
            saved_at: self.saved_at,
            snapshot: self.image.encode(self.version).into(),
        };
        let mut bytes = [MAGIC, &FORMAT.encode(self.version, &content)].concat();
        bytes.extend(Sha256::digest(&bytes));
        bytes
    }

    /// Reads what [`encode`](Self::encode) wrote. Any other bytes are an error, never a panic.
    pub fn decode(bytes: &[u8]) -> Result<Self, codec::Error> {
        let (sealed, checksum) = bytes.split_at(bytes.len().saturating_sub(CHECKSUM_BYTES));
        let Some(versioned) = sealed.strip_prefix(MAGIC) else {
            return Err(FORMAT.damaged("it was not written by `snapshot save`"));
        };
        if Sha256::digest(sealed)[..] != *checksum {
            return Err(FORMAT.damaged("its checksum does not match"));
        }
        let content: Content = FORMAT.decode(versioned)?;
        Ok(Self {
            cluster_id: content.cluster_id,
            index: content.index,
            saved_at: content.saved_at,
            version: FORMAT.split(versioned)?.0,
            image: LockTable::decode(&content.snapshot)?.image(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_with_any_byte_changed_or_missing_is_refused() {
        let backup = Backup {
            cluster_id: 7,
            index: 8,
            saved_at: 9,
            version: 1,
            image: LockTable::new(5).image(),
        };
        let bytes = backup.encode();
        assert_eq!(Backup::decode(&bytes), Ok(backup));
        for at in 0..bytes.len() {
            assert!(Backup::decode(&bytes[..at]).is_err(), "{at} bytes");
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(Backup::decode(&changed).is_err(), "byte {at}");
        }
    }
}
