//! Limits the memory used by replies that clients do not read.
//!
//! A session is *stalled* while its socket is full, because its client is not reading.
//!
//! Each session limits the number of its own unsent replies, but not all replies are small. A
//! watch's reply can be a *long list*, which names many holders of a key. If a thousand clients
//! stop reading, each with a different long list unsent, the node could run out of memory.
//!
//! So the driver adds up the replies of all stalled sessions, and *cuts* sessions until the total
//! is within [`STALLED_BYTES_MAX`]. To cut a session is to close it without writing its remaining
//! replies. Its client sees a lost connection, and keeps the grants that it has received.
//!
//! Sessions that are not stalled need no limit here, because they write their replies as soon as
//! the driver yields.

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
    /// A hash of the holders. Sessions with an equal `UnsentList` are assumed to share one copy of
    /// the list.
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

/// Returns the sessions to cut, starting with those that have held the most memory for the longest
/// time. A shared list counts once, and is divided equally among its sessions.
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

    /// Stalls 40 sessions, each with a list of 1 MiB, and returns those that are cut. A session
    /// with a higher number has been stalled for longer.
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
