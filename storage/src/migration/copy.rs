//! Copies the content of a store in layout 1 into a new store, by the ordinary writes.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, mpsc};

use support::codec;

use super::old_metadata::OldMetadata;
use crate::data_directory::DataDirectory;
use crate::directories::create_directory;
use crate::disk::{Directory, OsDirectory};
use crate::error::Error;
use crate::failure::Failure;
use crate::metadata::{Metadata, MetadataStore};
use crate::store::Options;
use crate::wal::{self, Completion, NumberedVote, OldLog, Op, Wal, WriteRequest};

/// Bytes of entries that are written with one sync. This bounds the memory for a long log.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Converts the bytes that the store keeps for its user from the first release's encoding. Votes,
/// log ids and the description of a snapshot are copied as they are.
pub trait Conversion {
    /// Converts a log entry.
    fn entry(&self, old: &[u8]) -> Result<Vec<u8>, codec::Error>;
    /// Converts the data of a snapshot.
    fn snapshot(&self, old: &[u8]) -> Result<Vec<u8>, codec::Error>;
    /// Converts the named values.
    fn values(&self, old: BTreeMap<String, Vec<u8>>) -> BTreeMap<String, Vec<u8>>;
}

/// Writes what the directory `from` and its metadata `old` have into `wal` and `meta` of `to`, and
/// verifies that a start accepts them.
pub(super) fn copy(
    from: &OsDirectory,
    old: Option<OldMetadata>,
    to: &OsDirectory,
    options: &Options,
    conversion: &dyn Conversion,
) -> Result<(), Error> {
    let old_wal = OsDirectory(from.path("wal"));
    let new_wal = Arc::new(create_directory(&to.path("wal"))?);
    let new_metadata = Arc::new(create_directory(&to.path("meta"))?);
    let Some(old) = old else {
        // Without a log in use, the first start was interrupted: the node begins empty.
        let what = "this node's metadata is missing, but its log was in use";
        return match OldLog::is_used(&old_wal)? {
            true => Err(Error::corrupted(&from.path("sled"), what)),
            false => Ok(()),
        };
    };
    let log = OldLog::read(&old_wal, old.metadata.store_id)?;
    check_together(&log, &old.metadata).map_err(|what| Error::corrupted(&from.0, what))?;

    let (node_id, store_id) = (old.metadata.node_id, old.metadata.store_id);
    wal::create(&*new_wal, store_id, options.segment_bytes)?;
    MetadataStore::open(new_metadata.clone(), Failure::new())?.create(node_id, store_id)?;
    let open = || {
        // The caller holds the real lock.
        let lock = File::open(&to.0).map_err(|error| Error::io("open", &to.0, error))?;
        let (wal, metadata) = (new_wal.clone(), new_metadata.clone());
        DataDirectory::open(wal, metadata, options.segment_bytes, lock)
    };
    let invalid = |part: &str, error| Error::corrupted(&from.0, format!("{part}: {error}"));

    let new = open()?;
    if let Some(snapshot) = &old.metadata.snapshot {
        let data = conversion.snapshot(&old.snapshot_data);
        let data = data.map_err(|error| invalid("the snapshot", error))?;
        new.snapshots.save(&snapshot.meta, &data)?;
    }
    new.metadata.change(|metadata| {
        metadata.cluster_id = old.metadata.cluster_id;
        metadata.values = conversion.values(old.metadata.values);
        Ok(())
    })?;
    let entries = log.entries().map(|entry| {
        let (index, bytes) = entry?;
        let bytes = conversion.entry(&bytes);
        let bytes = bytes.map_err(|error| invalid(&format!("log entry {index}"), error))?;
        if bytes.len() > new.wal.entry_bytes_max() {
            return Err(Error::Refused(format!("log entry {index} is too large")));
        }
        Ok(Op::Entry { index, bytes })
    });
    copy_log(&log, entries, &new)?;
    drop(new);
    open().map(drop)
}

/// Checks that neither the log nor the metadata is older than the other one knows it to be.
fn check_together(log: &OldLog<'_>, metadata: &Metadata) -> Result<(), &'static str> {
    let number = |vote: &Option<NumberedVote>| vote.as_ref().map_or(0, |vote| vote.number);
    let snapshot = metadata.snapshot.as_ref().map_or(0, |found| found.number);
    let purged = log.state().purged.as_ref();
    if metadata.generation < log.generation {
        Err("`sled` has lost its newest metadata")
    } else if number(&metadata.vote) > number(&log.state().vote) {
        Err("`wal` has lost its newest vote")
    } else if purged.is_some_and(|purge| purge.snapshot > snapshot) {
        Err("`sled` has lost its newest snapshot")
    } else {
        Ok(())
    }
}

/// Writes the vote, the purge, the entries and the committed log id.
fn copy_log(
    log: &OldLog<'_>,
    entries: impl Iterator<Item = Result<Op, Error>>,
    new: &DataDirectory,
) -> Result<(), Error> {
    let state = log.state().clone();
    // Votes and snapshots are numbered for each store, so both begin at 1 again.
    let vote = state.vote.map(|vote| NumberedVote { number: 1, ..vote });
    let mut ops: Vec<_> = vote.clone().map(Op::Vote).into_iter().collect();
    ops.extend(state.purged.map(|purge| Op::Purge {
        index: purge.index,
        id: purge.id,
        snapshot: new.snapshot_number(),
        oldest: 0,
    }));
    let mut bytes = 0;
    for entry in entries {
        let entry = entry?;
        bytes += entry.record_bytes();
        ops.push(entry);
        if bytes >= BATCH_BYTES_MAX {
            write(&new.wal, std::mem::take(&mut ops))?;
            bytes = 0;
        }
    }
    ops.extend(state.committed.map(Op::Committed));
    write(&new.wal, ops)?;
    new.metadata.change(|metadata| {
        metadata.vote = vote;
        Ok(())
    })
}

/// Writes operations and waits until they are durable.
fn write(wal: &Wal, ops: Vec<Op>) -> Result<(), Error> {
    let (done, durable) = mpsc::channel();
    let done = Completion::new(move |result| drop(done.send(result)));
    wal.queue().submit(WriteRequest { ops, done })?;
    let written = durable.recv().expect("a completion is always called");
    written.map_err(|error| Error::io("write", &wal.path(), error))
}
