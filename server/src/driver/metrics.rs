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
    /// Acquires that were refused for a reason such as a limit, a missing right or a quarantine.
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
    /// Sessions that were closed without a reply, because the outcome of one of their acquires is
    /// unknown.
    pub indeterminate: u64,
    /// The number of commands in each batch. An empty batch is proposed to advance the cluster's
    /// time, or to confirm that a wait has timed out.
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
            // Replies of the higher protocol levels are left to the coordinator's metrics. A
            // `Refused`, for example, does not show which kind of request it answers. Only the
            // coordinator knows that.
            Reply::Refused { .. }
            | Reply::Renewed { .. }
            | Reply::Withdrawn { .. }
            | Reply::Sticky { .. }
            | Reply::Run { .. }
            | Reply::Holders { .. } => return,
        };
        *counter += 1;
    }

    /// Returns a copy of these counts, completed with the refusals and releases of requests under a
    /// claim (protocol level 2). The coordinator counts those, and `count` skips them.
    pub(super) fn with(&self, coordinator: &CoordinatorMetrics) -> Self {
        Self {
            busy: self.busy + coordinator.claims_busy,
            released: self.released + coordinator.claims_released,
            not_current: self.not_current + coordinator.claims_not_current,
            ..self.clone()
        }
    }
}
