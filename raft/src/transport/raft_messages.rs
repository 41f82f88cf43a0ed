//! The formats of Raft's requests and answers between peers.
//!
//! Peers may run builds with different releases of openraft, so openraft's own types are never
//! serialised directly ([`raft_formats`]). Changing a type here needs a new [format
//! version](crate::format_version); `tests/formats.rs` pins the bytes.

use openraft::raft::{
    AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use storage::raft_formats;

use crate::type_config::{LogId, TypeConfig, Vote};

/// The answer to a part of an append request.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    Success,
    /// Never sent. A variant is encoded as its position, so removing this one would change the
    /// encoding of those below.
    PartialSuccess(#[serde(with = "raft_formats")] Option<LogId>),
    /// The follower lacks the entry that precedes the request's entries.
    Conflict,
    /// The follower knows of a newer vote, so the sender no longer leads.
    HigherVote(#[serde(with = "raft_formats")] Vote),
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            // A follower takes a request whole or not at all.
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Candidacy {
    #[serde(with = "raft_formats")]
    pub(super) vote: Vote,
    #[serde(with = "raft_formats")]
    last_log_id: Option<LogId>,
    /// True if the leader asked for this election, to transfer its leadership. A voter normally
    /// refuses while it has recently heard from a leader, but makes an exception then.
    is_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl Candidacy {
    /// Converts this to openraft's request, on the node that is asked to vote. `own_vote` is that
    /// node's current vote. For a pre-vote, pass `None`.
    ///
    /// After each message from its leader, a voter refuses to vote for a time, called the leader's
    /// *lease*. openraft makes an exception if that same leader asked for the election, and it
    /// expects the request to name that leader. Our message has only the flag `is_transfer`, so
    /// this function works out who the leader was.
    ///
    /// Suppose that the candidate asks for term 8. A successor campaigns in the term right after
    /// that of the leader that chose it, so the leader of term 7 asked for the election. Each term
    /// has only one leader. So if `own_vote` is for the elected leader of term 7, that vote names
    /// the leader that asked.
    pub(super) fn into_request(self, own_vote: Option<Vote>) -> VoteRequest<TypeConfig> {
        let term_before = self.vote.leader_id.term.checked_sub(1);
        let has_asked = |leader: &Vote| {
            self.is_transfer && leader.committed && Some(leader.leader_id.term) == term_before
        };
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: own_vote.filter(has_asked),
        }
    }
}

/// The answer to a [`Candidacy`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct VoteAnswer {
    #[serde(with = "raft_formats")]
    vote: Vote,
    is_granted: bool,
    #[serde(with = "raft_formats")]
    last_log_id: Option<LogId>,
}

impl From<VoteResponse<TypeConfig>> for VoteAnswer {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: response.vote,
            is_granted: response.vote_granted,
            last_log_id: response.last_log_id,
        }
    }
}

impl From<VoteAnswer> for VoteResponse<TypeConfig> {
    fn from(answer: VoteAnswer) -> Self {
        Self::new(answer.vote, answer.last_log_id, answer.is_granted)
    }
}

/// A leader's announcement that it transfers leadership.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Transfer {
    #[serde(with = "raft_formats")]
    leader_vote: Vote,
    successor: u64,
    #[serde(with = "raft_formats")]
    last_log_id: Option<LogId>,
}

impl From<TransferLeaderRequest<TypeConfig>> for Transfer {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            leader_vote: *request.from_leader(),
            successor: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<Transfer> for TransferLeaderRequest<TypeConfig> {
    fn from(transfer: Transfer) -> Self {
        Self::new(
            transfer.leader_vote,
            transfer.successor,
            transfer.last_log_id,
        )
    }
}

/// The answer to a [`Transfer`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct TransferAnswer(Result<(), TransferRefusal>);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum TransferRefusal {
    /// The receiver's vote is no longer that of the leader that sent the transfer.
    VoteChanged {
        #[serde(with = "raft_formats")]
        expected: Vote,
        #[serde(with = "raft_formats")]
        actual: Vote,
    },
    /// The successor does not have the leader's whole log on disk yet.
    LogNotFlushed {
        #[serde(with = "raft_formats")]
        expected: Option<LogId>,
        #[serde(with = "raft_formats")]
        actual: Option<LogId>,
    },
}

impl From<TransferLeaderResponse<TypeConfig>> for TransferAnswer {
    fn from(response: TransferLeaderResponse<TypeConfig>) -> Self {
        Self(response.map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRefusal::VoteChanged { expected, actual }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRefusal::LogNotFlushed { expected, actual }
            }
        }))
    }
}

impl From<TransferAnswer> for TransferLeaderResponse<TypeConfig> {
    fn from(answer: TransferAnswer) -> Self {
        answer.0.map_err(|refusal| match refusal {
            TransferRefusal::VoteChanged { expected, actual } => {
                TransferLeaderError::VoteChanged { expected, actual }
            }
            TransferRefusal::LogNotFlushed { expected, actual } => {
                TransferLeaderError::LogNotFlushed { expected, actual }
            }
        })
    }
}

/// The reply to a snapshot chunk. After the last chunk it has the receiver's vote, from which the
/// sender learns whether it still leads. For the other chunks it is `None`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ChunkAnswer(#[serde(with = "raft_formats")] pub(super) Option<Vote>);
