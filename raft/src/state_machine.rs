//! The lock table as a replicated state machine: openraft's trait on one side, [`LockTable`],
//! [`SnapshotStore`] and the [`Feed`] on the other. No rule about locks is made here.
//!
//! Which entries move cluster time, and which of them the coordinator hears of, is decided in
//! [`applier`](engine::applier), which also argues why no lease ends early.
//!
//! # Why replicas stay equal
//!
//! An entry that can't be read, or whose version is unknown, is an error of `apply`, which stops
//! the node: a replica that skips an entry has diverged. The table lives in memory; after a restart
//! it is the last snapshot plus the entries behind it. A snapshot is replaced only by a newer one
//! (`CurrentSnapshot`) that was checked before, and it is on the disk before the log behind it is
//! purged, because openraft purges only what a finished snapshot holds.
//!
//! # What may take long
//!
//! Taking the image of a full table (65,536 keys) happens between two entries and takes about 10 ms
//! of CPU; encoding (20 to 40 ms, 3 to 31 MB) and writing it do not hold up applying: they run on
//! the blocking pool, and so does decoding a received one. The list of what is held, once for each
//! activation, takes about 15 ms, and 65,536 leases that end at once take 40 ms: less than a
//! heartbeat's interval each.
//!
//! The feed is bounded. When the coordinator does not keep up, applying waits for it: it is the
//! coordinator of this very process, and nothing else would slow down its proposals. So the driver
//! must go on reading from the receiver or drop it, also while the node is stopping.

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

/// Most messages that wait for the coordinator. Batches in flight are few, so only a coordinator
/// that does not run at all fills this.
pub const FEED_MESSAGES_MAX: usize = 256;

/// openraft with this state machine.
pub(crate) type RaftHandle = openraft::Raft<TypeConfig, StateMachine>;

/// The replicated state machine of one process.
pub struct StateMachine {
    applier: Applier,
    last_applied: Option<LogId>,
    membership: StoredMembershipOf<TypeConfig>,
    clock: Arc<dyn Clock>,
    feed: mpsc::Sender<Feed>,
    current_snapshot: CurrentSnapshot,
    progress: watch::Sender<Progress>,
    hashes: Arc<StateHashes>,
    /// The format version that the coordinator was told of.
    version_fed: u8,
    recording: Option<Recording>,
}

/// How far this node has applied the log, and to what effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last entry that was applied; `None` on an empty disk.
    pub last_applied: Option<LogId>,
    /// The lock table then. Equal on two nodes with the same `last_applied`, or one of them has
    /// diverged.
    pub table: Summary,
    /// True once an activation was applied: some leader has served this cluster.
    pub was_activated: bool,
    /// The reason why this replica cannot go on: an entry that it could not apply. The error that
    /// openraft reports may be only a consequence of it.
    pub fault: Option<String>,
}

impl StateMachine {
    /// An empty state machine, which openraft then brings up to date from `snapshots` and the log.
    ///
    /// `origin` is the process's random number: batches and activations that carry it are its own.
    /// Returns with it the feed for the coordinator, and how far applying has come.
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
        if let Some(level) = machine.new_level() {
            machine.feed.try_send(level).expect("the feed is empty");
        }
        (machine, feed_receiver, progress_receiver)
    }

    /// Passes every batch to a history.
    pub(crate) fn record_to(&mut self, recording: Recording) {
        self.applier.keep_endings();
        self.recording = Some(recording);
    }

    /// The metrics of snapshots, as they are counted.
    pub fn snapshot_metrics(&self) -> Arc<SnapshotMetrics> {
        self.current_snapshot.metrics()
    }

    /// Returns the hashes of the table after the newest entries, as they are recorded.
    pub(crate) fn hashes(&self) -> Arc<StateHashes> {
        Arc::clone(&self.hashes)
    }

    /// See [`LockTable::list`]. Cluster time is taken to have gone on since it last moved here.
    pub fn list(&self, prefix: &str, count_max: usize, with_records: bool) -> Listing {
        let now = self.applier.cluster_time(self.clock.now());
        self.applier
            .table()
            .list_with(prefix, count_max, now, with_records)
    }

    /// See [`LockTable::jobs`].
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

    /// Counts what is left of the quarantine at the last stamp from now on.
    pub(crate) fn resume_quarantine(&mut self) {
        self.applier.stand_still_until(self.clock.now());
    }

    /// Returns the last applied entry, and the lock table after it.
    pub(crate) fn image(&self) -> (Option<LogId>, Image) {
        (self.last_applied, self.applier.table().image())
    }

    /// Applies one entry. Returns the message to the coordinator, if there is one.
    async fn apply_entry(&mut self, entry: EntryOf<TypeConfig>) -> io::Result<Option<Feed>> {
        let log_id = entry.log_id;
        let message = match entry.payload {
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
                let version = EntryContent::version(payload).map_err(|error| failed(&error))?;
                let now = self.clock.now();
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
                Ok(epoch.map(|epoch| Feed::Applied { epoch, applied }))
            }
            EntryContent::Activate {
                origin,
                epoch,
                active_keys_max,
                token_floor,
            } => {
                self.applier.raise(self.clock.now(), token_floor);
                let activated = self.applier.activate(term, origin, epoch, active_keys_max);
                Ok(activated.map(Feed::Activated))
            }
            EntryContent::FormatVersion(version) if version > VERSION_MAX => {
                Err(failed(&format_args!(
                    "the cluster writes format version {version} from now on, and {}",
                    Advice(version)
                )))
            }
            EntryContent::FormatVersion(version) => {
                self.current_snapshot.raise_version(version).await?;
                self.applier.switch_to(version);
                Ok(self.new_level())
            }
        }
    }

    /// Returns the message that the node writes a newer format version, once for each version.
    fn new_level(&mut self) -> Option<Feed> {
        let version = self.current_snapshot.written_version();
        let is_new = std::mem::replace(&mut self.version_fed, version) < version;
        is_new.then_some(Feed::FormatVersion(version))
    }

    fn record_hash(&self) {
        if let Some(LogId { index, .. }) = self.last_applied {
            let hash = self.applier.table().state_hash();
            self.hashes.record(StateHash { index, hash });
        }
    }

    /// Publishes how far applying has come. Once for each run of entries is enough.
    fn publish(&self) {
        self.progress.send_replace(Progress {
            last_applied: self.last_applied,
            table: self.applier.table().summary(),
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
    /// All of a snapshot: at most 65,536 grants and 4,096 jobs, so less than 31 MB.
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
                // The receiver is gone when the process is about to stop; the replica goes on.
                let _ = self.feed.send(message).await;
            }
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
            self.applier.keep_endings();
            history.skipped_to(self.clock.now(), self.applier.table().now());
        }
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        if let Some(level) = self.new_level() {
            let _ = self.feed.send(level).await;
        }
        self.record_hash();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        match self.current_snapshot.load().await {
            // A follower needs it, and the file is corrupt. The table in memory is at least as new,
            // so it serves as well; the scrub repairs the file. At a start there is no table yet.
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

/// The state at one log id, to be written while applying goes on.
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
