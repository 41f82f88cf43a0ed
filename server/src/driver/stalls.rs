//! Limits the memory used by replies that clients do not read.
//!
//! A session is *stalled* while its socket is full, because its client is not reading.
//!
//! Handles: *many clients that stop reading at once.* Each session limits the number of its own
//! unsent replies, but not all replies are small. A watch's reply can be a *long list*, which names
//! many holders of a key. A thousand stalled sessions, each with a different version of such a
//! list, could exhaust the node's memory.
//!
//! So the driver adds up the replies of all stalled sessions, and closes sessions until the total
//! is within the limit. The client of such a session sees a lost connection, and keeps the grants
//! that it has received. Other sessions need no limit here, because they write their replies as
//! soon as the driver yields.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use engine::coordinator::{SessionId, is_long_list};
use wire::{Envelope, Holders, Reply};

/// The maximum memory of the replies of all stalled sessions.
const STALLED_BYTES_MAX: usize = 32 << 20;

/// The limit is checked again after this many bytes of new replies.
pub(super) const CHECK_AFTER_BYTES: usize = STALLED_BYTES_MAX / 4;

/// The estimated memory of one reply with the longest key. It includes the unused capacity of a
/// queue that has just doubled in size.
const REPLY_BYTES: usize = 256;

/// Returns the memory that `reply` uses, excluding a long list, which sessions share.
pub(super) fn reply_bytes(reply: &Envelope<Reply>) -> usize {
    match &reply.message {
        Reply::Holders { holders, .. } if !is_long_list(holders) => {
            REPLY_BYTES + holders.frames().len()
        }
        _ => REPLY_BYTES + reply.attributes.frames().len(),
    }
}

/// A long list that a session has not written yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnsentList {
    /// The version of the list. Sessions with an equal `UnsentList` are taken to share one copy.
    version: u64,
    pub(super) bytes: usize,
}

impl UnsentList {
    /// Returns `None` for a short list, which [`reply_bytes`] counts instead.
    pub(super) fn of(holders: &Holders) -> Option<Self> {
        is_long_list(holders).then(|| Self {
            version: holders.version().0,
            bytes: holders.frames().len(),
        })
    }
}

/// A session whose socket is full.
pub(super) struct Stall {
    pub(super) session: SessionId,
    /// The memory of its queue.
    pub(super) bytes: usize,
    /// The long list that the session has yet to write, if any.
    pub(super) list: Option<UnsentList>,
    /// The number of consecutive checks that found the session stalled.
    pub(super) checks: usize,
}

/// Returns the sessions to close, starting with those that have held the most memory for the
/// longest time. A shared list counts once, and is divided equally among its sessions.
pub(super) fn to_cut(mut stalls: Vec<Stall>) -> Vec<SessionId> {
    let mut sharers = BTreeMap::<UnsentList, usize>::new();
    for list in stalls.iter().filter_map(|stall| stall.list) {
        *sharers.entry(list).or_default() += 1;
    }
    for stall in &mut stalls {
        stall.bytes += stall.list.map_or(0, |list| list.bytes / sharers[&list]);
    }
    // Rank by memory times duration, so that a session that is stalled only for a moment is less
    // likely to be closed.
    stalls.sort_by_key(|stall| Reverse(stall.bytes.saturating_mul(stall.checks)));
    let mut total: usize = stalls.iter().map(|stall| stall.bytes).sum();
    // Take sessions from the top until the rest fit into the limit.
    let cut = stalls.iter().take_while(|stall| {
        let is_over = total > STALLED_BYTES_MAX;
        total -= stall.bytes;
        is_over
    });
    cut.map(|stall| stall.session).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sessions that are cut of 40 with a list of 1 MiB each. Later ones stalled first.
    fn cut(version: fn(u64) -> u64) -> Vec<u64> {
        let stall = |number| Stall {
            session: SessionId(number),
            bytes: 0,
            list: Some(UnsentList {
                version: version(number),
                bytes: 1 << 20,
            }),
            checks: number as usize,
        };
        let cut = to_cut((1..=40).map(stall).collect());
        cut.into_iter().map(|session| session.0).collect()
    }

    #[test]
    fn a_shared_list_counts_once_and_the_oldest_stalls_are_cut_first() {
        assert_eq!(cut(|_| 1), [0; 0]);
        assert_eq!(cut(|number| number), [40, 39, 38, 37, 36, 35, 34, 33]);
    }
}
