//! The age of the oldest grant without an end that has waiters.
//!
//! It tells a forgotten lock from a rolling reboot, whose key has waiters for hours while each
//! grant lasts minutes. The search runs at a scrape, and only while such a key exists.

use std::time::Duration;

use engine::lock_table::Stamp;
use tokio::time::timeout;

use super::report::{ANSWER_TIMEOUT, NodeReport, NodeView};

/// The maximum number of keys that are searched, longest queue first.
const QUEUES_MAX: usize = 128;

/// Returns the age, which is zero without such a grant. Returns `None` if the search was cut short:
/// too low an age would silence the alert.
pub(super) async fn find(view: &NodeView, report: &NodeReport) -> Option<Duration> {
    let mut keys_left = report.driver.as_ref()?.gauges.endless_with_waiters;
    if keys_left == 0 {
        return Some(Duration::ZERO);
    }
    let search = async {
        let queues = view.key_usage(QUEUES_MAX).await?.longest_queues;
        let mut oldest = Duration::ZERO;
        for (key, _) in &queues {
            let (grants, now) = view.holders(key).await?;
            let endless = grants
                .iter()
                .filter(|lock| lock.grant.deadline == Stamp::NEVER);
            if let Some(since) = endless.map(|lock| lock.since.0).min() {
                oldest = oldest.max(Duration::from_nanos(now.0.saturating_sub(since)));
                keys_left -= 1;
            }
            if keys_left == 0 {
                return Some(oldest);
            }
        }
        (queues.len() < QUEUES_MAX).then_some(oldest)
    };
    timeout(ANSWER_TIMEOUT, search).await.ok()?
}
