//! The conditions of a node that an operator should know of.
//!
//! Each is logged when it begins and when it is over. Meanwhile the status and the metrics have it.

use std::sync::{Mutex, PoisonError};

use support::condition::{Condition, Transition};

/// A kind of condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The cluster grants nothing until the leases of an earlier one are over.
    Quarantine,
    /// An empty node waits for the place of a voter.
    Replacement,
    /// The members have run different versions for long.
    Versions,
    /// A file of this node is damaged.
    Damage,
    /// This node has begun a new cluster, and another one has a leader at its peers' addresses.
    OtherCluster,
    /// This node has work and makes no progress.
    Stalled,
}

impl Topic {
    const ALL: [Self; 6] = [
        Self::Quarantine,
        Self::Replacement,
        Self::Versions,
        Self::Damage,
        Self::OtherCluster,
        Self::Stalled,
    ];

    /// Returns true if a node with this notice can't be relied on to grant locks.
    pub fn prevents_grants(self) -> bool {
        matches!(self, Self::Quarantine | Self::OtherCluster | Self::Stalled)
    }

    /// Returns the word for it in the log, the status and the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quarantine => "quarantine",
            Self::Replacement => "replacement",
            Self::Versions => "versions",
            Self::Damage => "damage",
            Self::OtherCluster => "other_cluster",
            Self::Stalled => "stalled",
        }
    }
}

/// The state of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The kind of condition.
    pub topic: Topic,
    /// A description for people, while the condition holds.
    pub text: Option<String>,
    /// The number of times that it began since the process started.
    pub count: u64,
}

/// The condition of each topic, with its current description.
pub(crate) struct Notices(Mutex<[(Condition, Option<String>); Topic::ALL.len()]>);

impl Default for Notices {
    fn default() -> Self {
        // The task that sets a notice is certain of it, so one observation is enough.
        Self(Mutex::new(Topic::ALL.map(|_| (Condition::new(1, 1), None))))
    }
}

impl Notices {
    /// Sets the description of a condition; `None` if it does not hold.
    pub(crate) fn set(&self, topic: Topic, text: Option<String>) {
        let mut notices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (condition, current) = &mut notices[topic as usize];
        *current = text;
        let text = current.as_deref().unwrap_or_default();
        match condition.observe(current.is_some()) {
            Some(Transition::Began) => tracing::warn!(topic = topic.name(), "notice: {text}"),
            Some(Transition::Ended) => tracing::info!(topic = topic.name(), "the notice is over"),
            None => {}
        }
    }

    pub(crate) fn all(&self) -> Vec<Notice> {
        let notices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let topics = Topic::ALL.into_iter().zip(notices.iter());
        let notices = topics.map(|(topic, (condition, text))| Notice {
            topic,
            text: text.clone(),
            count: condition.count(),
        });
        notices.collect()
    }
}
