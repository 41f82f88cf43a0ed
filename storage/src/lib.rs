//! The durable storage of one node: Raft's log and vote, the node's identity, and its latest
//! snapshot.
//!
//! Raft is safe only if nodes remember what they promised. A node that forgets its vote may vote
//! twice in one term. If nodes forget entries that they acknowledged, a leader can be elected that
//! lacks them, and it may grant a lock that is already held. So this crate makes three guarantees:
//!
//! 1. **Nothing is acknowledged before it is durable.** A vote's term and candidate are on disk
//!    before [`save_vote`] returns, entries before the append's callback runs, and metadata and
//!    snapshots before the call that saves them returns. Writes to the log become durable in the
//!    order in which they were submitted. Truncations, purges and the committed log id promise
//!    nothing to a peer, so their calls do not wait for a sync.
//! 2. **A store opens complete or not at all.** An opened store contains at least everything that
//!    was acknowledged. If something is missing, opening fails with a one-line error that names the
//!    file, the position and the remedy.
//! 3. **The first failure is final.** After a failed write or sync, nothing more is acknowledged.
//!    See [`Storage::failed`].
//!
//! Two rare cases can lose acknowledged records despite these guarantees. Both are described under
//! [What a power cut can tear](#what-a-power-cut-can-tear).
//!
//! # The parts of a store
//!
//! The log is our own write-ahead log (WAL): checksummed records in preallocated files, called
//! segments. Every lock operation waits for it, so it has to be fast, and we found no library that
//! can also distinguish a torn write from corruption. One thread takes the queued operations as a
//! batch, and normally makes them durable with one write and one fdatasync. After each sync it
//! records how far the log is durable in a small file, the *watermark*.
//!
//! Small values that rarely change, such as the ids of the node and its cluster, are in the
//! *metadata*. Snapshots have files of their own.
//!
//! The log and the metadata check each other, so that a loss in either is noticed at startup:
//!
//! - Each write of the metadata has a number, its *generation*, and the watermark records the
//!   latest. That reveals metadata that has gone back to an earlier write.
//! - The metadata has a copy of the vote. That reveals a log that has lost a vote.
//! - The metadata has the id of its log. That reveals a log that belongs to another store.
//!
//! # What a power cut can tear
//!
//! A write that has not been synced may reach the disk in part, in any order, and may leave garbage
//! in every block that it touches. We assume that the damage stays within those blocks, of 4,096
//! bytes each. So writes stay out of the blocks that hold the only copy of acknowledged data:
//!
//! - **The log** can lose all or part of its last write, which was not acknowledged yet. Each write
//!   is padded to a block boundary, so a torn write cannot harm an earlier one. At startup,
//!   recovery cuts the torn part off. Intact records of the same write may lie beyond the tear, and
//!   recovery overwrites them with zeros, so that they cannot reappear later.
//! - **The metadata and the snapshot** each have two files, which are written alternately. A power
//!   cut can tear only the file that is being replaced, and the other one still has the current
//!   contents.
//! - **The watermark** has two slots in separate blocks, of which at most one can be torn. It is
//!   not synced with every append, so after a power cut it may be out of date. It is never ahead of
//!   the log.
//!
//! The first exception to the guarantees concerns a log from an earlier release. Those releases did
//! not pad their writes, so their logs end in the middle of a block. Such a log is normally
//! continued in a new segment. But if the disk has no room for one, the last block is padded in
//! place, and a power cut during that write can destroy acknowledged records.
//!
//! A torn tail is safe to drop, but corrupt records that were acknowledged are not, and the two
//! look alike. So when recovery reaches bytes that it cannot read, it looks for proof that the log
//! had been synced beyond them. The proof can be the watermark, a later record or a later segment.
//! If it finds one, acknowledged data is missing, and the store refuses to open. Otherwise it takes
//! the bytes for a torn write, and cuts them off.
//!
//! The second exception is a loss that leaves no such proof: the disk corrupts the last synced
//! write, and a power cut also loses the watermark that covered it. `wal/recovery.rs` has the
//! details.
//!
//! # Modules
//!
//! Each module uses only those above it in this table.
//!
//! | module | purpose |
//! |---|---|
//! | `error`, `failure` | errors, and the first failure, after which the store accepts no writes |
//! | `disk` | file operations, real or simulated |
//! | `directories` | creates, locks and removes real directories |
//! | `disk_blocks` | unshares the disk blocks that a file shares with a copy |
//! | `set_aside` | keeps corrupt data for diagnosis, while there is room |
//! | `format` | the layout version of a data directory |
//! | `wal` | the write-ahead log, which handles bytes and knows nothing of Raft |
//! | `metadata`, `vote_copy` | ids, small values, and the copy of the vote |
//! | `snapshots` | the latest snapshot |
//! | `data_directory` | opens all of these, and checks them against each other |
//! | `scrub` | finds and repairs corruption while the store is open |
//! | [`raft_formats`] | the encoding of Raft's votes, log ids and entries |
//! | `log` | openraft's log storage, on top of the WAL |
//! | `store` | [`Storage`], the interface for the other crates |
//! | `migration` | converts a data directory of the first release |
//! | [`memory`] | a log and snapshots in memory, for tests |
//!
//! # Formats on disk
//!
//! | file | content | where its version is |
//! |---|---|---|
//! | `meta/record.*` | the metadata | byte 7 of the file |
//! | `wal/*.log` | the head of a segment, which is its first record | byte 29 of the record |
//! | `wal/*.log` | an operation, in each later record | byte 29 of the record |
//! | `meta/snapshot.*` | the state machine's bytes, unchanged | the first of those bytes |
//! | `format` | the layout, which covers the rest: file names, headers, hashes, the watermark | the number in its text |
//!
//! Except for the layout, these all use the [format version](support::format_version), a single
//! number for everything that one build may read from another. A node writes the version that its
//! metadata records, and moves to the next when the whole cluster does
//! ([`SnapshotStore::raise_written_version`]). A build that finds an unknown version leaves the
//! file untouched, and fails with a one-line error that names the file and the build to start.
//!
//! Each decoder has one `match` on the version. To change a format, add an arm for the new version,
//! and have the encoder write whichever version it is asked for. Files of both versions can
//! coexist, and old segments disappear as the log is purged. A change of the layout cannot be
//! rolled back, so avoid another one. [`migrate`] converts layout 1.
//!
//! # What is left out
//!
//! Encryption is left to the disk, and compression to the state machine. A directory holds only one
//! log.
//!
//! This crate does not repair corruption that it finds at startup, because a wrong guess could
//! break Raft's guarantees. The store refuses to open. The crate `raft` may then give up the data,
//! and rebuild the node from its peers under a new id.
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
