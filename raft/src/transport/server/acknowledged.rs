//! A follower's newest acknowledgement, with which heartbeats need not wait for the disk.
//!
//! Fault answered: *a slow disk taken for a dead follower.* openraft answers a heartbeat only when
//! all earlier entries are durable. If a sync takes longer than a heartbeat may, the leader sees no
//! answer at all under load, concludes that it has lost its quorum, and fails every request.
//!
//! # Why an early answer is safe
//!
//! The answer to a request without entries makes two promises:
//!
//! 1. *The vote, and the log up to `prev_log_id`, are durable and match the leader's.* Only a
//!    request that repeats an earlier acknowledgement of this process is answered early: the same
//!    vote, and no greater index. That was durable then, and a leader never changes its own log.
//! 2. *This node still follows that leader.* Raft gets the request as usual, which renews the
//!    leader's lease, and is then asked for its current vote.
//!
//! A disk that hangs must not look healthy for long. So early answers end when Raft has
//! acknowledged nothing for [`SLOW_APPEND_MAX`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use crate::transport::append_entries::SLOW_APPEND_MAX;
use crate::type_config::{LogId, Vote};

/// The newest acknowledgement. All connections of a node share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Acknowledged(Arc<Mutex<Option<Acknowledgement>>>);

#[derive(Clone, Copy, Debug)]
struct Acknowledgement {
    vote: Vote,
    last: Option<LogId>,
    at: Instant,
}

impl Acknowledged {
    /// Records that Raft has acknowledged the log up to `last` to the leader with this vote.
    pub(super) fn record(&self, vote: Vote, last: Option<LogId>) {
        let mut newest = self.lock();
        let earlier = newest.filter(|earlier| earlier.vote == vote);
        *newest = Some(Acknowledgement {
            vote,
            last: last.max(earlier.and_then(|earlier| earlier.last)),
            at: Instant::now(),
        });
    }

    /// Returns true if acknowledging the log up to `last` to this leader promises nothing new, and
    /// the disk is not hanging.
    pub(super) fn covers(&self, vote: Vote, last: Option<LogId>) -> bool {
        let index = |id: Option<LogId>| id.map(|id| id.index);
        self.lock().is_some_and(|newest| {
            newest.vote == vote
                && index(last) <= index(newest.last)
                && newest.at.elapsed() < SLOW_APPEND_MAX
        })
    }

    fn lock(&self) -> MutexGuard<'_, Option<Acknowledgement>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_acknowledgement_to_the_same_leader_is_repeated() {
        let id = |index| Some(LogId::new_term_index(3, index));
        let (vote, next) = (Vote::new_committed(3, 7), Vote::new_committed(4, 7));
        let acknowledged = Acknowledged::default();
        assert!(!acknowledged.covers(vote, None), "the vote is not durable");

        acknowledged.record(vote, id(10));
        acknowledged.record(vote, id(8));
        assert!(acknowledged.covers(vote, None));
        assert!(acknowledged.covers(vote, id(10)));
        assert!(!acknowledged.covers(vote, id(11)));
        assert!(!acknowledged.covers(next, None));

        acknowledged.record(next, id(5));
        assert!(!acknowledged.covers(next, id(6)), "entries of another log");
        assert!(acknowledged.covers(next, id(5)));
        tokio::time::advance(SLOW_APPEND_MAX).await;
        assert!(!acknowledged.covers(next, id(5)), "the disk hangs");
    }
}
