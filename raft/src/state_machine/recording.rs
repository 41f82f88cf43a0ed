//! Tells the node's history how recent each applied batch is.

use std::sync::Arc;

use engine::history::{Recorder, Timing};

use crate::type_config::LogId;

/// A history, and what is needed to judge the [`Timing`] of an entry.
pub(crate) struct Recording {
    pub(crate) history: Arc<dyn Recorder>,
    /// The end of the log when the process started. The stored commit index would not do: it is
    /// written lazily, so a crash can leave it behind entries that were applied.
    pub(crate) last_at_start: Option<LogId>,
    /// Returns true if the node has applied what its leader has committed.
    pub(crate) has_caught_up: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Recording {
    pub(super) fn timing(&self, log_id: LogId, is_own: bool) -> Timing {
        if is_own {
            Timing::Own
        } else if Some(log_id) <= self.last_at_start {
            Timing::Replayed
        } else if (self.has_caught_up)() {
            Timing::Following
        } else {
            Timing::Late
        }
    }
}
