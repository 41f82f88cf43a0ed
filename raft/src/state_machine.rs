//! Connects the [`LockTable`] to openraft, as its replicated state machine. It applies committed
//! entries, sends their outcomes to the coordinator through the [`Feed`], and keeps snapshots in
//! the [`SnapshotStore`]. It contains no rules about locks.
//!
//! [`applier`](engine::applier) decides which entries advance cluster time, and which of them the
//! coordinator is told about. It also explains why no lease ends early.
//!
//! # Why replicas stay identical
//!
//! If an entry cannot be decoded, or has an unknown version, `apply` fails and the node stops. A
//! replica that skipped the entry would diverge.
//!
//! The table lives in memory. After a restart it is rebuilt from the last snapshot and the entries
//! that follow it, so there must never be a gap between the two. Three rules ensure that:
//!
//! - A snapshot is replaced only by a newer one (`CurrentSnapshot`).
//! - A snapshot from the leader is decoded before it is stored, so an invalid one replaces nothing.
//! - openraft purges entries only once a snapshot that covers them is on disk.
//!
//! # Slow operations
//!
//! These times are for a full table of 65,536 keys:
//!
//! | operation | time | runs on |
//! |---|---|---|
//! | copying the table for a snapshot (the copy is called an *image*) | about 10 ms | Raft's thread, between two entries |
//! | listing the held keys, once for each leader epoch | about 15 ms | Raft's thread |
//! | expiring all leases at once | 40 ms | Raft's thread |
//! | encoding a snapshot of 3 to 31 MB | 20 to 40 ms | the blocking pool, as do writing and decoding |
//!
//! So each operation on Raft's thread is shorter than a heartbeat interval.
//!
//! The feed, the channel to the coordinator, is bounded. If the coordinator falls behind, applying
//! waits for it. That is deliberate: the coordinator is in this process, and nothing else would
//! slow down its proposals. So the server's driver, which runs the coordinator, must keep reading
//! from the feed or drop it, even while the node is stopping.

mod current_snapshot;
mod hashes;
mod recording;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::entry::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use storage::SnapshotStore;
use tokio::sync::{mpsc, watch};

pub(crate) use current_snapshot::META_FORMAT;
pub use current_snapshot::SnapshotMetrics;
pub(crate) use hashes::{StateHash, StateHashes};
pub(crate) use recording::Recording;

use crate::entry::EntryContent;
use crate::type_config::{LogId, Payload, TypeConfig};
use current_snapshot::CurrentSnapshot;
use engine::applier::Applier;
use engine::feed::Feed;
use engine::history::AppliedBatch;
use engine::lock_table::{Image, JobListing, Listing, LockTable, Summary};
use support::clock::Clock;
use support::codec::Advice;
use support::format_version::{VERSION_MAX, VERSION_MIN};

/// The capacity of the feed. Only a few batches are in flight at a time, so the feed fills up only
/// if the coordinator is not running at all.
pub const FEED_MESSAGES_MAX: usize = 256;

/// openraft with this state machine.
pub(crate) type RaftHandle = openraft::Raft<TypeConfig, StateMachine>;

/// The replicated state machine of one process.
pub struct StateMachine {
    /// Owns the lock table, and tracks cluster time and the leader epochs.
    applier: Applier,
    last_applied: Option<LogId>,
    membership: StoredMembershipOf<TypeConfig>,
    clock: Arc<dyn Clock>,
    feed: mpsc::Sender<Feed>,
    current_snapshot: CurrentSnapshot,
    progress: watch::Sender<Progress>,
    /// The table's hash after each of the latest entries, for comparing replicas.
    hashes: Arc<StateHashes>,
    /// The latest format version that was sent to the coordinator.
    version_fed: u8,
    /// The history of ended grants, if this node keeps one.
    recording: Option<Recording>,
}

/// How far this node has applied the log, and the resulting state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last entry that was applied; `None` on an empty disk.
    pub last_applied: Option<LogId>,
    /// A summary of the lock table at that entry. If it differs between two nodes with the same
    /// `last_applied`, one of them has diverged.
    pub table: Summary,
    /// True once an `Activate` entry has been applied, which means that this cluster has had a
    /// serving leader.
    pub was_activated: bool,
    /// The error of an entry that could not be applied, which stops this replica. It is kept here
    /// because openraft may report only a consequence of it.
    pub fault: Option<String>,
}

impl StateMachine {
    /// Creates an empty state machine, which openraft then brings up to date from `snapshots` and
    /// the log. Also returns the feed for the coordinator, and a receiver for the progress.
    ///
    /// `origin` is a random number that identifies this process. An `Activate` entry that carries
    /// it was proposed by this process.
    pub fn new(
        origin: u64,
        clock: Arc<dyn Clock>,
        snapshots: SnapshotStore,
    ) -> (Self, mpsc::Receiver<Feed>, watch::Receiver<Progress>) {
        let (feed, feed_receiver) = mpsc::channel(FEED_MESSAGES_MAX);
        let (progress, progress_receiver) = watch::channel(Progress::default());
        let mut machine = Self {
            applier: Applier::new(clock.now(), origin, LockTable::default()),
            last_applied: None,
            membership: StoredMembershipOf::<TypeConfig>::default(),
            clock,
            feed,
            current_snapshot: CurrentSnapshot::new(snapshots),
            progress,
            hashes: Arc::default(),
            version_fed: VERSION_MIN,
            recording: None,
        };
        // Tell the coordinator at once if the data directory already uses a newer version.
        if let Some(level) = machine.new_level() {
            machine.feed.try_send(level).expect("the feed is empty");
        }
        (machine, feed_receiver, progress_receiver)
    }

    /// From now on, reports every applied batch to a history of ended grants, for operators.
    pub(crate) fn record_to(&mut self, recording: Recording) {
        // The table notes which grants each batch ends only if it is asked to.
        self.applier.keep_endings();
        self.recording = Some(recording);
    }

    /// Returns the snapshot metrics.
    pub fn snapshot_metrics(&self) -> Arc<SnapshotMetrics> {
        self.current_snapshot.metrics()
    }

    /// Returns the table's hashes after the latest entries, for comparing replicas.
    pub(crate) fn hashes(&self) -> Arc<StateHashes> {
        Arc::clone(&self.hashes)
    }

    /// Lists the locks whose keys start with `prefix`; see [`LockTable::list`]. The current cluster
    /// time is estimated as the last stamp plus the time since this node applied it.
    pub fn list(&self, prefix: &str, count_max: usize, with_records: bool) -> Listing {
        let now = self.applier.cluster_time(self.clock.now());
        self.applier
            .table()
            .list_with(prefix, count_max, now, with_records)
    }

    /// Lists the jobs whose keys start with `prefix`; see [`LockTable::jobs`].
    pub(crate) fn jobs(&self, prefix: &str) -> JobListing {
        let now = self.applier.cluster_time(self.clock.now());
        self.applier.table().jobs(prefix, now)
    }

    /// See [`LockTable::census`].
    pub(crate) fn census(&self) -> engine::lock_table::Census {
        self.applier.table().census()
    }

    /// Returns the time until the quarantine ends; zero if there is none.
    pub(crate) fn quarantine_left(&self) -> Duration {
        Duration::from_nanos(self.applier.quarantine_left(self.clock.now()))
    }

    /// Restarts the quarantine's countdown from what was left at the last stamp, so that the time
    /// since then does not count. For example, if 60 s were left then, and the cluster has since
    /// had no leader for 40 s, 60 s are still left.
    pub(crate) fn resume_quarantine(&mut self) {
        self.applier.stand_still_until(self.clock.now());
    }

    /// Returns the last applied entry, and the lock table after it.
    pub(crate) fn image(&self) -> (Option<LogId>, Image) {
        (self.last_applied, self.applier.table().image())
    }

    /// Applies one entry. Returns the message for the coordinator, if there is one.
    async fn apply_entry(&mut self, entry: EntryOf<TypeConfig>) -> io::Result<Option<Feed>> {
        let log_id = entry.log_id;
        let message = match entry.payload {
            // openraft writes a blank entry at the start of each term.
            EntryPayload::Blank => None,
            EntryPayload::Normal(payload) => self.apply_payload(log_id, &payload).await?,
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembershipOf::<TypeConfig>::new(Some(log_id), membership);
                None
            }
        };
        self.last_applied = Some(log_id);
        self.record_hash();
        Ok(message)
    }

    async fn apply_payload(
        &mut self,
        log_id: LogId,
        payload: &Payload,
    ) -> io::Result<Option<Feed>> {
        let term = log_id.committed_leader_id().term;
        let failed = |why: &dyn Display| io::Error::other(format!("cannot apply {log_id}: {why}"));
        let entry = EntryContent::decode(payload).map_err(|error| failed(&error))?;
        match entry {
            EntryContent::Batch(batch) => {
                // An entry must have the same effect in every build, so it is applied by the rules
                // of its own format version.
                let version = EntryContent::version(payload).map_err(|error| failed(&error))?;
                let now = self.clock.now();
                // The history needs to know whether a job's run was in progress before this batch.
                let had_runner = self.applier.table().has_runner();
                let (applied, epoch) = self.applier.apply(now, term, version, &batch);
                if let Some(recording) = &self.recording {
                    let recorded = AppliedBatch {
                        timing: recording.timing(log_id, epoch.is_some()),
                        had_runner,
                        batch: &batch,
                        applied: &applied,
                        endings: self.applier.table().endings(),
                    };
                    recording.history.applied(now, recorded);
                }
                // `epoch` is `Some` only if this process proposed the batch in its current epoch.
                // Only then are clients waiting here for its outcomes.
                Ok(epoch.map(|epoch| Feed::Applied { epoch, applied }))
            }
            EntryContent::Activate {
                origin,
                epoch,
                active_keys_max,
                token_floor,
            } => {
                // Every node applies the token floor. `activate` returns `Some` only on the process
                // that proposed this entry, whose coordinator then starts to serve.
                self.applier.raise(self.clock.now(), token_floor);
                let activated = self.applier.activate(term, origin, epoch, active_keys_max);
                Ok(activated.map(Feed::Activated))
            }
            // This build cannot read the entries that will follow, so the node must stop.
            EntryContent::FormatVersion(version) if version > VERSION_MAX => {
                Err(failed(&format_args!(
                    "the cluster writes format version {version} from now on, and {}",
                    Advice(version)
                )))
            }
            EntryContent::FormatVersion(version) => {
                // Store the version first, so that an older build refuses this data directory
                // before anything in it uses the new format.
                self.current_snapshot.raise_version(version).await?;
                self.applier.switch_to(version);
                Ok(self.new_level())
            }
        }
    }

    /// Returns a message for the coordinator if the node has started to write a newer format
    /// version. Each version is reported once. The version determines which protocol level the
    /// coordinator offers to clients, hence this method's name.
    fn new_level(&mut self) -> Option<Feed> {
        let version = self.current_snapshot.written_version();
        let is_new = std::mem::replace(&mut self.version_fed, version) < version;
        is_new.then_some(Feed::FormatVersion(version))
    }

    /// Stores the table's hash under the index of the last applied entry.
    fn record_hash(&self) {
        if let Some(LogId { index, .. }) = self.last_applied {
            let hash = self.applier.table().state_hash();
            self.hashes.record(StateHash { index, hash });
        }
    }

    /// Publishes the progress. Once after each group of entries is enough.
    fn publish(&self) {
        self.progress.send_replace(Progress {
            last_applied: self.last_applied,
            table: self.applier.table().summary(),
            // The table has no limit on its grants until the first `Activate` entry sets one. So
            // the presence of a limit shows that such an entry was applied.
            was_activated: self.applier.table().active_keys_max().is_some(),
            fault: None,
        });
    }

    fn snapshot_meta(&self) -> SnapshotMetaOf<TypeConfig> {
        SnapshotMetaOf::<TypeConfig> {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    /// A whole snapshot, in memory. It has at most 65,536 grants and 4,096 jobs, so it is smaller
    /// than 31 MB.
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogId>, StoredMembershipOf<TypeConfig>)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let message = self.apply_entry(entry).await;
            if let Err(error) = &message {
                self.progress
                    .send_modify(|progress| progress.fault = Some(error.to_string()));
            }
            if let Some(message) = message? {
                // The receiver is dropped when the process is about to stop. Keep applying anyway.
                let _ = self.feed.send(message).await;
            }
            // Only an entry that this process proposed has a responder.
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        self.publish();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            meta: self.snapshot_meta(),
            image: Arc::new(self.applier.table().image()),
            current_snapshot: self.current_snapshot.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Bytes,
    ) -> io::Result<()> {
        let received = self.current_snapshot.receive(meta.clone(), snapshot);
        let table = received.await?;
        self.applier.install(self.clock.now(), table);
        if let Some(Recording { history, .. }) = &self.recording {
            // The new table must be asked again to note ended grants. The history has missed the
            // entries that the snapshot covers, so tell it about the gap.
            self.applier.keep_endings();
            history.skipped_to(self.clock.now(), self.applier.table().now());
        }
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        // The snapshot may include a format switch that this node never saw as an entry.
        if let Some(level) = self.new_level() {
            // As in `apply`, a dropped receiver only means that the process is stopping.
            let _ = self.feed.send(level).await;
        }
        self.record_hash();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        match self.current_snapshot.load().await {
            // A follower needs the snapshot, but its file is unreadable. An error would stop this
            // node, so send a snapshot of the table in memory, which is at least as new. The
            // store's periodic check for corruption repairs the file later.
            //
            // At startup nothing has been applied, so there is no table to fall back on, and the
            // error is returned.
            Err(_) if self.last_applied.is_some() => {
                let image = self.applier.table().image();
                Ok(Some(SnapshotOf::<TypeConfig, Bytes> {
                    meta: self.snapshot_meta(),
                    snapshot: self.current_snapshot.encode(image).await?,
                }))
            }
            loaded => loaded,
        }
    }
}

/// An image of the state at one log id, which can be written while later entries are applied.
pub struct SnapshotBuilder {
    meta: SnapshotMetaOf<TypeConfig>,
    image: Arc<Image>,
    current_snapshot: CurrentSnapshot,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, Bytes>> {
        let snapshot = self
            .current_snapshot
            .build(self.meta.clone(), self.image.clone())
            .await?;
        Ok(SnapshotOf::<TypeConfig, Bytes> {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}
