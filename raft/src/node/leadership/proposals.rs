//! The only path by which this process proposes entries to Raft: batches, format switches, and
//! *activations*, which are the entries that start a leader epoch.
//!
//! Proposals pass through one bounded queue and one task, in order, and each is valid only in the
//! term for which it was made. [`leadership`](super) explains why the order matters.
//!
//! Raft responds to each proposal when it has been applied or lost. Only the failures matter here,
//! because the state machine sends the outcomes of applied batches to the coordinator itself. A
//! failure ends, or *revokes*, the proposal's epoch, so that the coordinator stops waiting for an
//! outcome.
//!
//! During a leadership transfer Raft refuses all proposals, so a new epoch would fail too. A
//! refusal for that reason therefore *gives up* the term: no further epoch starts in it.
//!
//! A proposal waits here while the log has no room for it ([`DiskReserve::has_room`]). To the
//! coordinator, that looks like a slow disk.

use std::sync::Arc;
use std::time::Duration;

use engine::feed::LeaderEpoch;
use engine::lock_table::{ACTIVE_KEYS_MAX, Batch, TokenFloor};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use storage::DiskReserve;
use support::format_version::WrittenVersion;
use support::metrics::Counter;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::entry::EntryContent;
use crate::node::config::BATCH_BYTES_MAX;
use crate::node::shared::leadership_record::LeadershipRecord;
use crate::state_machine::RaftHandle;
use crate::type_config::{Payload, TypeConfig};

/// The capacity of the queue. The coordinator has only a few batches in flight, so a full queue
/// means that Raft is stuck.
const QUEUE_MAX: usize = 256;

/// How often a log without room is checked again.
const ROOM_PERIOD: Duration = Duration::from_millis(10);

/// An entry to propose, and the epoch that it belongs to.
struct Proposal {
    epoch: LeaderEpoch,
    payload: Payload,
}

/// The sending side of the queue: cheap to clone, usable from any thread, never blocks.
#[derive(Clone)]
pub(crate) struct Proposals {
    queue: mpsc::Sender<Proposal>,
    leadership: Arc<LeadershipRecord>,
    /// The random number that identifies this process in its activations.
    origin: u64,
    /// The format version of the entries.
    written: WrittenVersion,
    metrics: Arc<ProposalMetrics>,
}

/// The task that hands proposals to Raft.
pub(crate) struct Proposer {
    queue: mpsc::Receiver<Proposal>,
    leadership: Arc<LeadershipRecord>,
    metrics: Arc<ProposalMetrics>,
}

/// Counts the entries that this process proposed.
#[derive(Debug, Default)]
pub(crate) struct ProposalMetrics {
    /// Put into the queue.
    pub(crate) queued: Counter,
    /// Handed to Raft.
    pub(crate) proposed: Counter,
    /// Applied.
    pub(crate) applied: Counter,
    /// Handed to Raft, but not applied here. Another leader may still commit them.
    pub(crate) lost: Counter,
    /// Refused by Raft, or dropped because their epoch had ended.
    pub(crate) refused: Counter,
}

impl ProposalMetrics {
    /// Returns the number of queued entries that are no longer pending, whatever their result.
    pub(crate) fn finished(&self) -> u64 {
        self.applied.get() + self.lost.get() + self.refused.get()
    }
}

/// The result of an entry that was handed to Raft.
enum ProposalEnd {
    Applied,
    /// The entry was not applied here, but may still be committed by another leader.
    Lost,
    /// Raft is transferring leadership, and accepts no more proposals in this term.
    LeadTransferred,
}

impl ProposalEnd {
    fn of<E>(done: Result<ClientWriteResult<TypeConfig>, E>) -> Self {
        match done {
            Ok(Ok(_)) => Self::Applied,
            Ok(Err(ClientWriteError::ForwardToLeader(ForwardToLeader {
                reason: ForwardReason::LeadershipTransfer,
                ..
            }))) => Self::LeadTransferred,
            // Any other error, or a dropped responder, leaves the entry's fate unknown.
            _ => Self::Lost,
        }
    }
}

/// Creates the queue, and returns both of its ends. `origin` is the random number that identifies
/// this process, and `written` is the format version that it writes.
pub(crate) fn proposals(
    leadership: Arc<LeadershipRecord>,
    origin: u64,
    written: WrittenVersion,
    metrics: Arc<ProposalMetrics>,
) -> (Proposals, Proposer) {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    let proposals = Proposals {
        queue: sender,
        leadership: Arc::clone(&leadership),
        origin,
        written,
        metrics: Arc::clone(&metrics),
    };
    let proposer = Proposer {
        queue: receiver,
        leadership,
        metrics,
    };
    (proposals, proposer)
}

impl Proposals {
    /// Proposes `batch`, unless `epoch` has ended.
    pub(crate) fn batch(&self, epoch: LeaderEpoch, batch: Batch) {
        if self.leadership.term_of(epoch).is_none() {
            return;
        }
        // Encode on the caller's thread, to keep that work off Raft's thread.
        let payload = EntryContent::Batch(batch).encode(self.written.get());
        // The driver's limit on the commands in a batch keeps even the largest below this size, so
        // a larger batch is a bug. Such a batch cannot be proposed, and the coordinator must not
        // wait for it, so end the epoch.
        if payload.0.len() > BATCH_BYTES_MAX {
            tracing::error!(
                bytes = payload.0.len(),
                "a batch above {BATCH_BYTES_MAX} bytes"
            );
            self.leadership.revoke(epoch);
            return;
        }
        self.push(Proposal { epoch, payload });
    }

    /// Proposes the entry with which `epoch` begins.
    pub(crate) fn activate(&self, epoch: LeaderEpoch, token_floor: TokenFloor) {
        let entry = EntryContent::Activate {
            origin: self.origin,
            epoch,
            active_keys_max: ACTIVE_KEYS_MAX,
            token_floor,
        };
        let payload = entry.encode(self.written.get());
        self.push(Proposal { epoch, payload });
    }

    /// Proposes that all nodes switch to this format version. Does nothing outside a leader epoch.
    pub(crate) fn format_version(&self, version: u8) {
        if let Some(epoch) = self.leadership.current() {
            let payload = EntryContent::FormatVersion(version).encode(self.written.get());
            self.push(Proposal { epoch, payload });
        }
    }

    fn push(&self, proposal: Proposal) {
        let epoch = proposal.epoch;
        match self.queue.try_send(proposal) {
            Ok(()) => self.metrics.queued.add_one(),
            // The coordinator would wait forever for a dropped batch, so end its epoch.
            Err(_) => self.leadership.revoke(epoch),
        }
    }
}

impl Proposer {
    /// Hands proposals to Raft until every [`Proposals`] is gone.
    pub(crate) async fn run(mut self, raft: RaftHandle, reserve: Arc<DiskReserve>) {
        // The results that Raft still owes, one for each entry that it has been handed.
        let mut pending = FuturesUnordered::new();
        // `next` is the proposal that is waiting for room in the log. `bytes` is its size plus that
        // of all pending proposals, which Raft may not have passed to the log yet.
        let (mut next, mut bytes) = (None::<Proposal>, 0);
        loop {
            if let Some(Proposal { epoch, payload }) = next.take_if(|_| reserve.has_room(bytes)) {
                let length = payload.0.len();
                match self.hand_over(&raft, epoch, payload).await {
                    Some((term, end)) => {
                        pending.push(async move { (epoch, term, length, end.await) });
                    }
                    None => {
                        self.metrics.refused.add_one();
                        bytes -= length;
                    }
                }
            }
            tokio::select! {
                proposal = self.queue.recv(), if next.is_none() => {
                    let Some(proposal) = proposal else { return };
                    bytes += proposal.payload.0.len();
                    next = Some(proposal);
                }
                () = sleep(ROOM_PERIOD), if next.is_some() => {}
                Some((epoch, term, length, end)) = pending.next() => {
                    bytes -= length;
                    self.note_end(epoch, term, end);
                }
            }
        }
    }

    /// Hands one entry to Raft. Returns its term and a future for its result. Returns `None` if its
    /// epoch has ended, or if Raft did not accept the call.
    async fn hand_over(
        &self,
        raft: &RaftHandle,
        epoch: LeaderEpoch,
        payload: Payload,
    ) -> Option<(u64, impl Future<Output = ProposalEnd> + use<>)> {
        // Check the epoch now, not when the entry was queued. An entry whose epoch has ended since
        // must not enter the log after the next activation.
        let term = self.leadership.term_of(epoch)?;
        let (responder, done) = ProgressResponder::complete_only();
        let write = raft.write(payload).with_leader(term).responder(responder);
        if write.await.is_err() {
            self.leadership.revoke(epoch);
            return None;
        }
        self.metrics.proposed.add_one();
        Some((term, async { ProposalEnd::of(done.await) }))
    }

    /// Counts the result of a proposal, and ends its epoch if it failed.
    fn note_end(&self, epoch: LeaderEpoch, term: u64, end: ProposalEnd) {
        match end {
            ProposalEnd::Applied => self.metrics.applied.add_one(),
            ProposalEnd::Lost => {
                self.metrics.lost.add_one();
                self.leadership.revoke(epoch);
            }
            ProposalEnd::LeadTransferred => {
                self.metrics.lost.add_one();
                // `give_up` returns a guard, and dropping it would allow new epochs in this term.
                // `keep` leaves the term given up for good.
                self.leadership.give_up(term).keep();
            }
        }
    }
}
