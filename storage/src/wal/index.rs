//! The state that results from the log's records: the latest vote, the live entries, and their
//! positions. An entry is *live* if it has been appended, and neither truncated nor purged.
//!
//! The writer applies each operation as it writes it, and recovery applies the same operations as
//! it reads them, so both reach the same state.
//!
//! The log is stored in numbered files, called *segments*. The first record of each, its *head*,
//! stores the state at that point. So recovery can start at any head, and earlier segments can be
//! dropped once their entries are purged. At each later head, recovery checks its own state against
//! the writer's.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::record::{NumberedVote, Op};

/// The state of the log between two records, without the positions of the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WalState {
    pub(crate) vote: Option<NumberedVote>,
    /// The newest committed log id.
    pub(crate) committed: Option<Vec<u8>>,
    pub(crate) purged: Option<LastPurge>,
    /// The live entries. `None` if the log never had one, or if all of them were truncated and none
    /// purged: then the next entry may have any index.
    pub(crate) entries: Option<EntryRange>,
    /// The number of the oldest segment that recovery needs.
    pub(crate) oldest: u64,
}

/// The newest purge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastPurge {
    /// The last purged index.
    pub(crate) index: u64,
    /// Its log id, encoded.
    pub(crate) id: Vec<u8>,
    /// The number of the snapshot that was current then.
    pub(crate) snapshot: u64,
}

/// Indices of the live entries: `first..next`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryRange {
    /// The first live entry, if there is one.
    pub(crate) first: u64,
    /// The index after the last one.
    pub(crate) next: u64,
}

/// The position of an entry's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The number of the segment.
    pub(crate) segment: u64,
    /// Where the record begins in the segment, in bytes.
    pub(crate) offset: u32,
    /// Bytes of the entry.
    pub(crate) bytes: u32,
}

impl Position {
    /// Returns the record's offset in the log as a whole, as if all segments were joined into one
    /// file and each had `segment_bytes` bytes. Only differences between such offsets are
    /// meaningful.
    fn log_offset(self, segment_bytes: u32) -> u64 {
        self.segment * u64::from(segment_bytes) + u64::from(self.offset)
    }
}

/// The state and the positions of the live entries.
///
/// Its memory needs no limit of its own. A position has 16 bytes, less than a third of the shortest
/// entry's record, and is dropped when the entry is purged.
#[derive(Debug, Default)]
pub(crate) struct Index {
    state: WalState,
    /// The positions of the entries `known..entries.next`.
    positions: VecDeque<Position>,
    /// The index of the first entry in `positions`. Normally that is the first live entry.
    ///
    /// During recovery it can be higher. Suppose that recovery starts at segment 5, whose head says
    /// that entries 100 to 199 are live. Those entries were in earlier segments, which recovery
    /// does not read. So their positions are unknown, and `known` is 200. In an intact log a later
    /// record purges or truncates them, which is why the earlier segments are not needed.
    known: u64,
}

impl Index {
    /// Starts from the state in a segment's head.
    pub(crate) fn new(state: WalState) -> Index {
        let known = state.entries.map_or(0, |entries| entries.next);
        Index {
            state,
            positions: VecDeque::new(),
            known,
        }
    }

    /// Returns the state.
    pub(crate) fn state(&self) -> &WalState {
        &self.state
    }

    /// Applies the operation whose record starts at `offset` in `segment`. If the operation cannot
    /// follow the previous ones, changes nothing and returns the reason.
    pub(crate) fn apply(&mut self, op: &Op, segment: u64, offset: u32) -> Result<(), String> {
        match op {
            Op::Vote(vote) => {
                // Votes are numbered from 1, so a gap means that one has been lost.
                let number = self.state.vote.as_ref().map_or(0, |vote| vote.number);
                if number.checked_add(1) != Some(vote.number) {
                    return Err(format!("vote {} follows vote {number}", vote.number));
                }
                self.state.vote = Some(vote.clone());
            }
            Op::Committed(id) => self.state.committed = Some(id.clone()),
            Op::Entry { index, bytes } => {
                // Entries must be consecutive. The largest index is refused, because the index
                // after it would overflow.
                let next = self.state.entries.map_or(*index, |entries| entries.next);
                if *index != next || next == u64::MAX {
                    return Err(format!("entry {index} where entry {next} must follow"));
                }
                self.push(
                    next,
                    Position {
                        segment,
                        offset,
                        bytes: bytes.len() as u32,
                    },
                );
            }
            Op::Truncate { next } => self.truncate(*next),
            Op::Purge {
                index,
                id,
                snapshot,
                oldest,
            } => {
                // Drop entries only if this purge goes beyond the last one. A repeated purge can
                // still free segments, by raising `oldest` below.
                if self
                    .state
                    .purged
                    .as_ref()
                    .is_none_or(|purged| purged.index < *index)
                {
                    self.purge(*index);
                    self.state.purged = Some(LastPurge {
                        index: *index,
                        id: id.clone(),
                        snapshot: *snapshot,
                    });
                }
                self.state.oldest = self.state.oldest.max(*oldest);
            }
        }
        Ok(())
    }

    /// Appends the entry `index`.
    fn push(&mut self, index: u64, position: Position) {
        match &mut self.state.entries {
            Some(entries) => entries.next = index + 1,
            None => {
                self.state.entries = Some(EntryRange {
                    first: index,
                    next: index + 1,
                });
                self.known = index;
            }
        }
        self.positions.push_back(position);
    }

    /// Drops the entries from `next` on.
    fn truncate(&mut self, next: u64) {
        let Some(entries) = self.state.entries.filter(|entries| next < entries.next) else {
            return;
        };
        // A truncation cannot reach back before the first live entry.
        let next = next.max(entries.first);
        self.known = self.known.min(next);
        self.positions.truncate((next - self.known) as usize);
        // A log that is now empty and was never purged may start again at any index.
        self.state.entries = Some(EntryRange {
            first: entries.first,
            next,
        })
        .filter(|_| next > entries.first || self.state.purged.is_some());
    }

    /// Drops the entries up to and including `index`. If that is beyond the last entry, the log
    /// becomes empty, and continues at `index + 1`.
    fn purge(&mut self, index: u64) {
        let first = index.saturating_add(1);
        // A log without a range is treated as an empty one that starts after the purge.
        let before = self
            .state
            .entries
            .unwrap_or(EntryRange { first, next: first });
        let entries = EntryRange {
            first: before.first.max(first),
            next: before.next.max(first),
        };
        // Drop the positions of the purged entries, as far as there are any.
        let dropped = entries
            .first
            .saturating_sub(self.known)
            .min(self.positions.len() as u64);
        self.positions.drain(..dropped as usize);
        self.known = entries.next - self.positions.len() as u64;
        self.state.entries = Some(entries);
    }

    /// Returns the indices of the live entries.
    pub(crate) fn entries(&self) -> std::ops::Range<u64> {
        self.state
            .entries
            .map_or(0..0, |entries| entries.first..entries.next)
    }

    /// Returns the live entries whose position is unknown. There are none, unless the log is
    /// corrupt or only partly read.
    pub(crate) fn missing(&self) -> std::ops::Range<u64> {
        let entries = self.entries();
        entries.start..self.known.clamp(entries.start, entries.end)
    }

    /// Returns the position of an entry, if it is live.
    pub(crate) fn position(&self, index: u64) -> Option<Position> {
        self.positions
            .get(usize::try_from(index.checked_sub(self.known)?).ok()?)
            .copied()
    }

    /// Returns the number of bytes from the start of entry `from` to the start of entry `to`, if
    /// both are live. It assumes that every segment has `segment_bytes` bytes.
    pub(crate) fn distance(&self, from: u64, to: u64, segment_bytes: u32) -> Option<u64> {
        let offset = |index| Some(self.position(index)?.log_offset(segment_bytes));
        Some(offset(to)?.saturating_sub(offset(from)?))
    }

    /// Returns the newest live entry that begins at least `bytes` of log before the beginning of
    /// entry `upto`.
    pub(crate) fn entry_before(&self, upto: u64, bytes: u64, segment_bytes: u32) -> Option<u64> {
        let end = self.position(upto)?.log_offset(segment_bytes);
        let is_far = |position: &Position| position.log_offset(segment_bytes) + bytes <= end;
        // Positions are in ascending order, so those that lie at least `bytes` before `end` come
        // first. `far` is their number, and the result is the last of them.
        let far = self.positions.partition_point(is_far) as u64;
        Some(self.known + far.checked_sub(1)?)
    }

    /// Returns the segment of the first live entry after a purge up to `purged`; `None` if no entry
    /// is left.
    pub(crate) fn oldest_after(&self, purged: u64) -> Option<u64> {
        let first = self.entries().start.max(purged.saturating_add(1));
        self.position(first).map(|position| position.segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Op {
        Op::Entry {
            index,
            bytes: vec![0; 3],
        }
    }

    fn purge(index: u64) -> Op {
        Op::Purge {
            index,
            id: vec![],
            snapshot: 0,
            oldest: 0,
        }
    }

    /// Applies `ops`, each at an offset of its own, and checks the live entries and their
    /// positions.
    fn check(start: WalState, ops: &[Op], live: std::ops::Range<u64>, offsets: &[u32]) -> Index {
        let mut index = Index::new(start);
        for (offset, op) in (0..).zip(ops) {
            index.apply(op, 1, offset).unwrap();
        }
        assert_eq!(index.entries(), live);
        assert!(index.missing().is_empty());
        let found: Vec<_> = live
            .map(|entry| index.position(entry).expect("known").offset)
            .collect();
        assert_eq!(found, offsets);
        index
    }

    #[test]
    fn a_log_may_start_at_any_index_and_has_no_holes() {
        let mut index = check(WalState::default(), &[entry(3), entry(4)], 3..5, &[0, 1]);
        assert!(index.apply(&entry(6), 1, 9).is_err());
        assert!(index.apply(&entry(4), 1, 9).is_err());
        assert_eq!(index.entries(), 3..5);
    }

    #[test]
    fn truncation_and_new_entries_give_the_newest_positions() {
        let ops = [
            entry(0),
            entry(1),
            entry(2),
            Op::Truncate { next: 1 },
            entry(1),
        ];
        check(WalState::default(), &ops, 0..2, &[0, 4]);
    }

    #[test]
    fn truncating_everything_lets_the_log_start_anew() {
        let ops = [entry(5), entry(6), Op::Truncate { next: 0 }, entry(2)];
        check(WalState::default(), &ops, 2..3, &[3]);
        let ops = [
            entry(0),
            entry(1),
            purge(0),
            Op::Truncate { next: 0 },
            entry(1),
        ];
        check(WalState::default(), &ops, 1..2, &[4]);
    }

    #[test]
    fn a_purge_beyond_the_end_moves_the_end() {
        let mut index = check(WalState::default(), &[entry(0), purge(20)], 21..21, &[]);
        assert!(index.apply(&entry(1), 1, 9).is_err());
        index.apply(&entry(21), 1, 9).unwrap();
        assert_eq!(index.position(21).unwrap().offset, 9);
        check(WalState::default(), &[purge(4), entry(5)], 5..6, &[1]);
    }

    #[test]
    fn a_purge_does_not_go_back() {
        let ops = [entry(0), entry(1), entry(2), purge(1), purge(0)];
        let index = check(WalState::default(), &ops, 2..3, &[2]);
        assert_eq!(index.state().purged.as_ref().unwrap().index, 1);
    }

    #[test]
    fn a_recovery_from_the_middle_knows_which_entries_it_has_not_seen() {
        let start = WalState {
            entries: Some(EntryRange { first: 3, next: 8 }),
            ..WalState::default()
        };
        let mut index = Index::new(start.clone());
        index.apply(&entry(8), 2, 0).unwrap();
        assert_eq!(index.missing(), 3..8);
        index.apply(&purge(6), 2, 1).unwrap();
        assert_eq!(index.missing(), 7..8);
        index.apply(&purge(7), 2, 1).unwrap();
        assert_eq!(index.missing(), 8..8);
        assert_eq!(index.position(8).unwrap().offset, 0);

        let ops = [
            entry(8),
            purge(4),
            Op::Truncate { next: 5 },
            entry(5),
            entry(6),
        ];
        check(start, &ops, 5..7, &[3, 4]);
    }

    #[test]
    fn votes_are_counted_without_a_gap() {
        let mut index = Index::default();
        let vote = |number| {
            Op::Vote(NumberedVote {
                number,
                bytes: vec![],
            })
        };
        index.apply(&vote(1), 1, 0).unwrap();
        assert!(index.apply(&vote(1), 1, 0).is_err());
        assert!(index.apply(&vote(3), 1, 0).is_err());
        index.apply(&vote(2), 1, 0).unwrap();
    }
}
