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
    /// Never sent. It is kept so that the later variants keep their numbers.
    PartialSuccess(#[serde(with = "raft_formats")] Option<LogId>),
    Conflict,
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
    /// True if the leader asked for this election, so that its lease does not apply.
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
    /// Returns the request for a voter whose vote is `own_vote`. A pre-vote needs none.
    ///
    /// openraft ignores a leader's lease only if that leader asked for the election. It needs that
    /// leader's vote to check this, and the message does not include it. But a successor campaigns
    /// only while it follows that leader, and does so in the next term, and each term has one
    /// leader. So the voter's leader asked for the election exactly if it leads the term before the
    /// candidate's.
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
    VoteChanged {
        #[serde(with = "raft_formats")]
        expected: Vote,
        #[serde(with = "raft_formats")]
        actual: Vote,
    },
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

/// The reply to a snapshot chunk: the receiver's vote for the last chunk, and `None` for the
/// others.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ChunkAnswer(#[serde(with = "raft_formats")] pub(super) Option<Vote>);
