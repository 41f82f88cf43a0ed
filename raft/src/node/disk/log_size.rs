//! Keeps the log short, by deciding when to take a snapshot and which entries to purge.
//!
//! Handles: *a log that grows too large on slow disks.* Each entry is a batch, and batches grow
//! with the load and with the time that a sync takes. For the same number of entries, a log takes
//! twenty times as much space on slow disks as on fast ones. So the log is limited in bytes as
//! well.
//!
//! - A snapshot is made when [`SNAPSHOT_LOG_BYTES`] of log are behind the last one (openraft counts
//!   the entries and may ask earlier).
//! - Behind each snapshot some entries are kept for followers that lag a little: at most
//!   [`KEPT_LOG_BYTES`].
//! - openraft does not purge what it is sending. A follower that is slower than the leader for long
//!   would so keep any length of log alive. Above [`LOG_BYTES_MAX`] the leader does not send it
//!   what is to be purged; openraft then purges, and sends a snapshot instead.
//! - While the disk is full (see [`storage::DiskReserve`]) all of that comes at once, so that
//!   the log goes round in the files that it has: a snapshot after one segment, and one kept.
//! - While its reserve is low, new entries may be waiting for room. Then nothing is kept.
//!
//! openraft's own purging is switched off: it counts entries only.

use std::time::Duration;

use engine::identity::NAME_BYTES_MAX;
use engine::lock_table::{ACTIVE_KEYS_MAX, JOBS_MAX, PLACES_MAX};
use openraft::async_runtime::watch::WatchReceiver;
use storage::Storage;
use wire::{KEY_BYTES_MAX, LABEL_BYTES_MAX, REASON_BYTES_MAX};

use crate::state_machine::RaftHandle;
use crate::transport::PeerNetwork;
use crate::type_config::LogId;

/// Log behind the newest snapshot that brings the next one. At full load it is written in about
/// four seconds. More would lengthen a restart; less would write more snapshot than log.
const SNAPSHOT_LOG_BYTES: u64 = 32 << 20;

/// Most log that is kept behind the newest snapshot: a peer that was away for a moment is then
/// served from the log, not with a whole snapshot.
const KEPT_LOG_BYTES: u64 = 8 << 20;

/// Length of the log above which nothing is kept for followers that lag.
const LOG_BYTES_MAX: u64 = 96 << 20;

/// Largest snapshot: a full table with the longest keys, labels and names of identities. Each grant
/// takes some numbers besides. The largest tenure is a reservation, which names a second key. A
/// job's key and its four ids are no longer than four keys.
pub const SNAPSHOT_BYTES_MAX: u64 = ACTIVE_KEYS_MAX as u64
    * (KEY_BYTES_MAX + LABEL_BYTES_MAX + NAME_BYTES_MAX + 68) as u64
    + (PLACES_MAX * (KEY_BYTES_MAX + 21)) as u64
    + (JOBS_MAX * (4 * KEY_BYTES_MAX + LABEL_BYTES_MAX + NAME_BYTES_MAX + REASON_BYTES_MAX + 190))
        as u64
    + 256;

/// Most that a data directory takes: the log at its greatest length and what is written to it
/// while one more snapshot is made; a segment that is half empty at each end, the prepared one and
/// the reserve; two snapshots; and less than a megabyte of small files.
pub const DATA_BYTES_MAX: u64 = LOG_BYTES_MAX
    + SNAPSHOT_LOG_BYTES
    + (2 + 1 + storage::SPARE_SEGMENTS as u64) * storage::SEGMENT_BYTES as u64
    + 2 * SNAPSHOT_BYTES_MAX
    + (1 << 20);

/// The maximum number of files that storage has open: one for each segment that [`DATA_BYTES_MAX`]
/// counts, and 24 for the snapshots, the small files, and purged segments that wait to be reused.
pub const STORAGE_FILES_MAX: usize = (LOG_BYTES_MAX + SNAPSHOT_LOG_BYTES) as usize
    / storage::SEGMENT_BYTES as usize
    + (2 + 1 + storage::SPARE_SEGMENTS)
    + 24;

/// Time between two looks at the log: at full load less than a megabyte is written meanwhile.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// The log at one moment.
#[derive(Clone, Copy, Debug, Default)]
struct LogState {
    /// The newest applied entry.
    applied: Option<u64>,
    /// The newest entry in the newest snapshot.
    snapshot: Option<u64>,
    /// The newest purged entry.
    purged: Option<u64>,
    /// Bytes of all entries.
    bytes: u64,
    /// Bytes of the entries behind the snapshot.
    bytes_behind_snapshot: u64,
    /// The newest entry so far before the end of the snapshot that it need not be kept.
    kept_behind: Option<u64>,
    /// While the disk has no room: the bytes that bring a snapshot, and that are kept behind it.
    full: Option<u64>,
}

/// The steps that keep the log short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Steps {
    /// Make a snapshot.
    snapshot: bool,
    /// Purge up to this entry.
    purge: Option<u64>,
    /// Do so also if a follower has not got these entries yet.
    at_once: bool,
}

impl LogState {
    fn steps(&self, kept_entries: u64) -> Steps {
        let snapshot_bytes = self.full.unwrap_or(SNAPSHOT_LOG_BYTES);
        let by_count = self
            .snapshot
            .and_then(|index| index.checked_sub(kept_entries));
        let purge = by_count
            .max(self.kept_behind)
            .filter(|_| self.snapshot.is_some());
        Steps {
            snapshot: self.applied > self.snapshot && self.bytes_behind_snapshot >= snapshot_bytes,
            purge: purge.filter(|index| Some(*index) > self.purged),
            at_once: self.full.is_some() || self.bytes >= LOG_BYTES_MAX,
        }
    }
}

/// The task that keeps the log short.
pub(crate) struct LogSizeLimit {
    pub(crate) storage: Storage,
    pub(crate) raft: RaftHandle,
    pub(crate) network: PeerNetwork,
    /// Most entries that are kept behind a snapshot.
    pub(crate) kept_entries: u64,
}

impl LogSizeLimit {
    /// Runs until Raft has stopped.
    pub(crate) async fn run(self) {
        loop {
            tokio::time::sleep(LOOK_PERIOD).await;
            let steps = self.look().steps(self.kept_entries);
            let trigger = self.raft.trigger();
            if steps.snapshot && trigger.snapshot().await.is_err() {
                return;
            }
            let Some(index) = steps.purge else { continue };
            if trigger.purge_log(index).await.is_err() {
                return;
            }
            if steps.at_once {
                self.network.stop_sending_up_to(index);
            }
        }
    }

    fn look(&self) -> LogState {
        let storage = &self.storage;
        let reserve = storage.reserve();
        // No purge frees the one segment that is being written.
        let full = if reserve.is_low() && storage.log_segments() > 1 {
            Some(0)
        } else {
            reserve.is_short().then(|| reserve.segment_bytes())
        };
        let kept = full.unwrap_or(KEPT_LOG_BYTES);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map(|id| id.index());
        let (snapshot, purged) = (index(metrics.snapshot), index(metrics.purged));
        LogState {
            applied: index(metrics.last_applied),
            snapshot,
            purged,
            bytes: storage.log_bytes_after(None),
            bytes_behind_snapshot: storage.log_bytes_after(snapshot),
            kept_behind: snapshot.and_then(|index| storage.log_entry_before(index, kept)),
            full,
        }
    }
}

#[cfg(test)]
mod tests {
    use support::format_version::VERSION_MAX;
    use wire::Lease;

    use super::*;
    use std::sync::Arc;

    use engine::lock_table::{
        Applicant, Batch, Command, Due, DueChange, LockTable, RunCommand, RunDetails, RunExtras,
        Stamp, StickCommand, Tick, WallTime,
    };

    #[test]
    #[ignore = "heavy: fills a table"]
    fn the_largest_snapshot_and_batch_are_within_their_bounds() {
        let mut table = LockTable::new(ACTIVE_KEYS_MAX);
        let lease = Lease::from_seconds(1).unwrap();
        let longest = wire::ClaimedAcquire {
            wait: wire::Wait(0),
            lease,
            owner: wire::Owner(0),
            limit: wire::Limit::EXCLUSIVE,
            claim: wire::Claim::new([1; 16]).unwrap(),
            attempt: 1,
            key: "unused".parse().unwrap(),
            label: "x".repeat(LABEL_BYTES_MAX).parse().unwrap(),
        };
        let applicant = Applicant::claiming(&"x".repeat(NAME_BYTES_MAX), &longest);
        let applicant = Arc::new(applicant);
        let name = |number| format!("{number:0>width$}", width = wire::KEY_BYTES_MAX);
        let acquire = |number| Command::AcquireAs {
            key: name(number).parse().unwrap(),
            lease,
            applicant: Arc::clone(&applicant),
            hold_seconds_max: Some(1),
        };
        let applied = table.apply(&Batch {
            origin: 1,
            sequence: 1,
            stamp: Stamp(1),
            commands: (0..ACTIVE_KEYS_MAX).map(acquire).collect(),
        });
        assert_eq!(table.active_keys(), applied.outcomes.len());
        let (at, grace_seconds) = (WallTime(1), 1);
        let details = RunDetails {
            at: Some(at),
            due: DueChange::Set(Due { at, grace_seconds }),
            ..RunDetails::LEVEL_3
        };
        let begin = |number: u32| {
            let run = RunCommand {
                step: wire::RunStep::Begin,
                job: name(number).parse().unwrap(),
                token: wire::Token::new(u64::from(number) + 1),
                claim: longest.claim,
                identity: applicant.identity().to_owned(),
                record: name(ACTIVE_KEYS_MAX).parse().unwrap(),
                remember: 1.try_into().unwrap(),
                label: longest.label.clone(),
                hold_seconds_max: Some(1),
            };
            let extras = RunExtras {
                tick: Some(Tick { at, next: at }),
                is_peek: false,
                reason: Some("x".repeat(REASON_BYTES_MAX)),
            };
            Command::RunWithExtras(run.into(), details.into(), extras.into())
        };
        let batch_of = |commands| Batch {
            origin: 1,
            sequence: 2,
            stamp: Stamp(1),
            commands,
        };
        table.apply(&batch_of((0..ACTIVE_KEYS_MAX).map(begin).collect()));
        // Sticky locks fill the rest of the reserve, with names of the greatest length.
        let holder = "x".repeat(wire::HOLDER_NAME_BYTES_MAX);
        let stick = |number: u32| {
            Command::Stick(Box::new(StickCommand {
                key: name(number).parse().unwrap(),
                holder: holder.parse().unwrap(),
                identity: applicant.identity().to_owned(),
                lease: Some(1.try_into().unwrap()),
                short: Some((wire::Token::new(u64::from(number) + 1), longest.claim)),
                label: Some(longest.label.clone()),
                hold_seconds_max: Some(1),
            }))
        };
        table.apply(&batch_of((0..ACTIVE_KEYS_MAX).rev().map(stick).collect()));
        assert_eq!(table.summary().sticky_grants, PLACES_MAX);
        let bytes = table.image().encode(VERSION_MAX).len() as u64;
        assert!(bytes <= SNAPSHOT_BYTES_MAX && bytes > SNAPSHOT_BYTES_MAX * 9 / 10);

        // The driver's batches have at most 512 commands. Those of version 3 count twice, but one
        // may take the last place.
        for commands in [
            (0..512).map(acquire).collect(),
            (0..511).map(acquire).chain([begin(0)]).collect(),
            vec![begin(0); 256],
            vec![stick(0); 256],
        ] {
            let batch = crate::EntryContent::Batch(batch_of(commands));
            assert!(batch.encode(VERSION_MAX).0.len() <= crate::node::BATCH_BYTES_MAX);
        }
    }

    const KEPT_ENTRIES: u64 = 100;
    const SEGMENT_BYTES: u64 = storage::SEGMENT_BYTES as u64;

    /// A log that needs nothing.
    fn idle() -> LogState {
        LogState {
            applied: Some(5_000),
            snapshot: Some(4_000),
            purged: Some(3_900),
            bytes: 1_000,
            bytes_behind_snapshot: 500,
            ..LogState::default()
        }
    }

    #[test]
    fn a_snapshot_comes_with_the_bytes_behind_the_last_one() {
        let steps = |log: LogState| log.steps(KEPT_ENTRIES);
        assert_eq!(steps(idle()), Steps::default());
        let long = LogState {
            bytes_behind_snapshot: SNAPSHOT_LOG_BYTES,
            ..idle()
        };
        assert!(steps(long).snapshot);
        let first = LogState {
            snapshot: None,
            ..long
        };
        assert!(steps(first).snapshot);
        let nothing_new = LogState {
            applied: long.snapshot,
            ..long
        };
        assert!(!steps(nothing_new).snapshot);
        let on_a_full_disk = LogState {
            bytes_behind_snapshot: SEGMENT_BYTES,
            ..idle()
        };
        assert!(!steps(on_a_full_disk).snapshot);
        let on_a_full_disk = LogState {
            full: Some(SEGMENT_BYTES),
            ..on_a_full_disk
        };
        assert!(steps(on_a_full_disk).snapshot);
    }

    #[test]
    fn what_is_kept_behind_a_snapshot_is_bounded_in_entries_and_in_bytes() {
        let purge = |log: LogState| log.steps(KEPT_ENTRIES).purge;
        let few = LogState {
            purged: Some(10),
            ..idle()
        };
        assert_eq!(purge(few), Some(3_900));
        let large = LogState {
            kept_behind: Some(3_990),
            ..few
        };
        assert_eq!(purge(large), Some(3_990));
        let none = LogState {
            snapshot: None,
            purged: None,
            ..idle()
        };
        assert_eq!(purge(none), None);
    }

    #[test]
    fn a_follower_that_lags_keeps_a_log_only_up_to_its_greatest_length() {
        let at_once = |log: LogState| log.steps(KEPT_ENTRIES).at_once;
        assert!(!at_once(idle()));
        assert!(at_once(LogState {
            bytes: LOG_BYTES_MAX,
            ..idle()
        }));
        assert!(at_once(LogState {
            full: Some(SEGMENT_BYTES),
            ..idle()
        }));
    }
}
