//! The messages of authenticated peers: one byte for the kind, then the content.
//!
//! A peer may be broken, or may lie. So decoding is bounded by the frame's length. Everything that
//! openraft assumes is checked before a message reaches it, such as that entries are in order
//! ([`append_entries`](super::append_entries)).
//!
//! Every Raft request carries a *vote*: a term, a node id, and the flag `committed`, which means
//! that this node has won that term's election. A candidate's request must have an uncommitted
//! vote, and a leader's request a committed one. A peer may also act only for itself, so the node
//! id in the vote must be the one that the handshake proved.

use bytes::Bytes;
use openraft::raft::TransferLeaderRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::raft_formats;
use support::codec;

use super::connection::Connection;
use super::error::Error;
use super::frame::FRAME_BYTES_MAX;
use super::raft_messages::{Candidacy, Transfer};
use crate::type_config::{SnapshotMeta, TypeConfig, Vote};

/// The maximum size of a snapshot that is sent or received, in bytes. It is about twice the size of
/// the largest lock table.
pub(super) const SNAPSHOT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The first byte of a frame, which identifies the message. A reply has the same kind as its
/// request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum MessageKind {
    Append = 1,
    Vote = 2,
    PreVote = 3,
    TransferLeader = 4,
    Control = 5,
    SnapshotBegin = 6,
    SnapshotChunk = 7,
}

impl MessageKind {
    const ALL: [MessageKind; 7] = [
        MessageKind::Append,
        MessageKind::Vote,
        MessageKind::PreVote,
        MessageKind::TransferLeader,
        MessageKind::Control,
        MessageKind::SnapshotBegin,
        MessageKind::SnapshotChunk,
    ];
}

/// The answer to any request: its result, or why it was not served.
pub(super) type Answer<T> = Result<T, Denial>;

/// Why a request was not served. The connection stays usable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(super) enum Denial {
    /// The node does not vote yet, because it has no log.
    #[error("the node does not vote")]
    NotAdmitted,
    /// This node is already receiving the maximum number of snapshots.
    #[error("too many snapshots at once")]
    Busy,
    /// Raft stopped.
    #[error("raft stopped")]
    Stopped,
    /// The log has no room for these entries until it is purged.
    #[error("the log has no room")]
    NoRoom,
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Self {
        Error::Denied(denial.to_string())
    }
}

/// Encodes one message as the content of a frame.
pub(super) fn encode<T: Serialize>(
    kind: MessageKind,
    content: &T,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    out.push(kind as u8);
    Ok(codec::encode_into(content, out)?)
}

/// Divides a frame into the kind of its message and the encoded content.
pub(super) fn split(frame: &Bytes) -> Result<(MessageKind, Bytes), Error> {
    let first = *frame.first().ok_or(Error::Malformed("empty frame"))?;
    let kind = MessageKind::ALL
        .into_iter()
        .find(|kind| *kind as u8 == first)
        .ok_or(Error::Malformed("unknown kind of message"))?;
    Ok((kind, frame.slice(1..)))
}

/// Decodes the content of a message.
pub(super) fn decode<T: DeserializeOwned>(content: &[u8]) -> Result<T, Error> {
    Ok(codec::decode(content, FRAME_BYTES_MAX)?)
}

/// Decodes a frame that must hold the answer to a request of this kind.
pub(super) fn decode_answer<T: DeserializeOwned>(
    kind: MessageKind,
    frame: &Bytes,
) -> Result<T, Error> {
    let (answered, content) = split(frame)?;
    if answered != kind {
        return Err(Error::Malformed("a reply to a different request"));
    }
    // The first `?` is for bytes that cannot be decoded, and the second for a `Denial`.
    Ok(decode::<Answer<T>>(&content)??)
}

/// Sends a request and waits for its answer.
pub(super) async fn ask<Q: Serialize, A: DeserializeOwned>(
    connection: &mut Connection,
    kind: MessageKind,
    request: &Q,
) -> Result<A, Error> {
    connection.send(|out| encode(kind, request, out)).await?;
    decode_answer(kind, &connection.expect_frame().await?)
}

/// Decodes a request for a vote or a pre-vote. The peer `from` must be the candidate, and must not
/// claim to have won already.
pub(super) fn decode_vote(from: u64, content: &[u8]) -> Result<Candidacy, Error> {
    let request: Candidacy = decode(content)?;
    if request.vote.committed || request.vote.leader_id.voted_for != from {
        return Err(Error::Malformed(
            "a vote that is not the peer's own candidacy",
        ));
    }
    Ok(request)
}

/// Decodes a transfer of leadership by the peer `from`.
pub(super) fn decode_transfer(
    from: u64,
    content: &[u8],
) -> Result<TransferLeaderRequest<TypeConfig>, Error> {
    let request = TransferLeaderRequest::from(decode::<Transfer>(content)?);
    check_leader_vote(from, request.from_leader())?;
    Ok(request)
}

/// Announces a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotBegin {
    /// The leader's vote.
    #[serde(with = "raft_formats")]
    pub(super) vote: Vote,
    /// The last log entry and the membership that the snapshot covers.
    #[serde(with = "raft_formats")]
    pub(super) meta: SnapshotMeta,
    /// The size of the snapshot in bytes.
    pub(super) bytes: u64,
}

/// Decodes the announcement of a snapshot by the peer `from`.
pub(super) fn decode_snapshot_begin(from: u64, content: &[u8]) -> Result<SnapshotBegin, Error> {
    let begin: SnapshotBegin = decode(content)?;
    check_leader_vote(from, &begin.vote)?;
    if begin.bytes > SNAPSHOT_BYTES_MAX {
        return Err(Error::Malformed("a snapshot above the maximum size"));
    }
    Ok(begin)
}

/// The next chunk of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    /// The CRC-32 of the snapshot up to the end of this chunk. So a chunk that is lost, duplicated
    /// or altered fails this check and every later one.
    pub(super) crc: u32,
    /// The bytes of this chunk.
    pub(super) data: Bytes,
}

/// Checks that a vote is that of a leader, and that the leader is the peer `from`.
pub(super) fn check_leader_vote(from: u64, vote: &Vote) -> Result<(), Error> {
    if vote.committed && vote.leader_id.voted_for == from {
        Ok(())
    } else {
        Err(Error::Malformed(
            "a vote that is not the peer's own leadership",
        ))
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::VoteRequest;
    use proptest::prelude::*;

    use super::*;

    const LEADER: u64 = 7;

    #[test]
    fn a_peer_speaks_only_for_itself() {
        let vote = VoteRequest::<TypeConfig>::new(Vote::new(4, LEADER), None);
        let bytes = codec::encode(&Candidacy::from(vote)).unwrap();
        assert!(decode_vote(LEADER, &bytes).is_ok());
        assert!(decode_vote(LEADER + 1, &bytes).is_err());
        let committed = VoteRequest::<TypeConfig>::new(Vote::new_committed(4, LEADER), None);
        assert!(decode_vote(LEADER, &codec::encode(&Candidacy::from(committed)).unwrap()).is_err());

        let from_leader = Vote::new_committed(4, LEADER);
        let transfer = TransferLeaderRequest::<TypeConfig>::new(from_leader, 1, None);
        let bytes = codec::encode(&Transfer::from(transfer)).unwrap();
        assert!(decode_transfer(LEADER, &bytes).is_ok());
        assert!(decode_transfer(LEADER + 1, &bytes).is_err());
    }

    #[test]
    fn a_snapshot_above_the_greatest_size_is_refused() {
        let mut begin = SnapshotBegin {
            vote: Vote::new_committed(3, LEADER),
            meta: SnapshotMeta::default(),
            bytes: SNAPSHOT_BYTES_MAX,
        };
        let ok = codec::encode(&begin).unwrap();
        assert!(decode_snapshot_begin(LEADER, &ok).is_ok());
        begin.bytes += 1;
        let too_large = codec::encode(&begin).unwrap();
        assert!(decode_snapshot_begin(LEADER, &too_large).is_err());
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let frame = Bytes::from(bytes);
            if let Ok((_, content)) = split(&frame) {
                let _ = decode_vote(LEADER, &content);
                let _ = decode_transfer(LEADER, &content);
                let _ = decode_snapshot_begin(LEADER, &content);
                let _ = decode::<SnapshotChunk>(&content);
            }
        }
    }
}
