//! How the model client notices a dead connection.

use std::time::Duration;

use wire::{Level, Request};

use super::bug::Bug;
use super::model::Model;

/// Too rare to stand in for pings, whose bugs it would hide.
const PROBE_AFTER: Duration = Duration::from_millis(1300);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl Model {
    /// Repeats the hello on a quiet connection on which a request waits, and closes a dead one.
    pub(super) fn keep_probing(&mut self) {
        if self.level() < Some(Level::Two) || self.has(Bug::NeverProbes) {
            return;
        }
        let mut locks = self.calls.values().flat_map(|call| &call.locks);
        let is_waiting = locks.any(|lock| lock.token.is_none() && lock.sent.is_some())
            || !self.watches.is_empty() && !self.has(Bug::ProbesOnlyForAcquires);
        let timeout = match self.has(Bug::ProbesImpatiently) {
            true => ANSWER_TIMEOUT / 5,
            false => ANSWER_TIMEOUT,
        };
        let (now, session) = (self.now, self.current.unwrap());
        let repeats = !self.has(Bug::ProbesOnce);
        let link = self.links.get_mut(&session).unwrap();
        if !is_waiting {
            link.quiet_since = now;
        }
        let unanswered = link.probed_at.filter(|at| *at > link.quiet_since);
        let may_probe = repeats || link.probed_at.is_none();
        match unanswered {
            Some(at) if now >= at + timeout => self.close(session, false),
            None if may_probe && now >= link.quiet_since + PROBE_AFTER => {
                link.probed_at = Some(now);
                self.send(|_| Request::Hello);
            }
            _ => {}
        }
    }
}
