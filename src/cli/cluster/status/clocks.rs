//! Compares the nodes' wall clocks. The leader's clock decides whether a job is overdue, so a
//! difference changes the state of jobs at a failover.
//!
//! Handles: *a slow node that looks like a wrong clock.* A node reads its clock at some moment
//! between the request and the response. Only the least difference that this allows counts.

use std::ops::Range;
use std::time::Instant;

use ticketing_server::admin::NodeStatus;

use crate::cli::text_table::elapsed;

/// The greatest difference without a notice. Synchronised clocks differ by milliseconds.
const SKEW_MS_MAX: u64 = 3_000;

/// Two nodes whose clocks are too far apart.
#[derive(Debug, serde::Serialize)]
pub(super) struct ClockSkew<'a> {
    ahead: &'a str,
    behind: &'a str,
    at_least_ms: u64,
}

impl<'a> ClockSkew<'a> {
    /// Returns the largest skew. Each status comes with the time that its request took.
    pub(super) fn find(answers: &[(&'a NodeStatus, &Range<Instant>)]) -> Option<Self> {
        let pairs = answers
            .iter()
            .flat_map(|one| answers.iter().map(move |other| (one, other)));
        let skews = pairs.filter_map(|((ahead, of_ahead), (behind, of_behind))| {
            // At worst, `ahead` read its clock at the last moment, and `behind` at the first.
            let (last, first) = (of_ahead.end, of_behind.start);
            let ms = |later: Instant, earlier| later.duration_since(earlier).as_millis() as i128;
            let passed_ms = ms(last, first) - ms(first, last);
            let shown_ms = i128::from(ahead.now_unix_ms) - i128::from(behind.now_unix_ms);
            Some(Self {
                ahead: &ahead.address,
                behind: &behind.address,
                at_least_ms: (shown_ms - passed_ms).try_into().ok()?,
            })
        });
        let largest = skews.max_by_key(|skew| skew.at_least_ms);
        largest.filter(|skew| skew.at_least_ms > SKEW_MS_MAX)
    }

    pub(super) fn lines(&self) -> [String; 2] {
        let (ahead, behind, time) = (self.ahead, self.behind, elapsed(self.at_least_ms));
        [
            format!("the clock of {ahead} is {time} ahead of {behind}:"),
            "  check NTP on both. Locks are safe, but jobs go by the leader's clock".to_owned(),
        ]
    }
}
