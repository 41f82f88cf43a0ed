//! The AppendEntries request as it is sent and received (Raft paper, section 5.3:
//! <https://raft.github.io/raft.pdf>).
//!
//! This module guards against two faults:
//!
//! - *Requests of unbounded size.* openraft puts up to several hundred entries into one request. So
//!   the request is split into parts of about [`PART_BYTES_MAX`], each of which is sent and
//!   answered as a request of its own. openraft accepts an acknowledgement of any prefix of what it
//!   sent.
//! - *Entries with a gap, or with a decreasing term.* openraft assumes that entries are in order,
//!   so the receiver checks that first.

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use serde::{Deserialize, Serialize, Serializer};
use storage::raft_formats::{self, Formatted, HasFormat};

use super::error::Error;
use super::messages::{check_leader_vote, decode};
use crate::type_config::{LogEntry, LogId, TypeConfig, Vote};

/// The encoded size at which a request is split, in bytes. A larger entry is sent alone.
///
/// A follower accepts a part either whole or not at all. If its disk is full, it has only a reserve
/// of spare files for its log. So a part must be small enough to fit into that reserve easily.
const PART_BYTES_MAX: usize = 64 * 1024;

/// The estimated size of an entry without its payload, in bytes.
const ENTRY_BYTES: usize = 64;

/// A membership entry is estimated at this many bytes, plus as many again for each of its nodes.
const MEMBER_BYTES: usize = 1024;

/// A part of a request as it is sent. It borrows the entries, but has the same encoding as
/// [`ReceivedPart`], so the two must keep the same fields in the same order.
#[derive(Serialize)]
pub(super) struct AppendPart<'a> {
    #[serde(with = "raft_formats")]
    pub(super) vote: Vote,
    #[serde(with = "raft_formats")]
    pub(super) prev_log_id: Option<LogId>,
    #[serde(with = "raft_formats")]
    pub(super) leader_commit: Option<LogId>,
    #[serde(serialize_with = "serialize_entries")]
    pub(super) entries: &'a [LogEntry],
}

fn serialize_entries<S: Serializer>(entries: &[LogEntry], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(entries.iter().map(HasFormat::to_format))
}

impl AppendPart<'_> {
    /// Returns the log id up to which the follower's log matches the leader's once the follower has
    /// accepted this part.
    pub(super) fn last_log_id(&self) -> Option<LogId> {
        self.entries
            .last()
            .map(RaftEntry::log_id)
            .or(self.prev_log_id)
    }
}

/// Divides a request into parts of bounded size. A heartbeat is one part without entries.
pub(super) fn divide(request: &AppendEntriesRequest<TypeConfig>) -> Vec<AppendPart<'_>> {
    let mut parts = Vec::with_capacity(1);
    let mut rest = request.entries.as_slice();
    let mut prev_log_id = request.prev_log_id;
    loop {
        let (entries, after) = rest.split_at(entries_in_one_part(rest));
        let part = AppendPart {
            vote: request.vote,
            prev_log_id,
            leader_commit: request.leader_commit,
            entries,
        };
        // Each part continues where the previous one ended, as a request of its own would.
        prev_log_id = part.last_log_id();
        parts.push(part);
        rest = after;
        if rest.is_empty() {
            return parts;
        }
    }
}

/// Returns how many of the entries go into one part: at least one, if there are any.
fn entries_in_one_part(entries: &[LogEntry]) -> usize {
    let mut bytes = 0_usize;
    for (count, entry) in entries.iter().enumerate() {
        bytes = bytes.saturating_add(match &entry.payload {
            EntryPayload::Blank => ENTRY_BYTES,
            EntryPayload::Normal(payload) => ENTRY_BYTES + payload.0.len(),
            EntryPayload::Membership(members) => MEMBER_BYTES * (1 + members.nodes().count()),
        });
        if count > 0 && bytes > PART_BYTES_MAX {
            return count;
        }
    }
    entries.len()
}

/// A part of a request as it is received.
#[derive(Deserialize)]
struct ReceivedPart {
    #[serde(with = "raft_formats")]
    vote: Vote,
    #[serde(with = "raft_formats")]
    prev_log_id: Option<LogId>,
    #[serde(with = "raft_formats")]
    leader_commit: Option<LogId>,
    entries: Vec<Formatted<LogEntry>>,
}

/// Decodes and validates one part from the peer `from`. openraft treats it as a complete request.
pub(super) fn decode_append(
    from: u64,
    content: &[u8],
) -> Result<AppendEntriesRequest<TypeConfig>, Error> {
    let ReceivedPart {
        vote,
        prev_log_id,
        leader_commit,
        entries,
    } = decode(content)?;
    check_leader_vote(from, &vote)?;
    let entries: Vec<_> = entries.into_iter().map(|Formatted(entry)| entry).collect();
    let mut prev = prev_log_id;
    for entry in &entries {
        let id = entry.log_id();
        // Each entry must have the next index, and a term that is no lower. Without a previous
        // entry, the log starts at index 0.
        let follows = match prev {
            None => id.index == 0,
            Some(prev) => {
                prev.index.checked_add(1) == Some(id.index)
                    && prev.committed_leader_id() <= id.committed_leader_id()
            }
        };
        if !follows {
            return Err(Error::Malformed("entries with a gap"));
        }
        prev = Some(id);
    }
    Ok(AppendEntriesRequest {
        vote,
        prev_log_id,
        entries,
        leader_commit,
    })
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;
    use proptest::prelude::*;
    use support::codec;

    use super::*;
    use crate::type_config::Payload;

    const LEADER: u64 = 7;

    fn log_id(index: u64) -> LogId {
        let vote = Vote::new_committed(3, LEADER);
        LogId::new(vote.leader_id.to_committed(), index)
    }

    fn entry(index: u64, bytes: usize) -> LogEntry {
        let payload = EntryPayload::Normal(Payload(vec![1; bytes].into()));
        LogEntry {
            log_id: log_id(index),
            payload,
        }
    }

    fn request(entries: Vec<LogEntry>) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(3, LEADER),
            prev_log_id: Some(log_id(9)),
            entries,
            leader_commit: Some(log_id(8)),
        }
    }

    fn encoded(request: &AppendEntriesRequest<TypeConfig>) -> Vec<Vec<u8>> {
        let encode = |part| codec::encode(&part).unwrap();
        divide(request).into_iter().map(encode).collect()
    }

    #[test]
    fn a_request_comes_out_as_it_went_in() {
        let request = request(vec![entry(10, 5), entry(11, 0)]);
        let frames = encoded(&request);
        assert_eq!(frames.len(), 1);
        let got = decode_append(LEADER, &frames[0]).unwrap();
        assert_eq!(format!("{got:?}"), format!("{request:?}"));
    }

    #[test]
    fn a_heartbeat_is_one_part() {
        let request = request(vec![]);
        assert_eq!(encoded(&request).len(), 1);
        assert_eq!(divide(&request)[0].last_log_id(), Some(log_id(9)));
    }

    #[test]
    fn a_large_request_is_divided_into_parts_that_follow_each_other() {
        let sizes = [56_000, 12_500, 125_000, 1, 1, 31_000, 37_500];
        let entries = sizes
            .iter()
            .zip(10..)
            .map(|(bytes, index)| entry(index, *bytes))
            .collect();
        let request = request(entries);
        let mut prev = request.prev_log_id;
        let mut entries = Vec::new();
        let frames = encoded(&request);
        for frame in &frames {
            let part = decode_append(LEADER, frame).unwrap();
            assert_eq!(part.prev_log_id, prev);
            prev = part.entries.last().map(RaftEntry::log_id);
            assert!(frame.len() < PART_BYTES_MAX + 4096 || part.entries.len() == 1);
            entries.extend(part.entries);
        }
        assert_eq!(frames.len(), 5);
        assert_eq!(entries, request.entries);
    }

    #[test]
    fn entries_with_a_gap_or_an_older_term_are_refused() {
        let older = LogId::new(Vote::new_committed(2, LEADER).leader_id.to_committed(), 11);
        let back = LogEntry {
            log_id: older,
            payload: EntryPayload::Blank,
        };
        for entries in [
            vec![entry(11, 1)],
            vec![entry(10, 1), entry(12, 1)],
            vec![entry(10, 1), entry(10, 1)],
            vec![entry(10, 1), back],
        ] {
            let frame = &encoded(&request(entries))[0];
            assert!(matches!(
                decode_append(LEADER, frame),
                Err(Error::Malformed(_))
            ));
        }
    }

    #[test]
    fn a_peer_leads_only_for_itself() {
        let frame = &encoded(&request(vec![]))[0];
        assert!(decode_append(LEADER, frame).is_ok());
        assert!(decode_append(LEADER + 1, frame).is_err());
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let _ = decode_append(LEADER, &bytes);
        }

        #[test]
        fn a_request_changed_anywhere_never_panics(at in 0_usize..200, to in any::<u8>()) {
            let mut frame = encoded(&request(vec![entry(10, 5), entry(11, 5)])).remove(0);
            let at = at % frame.len();
            frame[at] = to;
            let _ = decode_append(LEADER, &frame);
        }
    }
}
