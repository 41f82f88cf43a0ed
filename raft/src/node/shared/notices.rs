//! The conditions of a node that an operator should know of.
//!
//! Each is logged when it begins and when it is over. Meanwhile the status and the metrics have it.

use std::sync::{Mutex, PoisonError};

use support::condition::{Condition, Transition};

/// A kind of condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// All nodes are empty, and wait for `ticketing bootstrap`.
    Bootstrap,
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
    /// This node cannot form or join a cluster, or cannot reach a majority of it.
    Peers,
    /// A member gets heartbeats, but is behind and makes no progress.
    Replication,
    /// Most places for sticky locks and records are taken.
    StickyPlaces,
    /// Sticky locks belong to an identity that no longer exists.
    OrphanedLocks,
    /// A scheduled job has found no room in the job table.
    JobTable,
    /// A cluster beyond loopback would start over by itself after losing its data.
    AutoBootstrap,
    /// `CLUSTER_PEERS` lacks a voter.
    PeerList,
}

impl Topic {
    /// The topics that a node of a cluster sets by itself. The server sets the others.
    const OF_NODE: [Self; 9] = [
        Self::Bootstrap,
        Self::Quarantine,
        Self::Replacement,
        Self::Versions,
        Self::Damage,
        Self::OtherCluster,
        Self::Stalled,
        Self::Peers,
        Self::Replication,
    ];

    /// Returns true if a node with this notice can't be relied on to grant locks.
    pub fn prevents_grants(self) -> bool {
        matches!(
            self,
            Self::Bootstrap | Self::Quarantine | Self::OtherCluster | Self::Stalled
        )
    }

    /// Returns the word for it in the log, the status and the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bootstrap => "bootstrap",
            Self::Quarantine => "quarantine",
            Self::Replacement => "replacement",
            Self::Versions => "versions",
            Self::Damage => "damage",
            Self::OtherCluster => "other_cluster",
            Self::Stalled => "stalled",
            Self::Peers => "peers",
            Self::Replication => "replication",
            Self::StickyPlaces => "sticky_places",
            Self::OrphanedLocks => "orphaned_locks",
            Self::JobTable => "job_table",
            Self::AutoBootstrap => "auto_bootstrap",
            Self::PeerList => "peer_list",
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
    /// The end of the description, which names keys. Only those who may list all keys see it.
    pub keys: String,
    /// The number of times that it began since the process started.
    pub count: u64,
}

/// The condition of each of some topics, with its current description.
pub struct Notices(Mutex<Vec<(Condition, Notice)>>);

impl Default for Notices {
    fn default() -> Self {
        Self::of(&Topic::OF_NODE)
    }
}

impl Notices {
    /// Returns the notices of these topics, none of which holds.
    pub fn of(topics: &[Topic]) -> Self {
        let clear = |&topic| {
            let notice = Notice {
                topic,
                text: None,
                keys: String::new(),
                count: 0,
            };
            // The task that sets a notice is certain of it, so one observation is enough.
            (Condition::new(1, 1), notice)
        };
        Self(Mutex::new(topics.iter().map(clear).collect()))
    }

    /// Sets the description of a condition; `None` if it does not hold.
    pub fn set(&self, topic: Topic, text: Option<String>) {
        self.set_with_keys(topic, text.map(|text| (text, String::new())));
    }

    /// Sets the [`text`](Notice::text) and the [`keys`](Notice::keys) of one of its topics.
    pub fn set_with_keys(&self, topic: Topic, description: Option<(String, String)>) {
        let mut notices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = notices.iter_mut().find(|(_, notice)| notice.topic == topic);
        let (condition, notice) = found.expect("it is one of its topics");
        let (text, keys) = description.unzip();
        (notice.text, notice.keys) = (text, keys.unwrap_or_default());
        let (text, keys) = (notice.text.as_deref().unwrap_or_default(), &notice.keys);
        match condition.observe(notice.text.is_some()) {
            Some(Transition::Began) => tracing::warn!(topic = topic.name(), "notice: {text}{keys}"),
            Some(Transition::Ended) => tracing::info!(topic = topic.name(), "the notice is over"),
            None => {}
        }
        notice.count = condition.count();
    }

    /// Returns the state of each topic.
    pub fn all(&self) -> Vec<Notice> {
        let notices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        notices.iter().map(|(_, notice)| notice.clone()).collect()
    }
}
