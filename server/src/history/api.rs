//! The JSON types of `GET /v1/history`, shared by the handler and the command line.
//!
//! Each node has its own history. They differ in how far they reach, and in the waits, which a node
//! knows only from the time in which it led. So the answers of several nodes can be merged.

use std::cmp::{Ordering, Reverse};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

pub(super) const NANOS_PER_MS: u64 = 1_000_000;

/// The last millisecond of the year 9999, where RFC 3339 ends.
const UNIX_MS_MAX: u64 = 253_402_300_799_999;

/// The recent grants of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The name of the lock.
    pub key: String,
    /// Its current grants, and then the ended ones, the most recent first.
    pub grants: Vec<PastGrant>,
    /// True if the history has older grants than these.
    pub more: bool,
    /// The history has every grant of this key that ended after this time. With `more`, they are
    /// not all listed.
    pub complete_since_unix_ms: u64,
    /// The history has the last grant of every key that was held after this time.
    pub all_keys_since_unix_ms: u64,
    /// Only for a range of time: true if the history reaches back to it, and each of `grants` was
    /// surely held in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certain: Option<bool>,
}

/// A grant that has ended, or a current one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastGrant {
    /// The grant's token.
    pub token: u64,
    /// The holder's identity; null if the grant was made before the switch to format version 2.
    pub identity: Option<String>,
    /// The holder's description of itself, which may be empty.
    pub label: String,
    /// The number of holders that it accepted: 1 is exclusive, and 1,024 shared.
    pub limit: u16,
    /// The holder name of a sticky lock.
    pub name: Option<String>,
    /// True if it is the record of a run.
    pub record: bool,
    /// When the holder got the key. A grant that replaces another keeps its start.
    pub started: Moment,
    /// When it ended; null while it is held.
    pub ended: Option<Moment>,
    /// How it ended: `released`, `expired`, `max_hold`, `forced`, `withdrawn`, `replaced` or
    /// `finished`. Null while it is held.
    pub end: Option<String>,
    /// The time held, in milliseconds of cluster time.
    pub held_ms: u64,
    /// The time that its acquire was queued, in milliseconds. Null if it did not queue, or if
    /// another node was the leader.
    pub waited_ms: Option<u64>,
    /// Its slot; absent before the switch to format version 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<u16>,
    /// The id of the run, if the holder called `once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// With `run`: `ok`, `failed`, `skipped`, `interrupted` or `running`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// With `failed`: why, such as `exit 3`, if the runner has told.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A time of day, by the clock of the node that was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// Milliseconds since 1970.
    pub unix_ms: u64,
    /// False if the node learned of the event later, so that it happened at or before this time.
    pub exact: bool,
}

/// The keys for which acquires waited longest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contention {
    /// The keys, by total time waited.
    pub keys: Vec<ContendedKey>,
    /// True if further keys had waiters.
    pub more: bool,
    /// The waits that ended after this time are counted, as far as this node led.
    pub waits_since_unix_ms: u64,
    /// The history has the last grant of every key that was held after this time.
    pub all_keys_since_unix_ms: u64,
}

/// The waits for one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContendedKey {
    /// The name of the lock.
    pub key: String,
    /// The sum of all waits, in milliseconds.
    pub waited_ms: u64,
    /// The longest wait, in milliseconds.
    pub longest_ms: u64,
    /// The number of acquires that queued.
    pub waits: u64,
    /// The number of those that got the key.
    pub granted: u64,
}

impl Moment {
    /// Formats it in UTC, with milliseconds.
    pub fn rfc3339(self) -> String {
        let time = UNIX_EPOCH + Duration::from_millis(self.unix_ms.min(UNIX_MS_MAX));
        humantime::format_rfc3339_millis(time).to_string()
    }
}

impl KeyHistory {
    /// Adds what another node knows, and keeps the first `limit` grants. This node's word counts
    /// for the current holders.
    pub fn merge(&mut self, other: Self, limit: usize) {
        // A restarted node lists grants that may lie outside the range.
        match other.certain.cmp(&self.certain) {
            Ordering::Greater => return *self = other,
            Ordering::Less => return,
            Ordering::Equal => {}
        }
        for grant in other.grants {
            match self.grants.iter_mut().find(|own| own.token == grant.token) {
                Some(own) => own.merge(grant),
                None if grant.ended.is_some() => self.grants.push(grant),
                None => {}
            }
        }
        // Tokens order the grants of a key, whatever the nodes' clocks say.
        let order = |grant: &PastGrant| (grant.ended.is_some(), Reverse(grant.token));
        self.grants.sort_by_key(order);
        self.more |= other.more || self.grants.len() > limit;
        self.grants.truncate(limit);
        let since = &mut self.complete_since_unix_ms;
        *since = other.complete_since_unix_ms.min(*since);
        let since = &mut self.all_keys_since_unix_ms;
        *since = other.all_keys_since_unix_ms.min(*since);
    }
}

impl PastGrant {
    fn merge(&mut self, other: Self) {
        let better = |own: Moment, other: Moment| match (own.exact, other.exact) {
            (false, true) => other,
            (false, false) if other.unix_ms < own.unix_ms => other,
            _ => own,
        };
        self.started = better(self.started, other.started);
        self.waited_ms = self.waited_ms.or(other.waited_ms);
        self.slot = self.slot.or(other.slot);
        // `running` must not stay with a grant that one of the nodes has seen end.
        let rank = |grant: &Self| (grant.ended.is_some(), grant.outcome.is_some());
        if rank(&other) > rank(self) {
            (self.run, self.outcome, self.reason) = (other.run, other.outcome, other.reason);
        }
        match (self.ended, other.ended) {
            (Some(own), Some(other)) => self.ended = Some(better(own, other)),
            (None, Some(_)) => {
                (self.ended, self.end, self.held_ms) = (other.ended, other.end, other.held_ms);
            }
            (_, None) => {}
        }
    }
}

impl Contention {
    /// Adds the waits that another node saw while it led, and keeps the first `limit` keys.
    pub fn merge(&mut self, other: Self, limit: usize) {
        self.keys.extend(other.keys);
        self.more |= other.more;
        self.waits_since_unix_ms = self.waits_since_unix_ms.min(other.waits_since_unix_ms);
        let since = &mut self.all_keys_since_unix_ms;
        *since = other.all_keys_since_unix_ms.min(*since);
        self.rank(limit);
    }

    /// Adds up the rows of each key, and keeps the `limit` keys with the most time waited.
    pub fn rank(&mut self, limit: usize) {
        self.keys.sort_by(|one, other| one.key.cmp(&other.key));
        self.keys.dedup_by(|row, sum| {
            let is_same = row.key == sum.key;
            if is_same {
                sum.waited_ms = sum.waited_ms.saturating_add(row.waited_ms);
                sum.longest_ms = sum.longest_ms.max(row.longest_ms);
                sum.waits = sum.waits.saturating_add(row.waits);
                sum.granted = sum.granted.saturating_add(row.granted);
            }
            is_same
        });
        self.keys.sort_by_key(|row| Reverse(row.waited_ms));
        self.more |= self.keys.len() > limit;
        self.keys.truncate(limit);
    }
}
