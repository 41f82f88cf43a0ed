//! Counts of replies and batches.

use engine::coordinator::CoordinatorMetrics;
use support::metrics::Histogram;
use wire::{Reason, Reply};

/// Histogram buckets for the commands in a batch. The last one is the maximum batch size.
const BATCH_COMMANDS: &[u64] = &[0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512];

/// Replies and batches since the process started. Replies are counted when they are decided,
/// whether they reach their client or not.
#[derive(Clone, Debug)]
pub struct ReplyMetrics {
    /// Acquires that were granted.
    pub granted: u64,
    /// Acquires that timed out.
    pub timed_out: u64,
    /// Acquires that were refused by a limit.
    pub busy: u64,
    /// Releases that freed a key.
    pub released: u64,
    /// Releases whose token was not the current one.
    pub not_current: u64,
    /// Requests that were answered with the leader's address.
    pub moved: u64,
    /// Requests that reached a follower without a leader.
    pub no_leader: u64,
    /// Requests that reached a node that could not serve.
    pub not_active: u64,
    /// Sessions that were closed because one of their requests is indeterminate.
    pub indeterminate: u64,
    /// Commands in each batch; an empty batch only carries time.
    pub batch_commands: Histogram,
}

impl Default for ReplyMetrics {
    fn default() -> Self {
        Self {
            granted: 0,
            timed_out: 0,
            busy: 0,
            released: 0,
            not_current: 0,
            moved: 0,
            no_leader: 0,
            not_active: 0,
            indeterminate: 0,
            batch_commands: Histogram::new(BATCH_COMMANDS),
        }
    }
}

impl ReplyMetrics {
    /// Counts a reply.
    pub(super) fn count(&mut self, reply: &Reply) {
        let counter = match reply {
            Reply::Granted { .. } | Reply::Claimed { .. } => &mut self.granted,
            Reply::TimedOut { .. } => &mut self.timed_out,
            Reply::Busy { .. } => &mut self.busy,
            Reply::Released { .. } => &mut self.released,
            Reply::NotCurrent { .. } => &mut self.not_current,
            Reply::Moved(_) => &mut self.moved,
            Reply::Error(Reason::NoLeader) => &mut self.no_leader,
            Reply::Error(Reason::NotActive) => &mut self.not_active,
            // Announcements, and the error that ends a session, do not answer a request.
            Reply::Leader(_) | Reply::Level(_) | Reply::Error(_) => return,
            // The coordinator counts these, because it knows which kind of request they answer.
            Reply::Refused { .. }
            | Reply::Renewed { .. }
            | Reply::Withdrawn { .. }
            | Reply::Sticky { .. }
            | Reply::Run { .. }
            | Reply::Holders { .. } => return,
        };
        *counter += 1;
    }

    /// Returns these counts, plus the refused acquires and the releases of protocol level 2.
    pub(super) fn with(&self, coordinator: &CoordinatorMetrics) -> Self {
        Self {
            busy: self.busy + coordinator.claims_busy,
            released: self.released + coordinator.claims_released,
            not_current: self.not_current + coordinator.claims_not_current,
            ..self.clone()
        }
    }
}
