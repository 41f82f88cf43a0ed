//! Reports the holder and the queue of a key, for operators who want to know why a client waits.

use std::sync::Arc;

use wire::{Key, Token};

use super::admission::CountedAs;
use super::keys::MirroredGrant;
use super::serving::Serving;
use crate::identity::Requester;
use crate::lock_table::Applicant;

/// The facts about a held lock that only the leader has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// The client that got the grant; `None` unless it was made in the present epoch.
    pub holder: Option<Arc<Requester>>,
    /// The number of waiters.
    pub waiters: usize,
    /// The first waiters, in the order in which they are served.
    pub queue: Vec<InspectedWaiter>,
}

/// An acquire in the queue of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedWaiter {
    /// The client that waits.
    pub requester: Arc<Requester>,
    /// The client's label, and the number of holders that it accepts.
    pub applicant: Arc<Applicant>,
    /// The time since its call joined the queue, in nanoseconds. A retry continues the count of the
    /// attempt that it replaced.
    pub waited: u64,
    /// Time until its wait expires, in nanoseconds.
    pub remaining: u64,
    /// True if it asked to go ahead of ordinary waiters.
    pub is_urgent: bool,
    /// True if the client has announced that it will retry whenever its wait expires. It then has
    /// no real deadline, whatever `remaining` says.
    pub is_endless: bool,
}

impl Serving {
    /// Returns the client that got the grant `token` of `key`, the number of the key's waiters, and
    /// the first `queue_max` of them. `now` is monotonic time, in nanoseconds.
    pub(super) fn inspect(
        &self,
        now: u64,
        key: &Key,
        token: Token,
        queue_max: usize,
    ) -> Inspection {
        let Some(state) = self.keys.get(key) else {
            return Inspection::default();
        };
        let queue = state.queue.keys().map(|(_, id)| self.waiters.get(*id));
        // The queue also holds acquires that one of the next batches will answer, such as one that
        // found the key free. Those are not waiting for a holder, so leave them out.
        let queue = queue.filter(|waiter| waiter.counted_as == CountedAs::Waiter);
        let queue = queue.take(queue_max).map(|waiter| InspectedWaiter {
            requester: Arc::clone(&waiter.requester),
            applicant: Arc::clone(&waiter.applicant),
            waited: now.saturating_sub(waiter.first_arrived),
            remaining: waiter.deadline.saturating_sub(now),
            is_urgent: waiter.flags.is_urgent,
            is_endless: waiter.flags.is_endless,
        });
        Inspection {
            holder: state.grant(token).and_then(MirroredGrant::requester),
            waiters: state.queued,
            queue: queue.collect(),
        }
    }
}
