//! Converts the log entries, snapshots and stored values of the first release.
//!
//! That release had no token floor and no quarantine. Its activation entries and snapshots lack
//! those fields, which become zero; a floor of zero changes nothing. So every node's lock table is
//! the same as before at every index, wherever its snapshot ends.
//! [`storage::migrate`] does the rest.
//!
//! Both sides are fixed: the result is in format version 1. So the conversion works on bytes, and
//! today's decoders verify the result.

use std::collections::BTreeMap;
use std::path::Path;

use engine::lock_table::LockTable;
use storage::{Conversion, Options};
use support::codec::{self, Format};

use crate::entry::EntryContent;
use crate::type_config::Payload;

/// The format version of the result.
const VERSION: u8 = 1;

/// Bytes of an entry's log id: its term and its index.
const LOG_ID_BYTES: usize = 16;

/// The tag of an entry with a payload, after its log id.
const NORMAL_ENTRY: [u8; 4] = 1_u32.to_le_bytes();

/// The start of an activation's payload: the version and the tag.
const ACTIVATION: [u8; 5] = [VERSION, 1, 0, 0, 0];

/// A token floor of 0 with a quarantine of 0 s.
const NO_TOKEN_FLOOR: [u8; 9] = [0; 9];

/// The offset of the quarantine's end in a snapshot: after the version, cluster time and counter.
const QUARANTINE_OFFSET: usize = 17;

const NO_QUARANTINE: [u8; 8] = [0; 8];

const SNAPSHOT: Format = Format { what: "a snapshot" };

/// Migrates the data directory if the first release wrote it. Call it before
/// [`Storage::open`](storage::Storage::open). Blocks on the disk.
pub fn migrate(dir: &Path, options: &Options) -> Result<(), storage::Error> {
    storage::migrate(dir, options, &FirstRelease)
}

struct FirstRelease;

impl Conversion for FirstRelease {
    fn entry(&self, old: &[u8]) -> Result<Vec<u8>, codec::Error> {
        let after_id = old.get(LOG_ID_BYTES..).unwrap_or_default();
        // Blank entries and memberships are unchanged.
        let Some(encoded) = after_id.strip_prefix(&NORMAL_ENTRY) else {
            return Ok(old.to_vec());
        };
        let mut payload: Payload = codec::decode(encoded, encoded.len())?;
        if payload.0.starts_with(&ACTIVATION) {
            payload.0 = [&payload.0[..], &NO_TOKEN_FLOOR].concat().into();
        }
        EntryContent::decode(&payload)?;
        let mut new = old[..old.len() - encoded.len()].to_vec();
        codec::encode_into(&payload, &mut new)?;
        Ok(new)
    }

    fn snapshot(&self, old: &[u8]) -> Result<Vec<u8>, codec::Error> {
        let too_short = || SNAPSHOT.damaged("it ends too early");
        let (body, checksum) = old.split_last_chunk().ok_or_else(too_short)?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return Err(SNAPSHOT.damaged("its checksum does not match"));
        }
        let (before, after) = body
            .split_at_checked(QUARANTINE_OFFSET)
            .ok_or_else(too_short)?;
        let mut new = [before, &NO_QUARANTINE, after].concat();
        new.extend(crc32fast::hash(&new).to_le_bytes());
        LockTable::decode(&new)?;
        Ok(new)
    }

    fn values(&self, mut old: BTreeMap<String, Vec<u8>>) -> BTreeMap<String, Vec<u8>> {
        // The others were a promise in the old bootstrap protocol, and a list of removed nodes.
        old.retain(|name, _| name == "voter");
        old
    }
}
