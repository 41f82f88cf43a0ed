//! A grant that a scripted node sent, and how long the client may believe in it.
//!
//! The kit cannot see when the client sent a request, only when it arrived, which is later. So
//! every bound favours the client, and a slow machine cannot make a correct client exceed it.

use std::time::Duration;

use wire::Token;

use crate::clock::at_least;

/// A grant that a node sent.
pub(super) struct Grant {
    pub(super) token: Token,
    pub(super) sent_at: Duration,
    /// The promises of the replies so far. The client may rely on the best of them.
    promises: Vec<Promise>,
    /// True if it is no longer current at the nodes.
    pub(super) ended: bool,
    /// True if the client has released it.
    pub(super) released: bool,
    /// The time at which a renewal was first refused.
    pub(super) refused_at: Option<Duration>,
    /// The end of the identity's maximum hold.
    pub(super) hold_until: Option<Duration>,
}

/// The grant lasts for `length` from before the request that arrived at `from`.
struct Promise {
    from: Duration,
    length: Duration,
}

impl Grant {
    /// Makes a grant that lasts for `length` from a request that arrived at `from`.
    pub(super) fn new(token: Token, from: Duration, length: Duration, now: Duration) -> Self {
        Self {
            token,
            sent_at: now,
            promises: vec![Promise { from, length }],
            ended: false,
            released: false,
            refused_at: None,
            hold_until: None,
        }
    }

    /// Records a reply that promises `length` from a request that arrived at `from`.
    pub(super) fn extend(&mut self, from: Duration, length: Duration) {
        self.promises.push(Promise { from, length });
    }

    /// Returns the most that a client may report as left of the lease at `at` or later.
    pub(super) fn left(&self, at: Duration) -> Duration {
        let left = |promise: &Promise| {
            let passed = at_least(at.saturating_sub(promise.from));
            promise.length.saturating_sub(passed)
        };
        self.promises.iter().map(left).max().unwrap_or_default()
    }

    /// Returns the latest time at which the client must know that the lock is lost.
    pub(super) fn deadline(&self) -> Duration {
        let ends = self
            .promises
            .iter()
            .map(|promise| promise.from + promise.length);
        let end = ends.max().unwrap_or_default();
        self.refused_at.map_or(end, |at| at.min(end))
    }
}
