//! Durable storage of one node: Raft's log and vote, the node's identity, the newest snapshot.
//!
//! The cluster's safety rests on the memory of its nodes. A node that forgets a vote may vote twice
//! in a term. If nodes forget entries that they acknowledged, a leader can be elected that never
//! had them. So the promises here are few and plain:
//!
//! 1. **Durable before acknowledged.** The term and the candidate of a vote are durable before
//!    [`save_vote`] returns, entries before the append's callback, everything else before the call
//!    returns. They become durable in order, and none overtakes another.
//! 2. **Whole or refused.** An opened store has at least everything that was acknowledged.
//!    Otherwise it refuses to open, in one line that names the file, the place in it, and the way
//!    to go on.
//! 3. **One failure ends it.** After a failed write or sync nothing is acknowledged:
//!    [`Storage::failed`].
//!
//! The log is a write-ahead log of our own in preallocated segments. It is on the path of every
//! operation, and no library was found that tells a torn tail from damage. Small and rare values
//! are in the metadata beside it, and snapshots in files of their own. The two halves watch each
//! other: the log's watermark knows how new the metadata must be, and the metadata has a copy of
//! the vote and the id of its log. Outside the log, nothing current is overwritten: a write goes to
//! the file whose content is out of date.
//!
//! # Modules
//!
//! In the order of their dependencies; none uses one below it.
//!
//! | module | |
//! |---|---|
//! | `error`, `failure` | errors, and the first failure, which ends the store |
//! | `disk` | file operations, real or simulated |
//! | `directories` | creates, locks and removes real directories |
//! | `disk_blocks` | takes back the blocks that a copy shares |
//! | `set_aside` | keeps corrupt data for diagnosis, while there is room |
//! | `format` | the version of a data directory |
//! | `wal` | the write-ahead log; knows bytes, not Raft |
//! | `metadata`, `vote_copy` | ids, small values, the copy of the vote |
//! | `snapshots` | the newest snapshot |
//! | `data_directory` | all of these together, checked against each other |
//! | `scrub` | finds and repairs damage while the store is open |
//! | [`raft_formats`] | the bytes of Raft's votes, log ids and entries |
//! | `log` | Raft's log and vote on the WAL |
//! | `store` | [`Storage`], the interface for the other crates |
//! | `migration` | converts a directory of the first release |
//! | [`memory`] | log and snapshots in memory, for tests |
//!
//! # Formats on disk
//!
//! | file | format | place of the version |
//! |---|---|---|
//! | `meta/record.*` | the metadata | byte 7 of the file |
//! | `wal/*.log` | the head of a segment, in a record | byte 29 of the record |
//! | `wal/*.log` | the operation in a record | byte 29 of the record |
//! | `meta/snapshot.*` | the bytes of the state machine, as they are | the first of these bytes |
//! | `format` | the layout: all the rest, as names of files, headers, hashes, the watermark | the number in its text |
//!
//! All but the layout share one number with everything else that builds read from each other: the
//! [format version](support::format_version). A node writes in the version that its metadata has,
//! and goes on to the next one when the whole cluster does
//! ([`SnapshotStore::raise_written_version`]). A build refuses a version that it does not know, in
//! one line that names the file and says which build to start. It leaves the file as it is.
//!
//! Each decoder has one `match` on the version that it finds. To change a format, add an arm for
//! the new version, and write what the version asked for has. Files of both versions may stand side
//! by side: old segments go with the next purges. A change of the layout can't be taken back, so
//! there should be no further one; [`migrate`] converts layout 1.
//!
//! # Left out
//!
//! Encryption and compression, which are up to the disk and the state machine; more than one log
//! per directory; repair of damage that a start finds. The peers have the data, and a node that
//! guesses does harm.
//!
//! [`save_vote`]: openraft::storage::RaftLogStorage::save_vote

mod data_directory;
mod directories;
mod disk;
#[cfg(target_os = "linux")]
mod disk_blocks;
#[cfg(not(target_os = "linux"))]
mod disk_blocks {
    /// Other systems have no call that unshares blocks.
    pub(crate) fn claim(_dir: &std::path::Path) {}
}
mod error;
mod failure;
mod format;
mod log;
pub mod memory;
mod metadata;
mod migration;
pub mod raft_formats;
mod scrub;
mod set_aside;
#[cfg(test)]
mod simulation;
mod snapshots;
mod store;
mod vote_copy;
mod wal;

pub use data_directory::ClusterStart;
#[cfg(any(test, feature = "simulation"))]
pub use disk::simulated::{Crash, SimulatedDisk};
pub use error::{Error, REBUILD_ADVICE};
pub use log::LogStore;
pub use migration::{Conversion, migrate};
pub use scrub::StoredPart;
pub use snapshots::{SnapshotStore, StoredSnapshot};
pub use store::{Options, SEGMENT_BYTES, Storage};
pub use wal::{DiskReserve, LogMetrics, RecentSyncs, SPARE_SEGMENTS};
