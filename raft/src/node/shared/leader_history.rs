//! The most recent leaders that this process has seen, for operators.

use std::collections::VecDeque;

use tokio::time::Instant;

/// Most changes that are kept.
const CHANGES_MAX: usize = 8;

/// One change of the leader, as this node learned of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderChange {
    /// The time at which this node learned of it.
    pub at: Instant,
    /// The new leader's term.
    pub term: u64,
    /// The former leader's client address; `None` if this process knew none before.
    pub from: Option<String>,
    /// The new leader's client address.
    pub to: String,
}

/// The latest changes, newest first.
#[derive(Debug, Default)]
pub(super) struct LeaderHistory(VecDeque<LeaderChange>);

impl LeaderHistory {
    pub(super) fn add(&mut self, at: Instant, term: u64, to: String) {
        let from = self.0.front().map(|change| change.to.clone());
        self.0.push_front(LeaderChange { at, term, from, to });
        self.0.truncate(CHANGES_MAX);
    }

    pub(super) fn changes(&self) -> Vec<LeaderChange> {
        self.0.clone().into()
    }
}
