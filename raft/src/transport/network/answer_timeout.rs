//! How long a leader waits for a follower's next reply to its append requests.
//!
//! After a timeout, the leader replaces the connection and resends all unanswered entries. A late
//! reply can have two causes, which need different timeouts:
//!
//! - The follower's disk is slow. Resending would only add to its load, so the timeout should be
//!   long.
//! - The network was partitioned. TCP may take many seconds to retransmit on the old connection,
//!   even after the partition has healed, so the timeout should be short.
//!
//! Heartbeats distinguish the two cases: they have their own connection, and do not wait for the
//! disk. So the timeout is short, but is extended while the follower replies to heartbeats.

use std::time::Duration;

use tokio::time::Instant;

/// The maximum wait for the next reply of a node whose disk is slow. After this time, the disk or
/// the connection is considered to hang. The limit has to cover two syncs, because an append or a
/// vote may wait for the sync in progress, and then for its own.
pub(crate) const SLOW_ANSWER_MAX: Duration = Duration::from_secs(5);

/// Minimum time for the answer to a request with entries.
const APPEND_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// The time limits for one answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerTimeout {
    /// The short timeout: how long the follower may send no reply on any connection.
    silent: Duration,
    /// The long timeout, which applies even if the follower replies on other connections.
    max: Duration,
}

impl AnswerTimeout {
    /// Returns a limit that nothing extends.
    pub(super) fn fixed(limit: Duration) -> Self {
        Self {
            silent: limit,
            max: limit,
        }
    }

    /// Returns the limits for requests with entries.
    pub(super) fn of_entries(heartbeat_interval: Duration) -> Self {
        // Allow two heartbeat intervals, so that a healthy follower's next heartbeat reply comes in
        // time to extend the timeout.
        let silent = APPEND_TIMEOUT_MIN.max(heartbeat_interval * 2);
        let max = silent.max(SLOW_ANSWER_MAX);
        Self { silent, max }
    }

    /// Returns the deadline for a reply, if the wait for it began at `since`. `heard` is the time
    /// of the follower's latest acknowledgement on any connection.
    pub(super) fn deadline(self, since: Instant, heard: Option<Instant>) -> Instant {
        let alive = heard.map_or(since, |heard| heard.max(since));
        (alive + self.silent).min(since + self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_extend_the_time_for_entries_up_to_a_limit() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let entries = AnswerTimeout::of_entries(Duration::from_millis(200));
        assert_eq!(entries.deadline(at(100), None), at(600));
        assert_eq!(entries.deadline(at(100), Some(at(0))), at(600));
        assert_eq!(entries.deadline(at(100), Some(at(2000))), at(2500));
        assert_eq!(entries.deadline(at(100), Some(at(5000))), at(5100));

        let heartbeat = AnswerTimeout::fixed(Duration::from_millis(150));
        assert_eq!(heartbeat.deadline(at(100), Some(at(200))), at(250));
    }
}
