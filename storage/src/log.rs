//! Implements openraft's log storage, which holds the entries and the vote, on top of the
//! write-ahead log (WAL). An entry is *live* if it has been appended, and neither truncated nor
//! purged.
//!
//! **Entries are readable at once.** `append` adds the entries to the WAL's queue and to a cache,
//! and runs its callback after the sync. Replication and the state machine read recent entries from
//! the cache, and older ones from their segments. An entry leaves the cache only once it is
//! durable. To track that, submitted operations are numbered, and the WAL reports how many of them
//! are durable.
//!
//! **Readers and the WAL see the same order.** One lock guards [`SubmittedLog`], the state in
//! memory. Every change is submitted to the WAL's queue and applied to that state without releasing
//! the lock in between. Readers look up positions under the same lock. So if a reader finds an
//! entry that is live but not cached, that entry is on disk, and no queued operation is about to
//! drop or replace it.
//!
//! **Only votes and appends wait for a sync.** Truncations and purges do not, because they promise
//! nothing to a peer. They precede the next append in the log, so its sync covers them. If the node
//! crashes before that, it may restart as it was just before the truncation or the purge, which is
//! a valid state.
//!
//! **The result of an election is saved without waiting.** openraft saves a vote twice: when it is
//! cast, and again, marked as committed, when its candidate has won. Raft's safety needs only the
//! term and the candidate (figure 2 of <https://raft.github.io/raft.pdf>), and those are already
//! durable. A second wait would block the winner and its voters for another sync. On slow disks,
//! their election timers would then expire before the first heartbeat.
//!
//! **The committed log id never causes a write of its own,** except at a clean stop. It is added to
//! the next write. If a crash leaves an older id, the node only has to wait until its leader tells
//! it what is committed. The id is written after all entries that were submitted before it. So if
//! the log ends before the entry that the id names, entries have been lost, and the store refuses
//! to open.
//!
//! **A corrupt entry that a follower needs does not stop the node.** Suppose that one of three
//! nodes has an empty disk, and the leader finds a corrupt entry while it sends that node the log.
//! openraft stops at any read error, which would leave only one node with data, and so no quorum.
//! If the entry is committed, the leader avoids that:
//!
//! 1. The read returns no entries instead of an error, and openraft sends a heartbeat.
//! 2. The read notifies the [scrub](crate::scrub), which repairs corruption. The node takes a
//!    snapshot of its table in memory, and purges the entry.
//! 3. The follower gets that snapshot.
//!
//! This does not let the leader skip an entry itself. If its state machine has not applied the
//! entry yet, the state machine reads it next, and that read does stop the node. Any other failed
//! read fails the store too, because nothing on this node can replace the entry.
//!
//! **A vote never goes back,** whichever component saves it. The store refuses a vote that is less
//! than the current one, or that is for another candidate in the same term.

mod submitted;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::errors::LeaderChanged;
use openraft::storage::{IOFlushed, LeaderBoundedStreamError, RaftLogStorage};
use openraft::type_config::alias::{LeaderIdOf, LogIdOf, VoteOf};
use openraft::vote::RaftVote;
use openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use support::machine::spawn_blocking;

use crate::data_directory::DataDirectory;
use crate::error::Error;
use crate::raft_formats::LogTypes;
use crate::wal::{Completion, NumberedVote, Op, SMALL_BYTES_MAX, WriteRequest};
use submitted::{encode, read_entry};

pub(crate) use submitted::SubmittedLog;

/// The maximum encoded size of the entries that a stream, or `limited_get_log_entries`, reads at a
/// time.
const READ_BYTES_MAX: usize = 1 << 20;

/// The pause after replication could not read an entry. openraft retries that read until the entry
/// is purged.
const FAILED_READ_PAUSE: Duration = Duration::from_millis(100);

/// Raft's log and vote on disk. Clones share the same log.
pub struct LogStore<C: LogTypes> {
    directory: Arc<DataDirectory>,
    submitted: Arc<Mutex<SubmittedLog<C>>>,
    /// True if `read_vote` reports the vote as not committed; see
    /// [`LogStore::without_known_leader`].
    hides_leader: bool,
}

/// An entry that could not be read from its segment.
struct UnreadableEntry {
    index: u64,
    error: Error,
}

impl<C: LogTypes> Clone for LogStore<C> {
    fn clone(&self) -> Self {
        LogStore {
            directory: Arc::clone(&self.directory),
            submitted: Arc::clone(&self.submitted),
            hides_leader: self.hides_leader,
        }
    }
}

impl<C: LogTypes> Debug for LogStore<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogStore")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

impl<C: LogTypes> LogStore<C> {
    pub(crate) fn new(
        directory: Arc<DataDirectory>,
        submitted: Arc<Mutex<SubmittedLog<C>>>,
    ) -> Self {
        LogStore {
            directory,
            submitted,
            hides_leader: false,
        }
    }

    /// Returns a handle that reports the vote as if its election were still undecided. That is a
    /// valid state: a crash just before the election's result became durable would leave the same.
    ///
    /// openraft is started with this handle, for two reasons. First, after reading a *committed*
    /// vote, one whose candidate has won, openraft would neither vote nor campaign for an election
    /// timeout. The wait protects a leader that serves reads without asking its followers. This
    /// service never does that, and the wait would delay every restart of a majority.
    ///
    /// Second, a committed vote for this node itself would make openraft campaign at once. The node
    /// would then raise its term before its peers had confirmed that its data is not an old copy.
    /// Only this handle prevents that.
    pub fn without_known_leader(self) -> Self {
        LogStore {
            hides_leader: true,
            ..self
        }
    }

    fn lock(&self) -> MutexGuard<'_, SubmittedLog<C>> {
        self.submitted
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Submits one operation without waiting for it.
    fn submit(&self, op: Op) -> Result<(), Error> {
        let request = WriteRequest {
            ops: vec![op],
            done: Completion::none(),
        };
        self.directory.wal.queue().submit(request).map(|_| ())
    }
}

impl<C: LogTypes> LogStore<C>
where
    C::Entry: Clone,
{
    /// Reads the live entries in `start..end`, up to `bytes_max` bytes, but always at least one if
    /// there is any. An unreadable entry fails the store.
    async fn read(&self, range: (u64, u64), bytes_max: usize) -> io::Result<Vec<C::Entry>> {
        let entries = self.try_read(range, bytes_max).await?;
        entries.map_err(|unreadable| self.fail(unreadable))
    }

    /// Like `read`, but lets the caller decide whether an unreadable entry fails the store. Such an
    /// entry is the inner error. The outer error is any other failure.
    async fn try_read(
        &self,
        range: (u64, u64),
        bytes_max: usize,
    ) -> io::Result<Result<Vec<C::Entry>, UnreadableEntry>> {
        let plan = self
            .lock()
            .plan_read(&self.directory.wal, range, bytes_max)?;
        if plan.on_disk.is_empty() {
            return Ok(Ok(plan.cached));
        }
        // A disk read must not block Raft's thread.
        let from_disk = spawn_blocking(move || -> Result<Vec<_>, UnreadableEntry> {
            let read = |(location, index)| {
                read_entry::<C>(location, index).map_err(|error| UnreadableEntry { index, error })
            };
            plan.on_disk.iter().zip(plan.first..).map(read).collect()
        });
        let entries = from_disk.await.map_err(io::Error::other)?;
        Ok(entries.map(|mut entries| {
            entries.extend(plan.cached);
            entries
        }))
    }

    /// Fails the store. Raft stops at the returned error; the operator sees the store's failure.
    fn fail(&self, unreadable: UnreadableEntry) -> io::Error {
        self.directory.failure.fail(unreadable.error).into()
    }

    /// Returns true if a snapshot of the table in memory can replace this entry. The entry must be
    /// committed, and the fault must be the disk's, not an entry that this build cannot decode.
    fn is_repairable(&self, unreadable: &UnreadableEntry) -> bool {
        let is_of_disk = matches!(unreadable.error, Error::Corrupted { .. } | Error::Io { .. });
        is_of_disk && unreadable.index < self.lock().committed.next_index()
    }

    /// Streams the entries in `range`, reading them in chunks.
    ///
    /// Between two chunks, a new leader could truncate the log and replace the rest. The stream
    /// would then mix the entries of two leaders. So if `leader` is given, the stream fails as soon
    /// as this node's vote no longer names it as the elected leader.
    fn stream(
        &self,
        range: (u64, u64),
        leader: Option<LeaderIdOf<C>>,
    ) -> impl Stream<Item = Result<C::Entry, LeaderBoundedStreamError<C>>> + Send + 'static {
        let reader = self.clone();
        // The stream's state is the range that is still to be read (`rest`), and the entries that
        // have been read but not yet returned (`ready`).
        let start = (Some(range), VecDeque::new());
        futures_util::stream::unfold(start, move |(mut rest, mut ready)| {
            let reader = reader.clone();
            async move {
                if let Some(entry) = ready.pop_front() {
                    return Some((Ok(entry), (rest, ready)));
                }
                let (start, end) = rest.take()?;
                let entries = match reader.read((start, end), READ_BYTES_MAX).await {
                    Ok(entries) => entries,
                    Err(error) => return Some((Err(error.into()), (None, ready))),
                };
                // Check after the read. If the vote is still the leader's, nothing was truncated
                // during it.
                if let Some(error) = leader.and_then(|leader| reader.leader_changed(leader)) {
                    return Some((Err(error.into()), (None, ready)));
                }
                ready = entries.into();
                let entry = ready.pop_front()?;
                let next = ready.back().unwrap_or(&entry).index() + 1;
                Some((Ok(entry), (Some((next, end)).filter(|_| next < end), ready)))
            }
        })
    }

    /// Returns an error unless this node's vote is for `leader`, and is marked as committed.
    fn leader_changed(&self, leader: LeaderIdOf<C>) -> Option<LeaderChanged<C>> {
        let vote = self.lock().vote.clone();
        let unchanged = vote
            .as_ref()
            .is_some_and(|vote| *vote.leader_id() == leader && vote.is_committed());
        (!unchanged).then(|| LeaderChanged::new(leader, vote))
    }
}

impl<C: LogTypes> RaftLogReader<C> for LogStore<C>
where
    C::Entry: Clone,
{
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<C::Entry>> {
        self.read(bounds(&range), usize::MAX).await
    }

    /// openraft calls this for replication only.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        match self.try_read((start, end), READ_BYTES_MAX).await? {
            Ok(entries) => Ok(entries),
            Err(unreadable) if self.is_repairable(&unreadable) => {
                // Have the scrub purge the entry, and keep the node running meanwhile.
                self.directory.failed_reads.notify_one();
                tokio::time::sleep(FAILED_READ_PAUSE).await;
                Ok(Vec::new())
            }
            Err(unreadable) => Err(self.fail(unreadable)),
        }
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<C::Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Box::pin(self.stream(bounds(&range), None).map(|item| {
            item.map_err(|error| match error {
                LeaderBoundedStreamError::IoError(error) => error,
                LeaderBoundedStreamError::LeaderChanged(error) => io::Error::other(error),
            })
        }))
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderIdOf<C>,
        range: RB,
    ) -> impl Stream<Item = Result<C::Entry, LeaderBoundedStreamError<C>>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Box::pin(self.stream(bounds(&range), Some(leader)))
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        let vote = self.lock().vote.clone();
        Ok(vote.map(|vote| match self.hides_leader {
            // `false` clears the mark that the vote is committed.
            true => RaftVote::from_leader_id(*vote.leader_id(), false),
            false => vote,
        }))
    }
}

impl<C: LogTypes> RaftLogStorage<C> for LogStore<C>
where
    C::Entry: Clone,
{
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let log = self.lock();
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        let bytes = encode(vote, SMALL_BYTES_MAX)?;
        let (done, durable) = tokio::sync::oneshot::channel();
        let numbered = {
            let mut log = self.lock();
            let current = log.vote.as_ref();
            if current.is_some_and(|current| goes_back(current, vote)) {
                let what = format!("vote {vote} after {current:?}");
                return Err(Error::Refused(what).into());
            }
            // True if this vote was cast earlier, and is now only being marked as committed.
            let is_cast = current.is_some_and(|current| current.leader_id() == vote.leader_id());
            let numbered = NumberedVote {
                number: log.vote_number + 1,
                bytes,
            };
            let request = WriteRequest {
                ops: vec![Op::Vote(numbered.clone())],
                done: Completion::new(move |result| drop(done.send(result))),
            };
            let queue = self.directory.wal.queue();
            let op = queue.submit(request)?;
            log.vote_number = numbered.number;
            // Marking a vote as committed needs no sync of its own, because its term and candidate
            // are already durable. But once this call returns, openraft assumes that all earlier
            // writes are durable too. So skip the wait only if they are. This vote is operation
            // number `op`, so the earlier ones are the first `op - 1`.
            if is_cast && queue.durable() >= op - 1 {
                // The metadata's copy of the vote needs no update, because it already has this term
                // and candidate.
                log.vote = Some(vote.clone());
                return Ok(());
            }
            numbered
        };
        durable.await.map_err(io::Error::other)??;
        self.lock().vote = Some(vote.clone());
        // The metadata keeps a copy of the vote, so that the loss of a vote from the log is
        // noticed.
        self.directory.vote_copy.copy(numbered);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        // The committed log id only moves forward, so `None` and older ids are ignored.
        let Some(committed) = committed else {
            return Ok(());
        };
        let bytes = encode(&committed, SMALL_BYTES_MAX)?;
        let mut log = self.lock();
        if log.committed.as_ref() < Some(&committed) {
            self.directory.wal.queue().set_committed(bytes);
            log.committed = Some(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        Ok(self.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let wal = &self.directory.wal;
        {
            let mut log = self.lock();
            let (ops, entries) = log.encode(entries.into_iter(), wal.entry_bytes_max())?;
            let sizes: Vec<_> = ops.iter().map(Op::record_bytes).collect();
            let done = Completion::new(|result| callback.io_completed(result));
            let last_op = wal.queue().submit(WriteRequest { ops, done })?;
            // Each entry is one operation. The cache needs its number, to know when it is durable.
            let first_op = last_op + 1 - entries.len() as u64;
            for ((entry, bytes), op) in entries.into_iter().zip(sizes).zip(first_op..) {
                log.append(entry, bytes, op);
            }
            log.shrink_cache(wal.queue().durable());
        }
        // A stalled disk must slow down the appends, or the queue would exhaust the memory.
        wal.queue().wait_for_room().await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        let next = last.next_index();
        let mut log = self.lock();
        if log.reaches(next) {
            self.submit(Op::Truncate { next })?;
            log.truncate_after(last);
        }
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<C>) -> io::Result<()> {
        let id = encode(&upto, SMALL_BYTES_MAX)?;
        let mut log = self.lock();
        // Ignore a purge that an earlier one covers. Ignore the largest index too: no entry can
        // have it, and the index after it would overflow.
        if upto.index == u64::MAX || log.purged.as_ref().is_some_and(|purged| *purged >= upto) {
            return Ok(());
        }
        self.submit(Op::Purge {
            index: upto.index,
            id,
            // Lets the next startup check that the snapshot which replaces these entries exists.
            snapshot: self.directory.snapshot_number(),
            // A placeholder. The writer fills in the oldest segment that is still needed.
            oldest: 0,
        })?;
        log.purge(upto);
        Ok(())
    }
}

/// Returns true if `next` must not follow `current`, because it is less, or is for another
/// candidate in the same term.
pub(crate) fn goes_back<V: RaftVote>(current: &V, next: &V) -> bool {
    !matches!(
        RaftVote::partial_cmp(next, current),
        Some(std::cmp::Ordering::Equal | std::cmp::Ordering::Greater)
    )
}

/// Returns a range of indices as `start..end`.
pub(crate) fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
