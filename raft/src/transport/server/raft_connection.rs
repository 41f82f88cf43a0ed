//! The receiving side of a Raft connection, which carries append requests, votes and transfers of
//! leadership.
//!
//! One task serves each connection, with no other task between the socket and Raft. It reads the
//! requests that have arrived, and passes them to Raft in order. It writes the replies in the same
//! order, with one write for all that are ready.
//!
//! The task copes with the following faults.
//!
//! *A vote request to a node that has no log yet.* Such a node knows of no membership in which it
//! is a voter. So this task denies the request, and Raft never sees it.
//!
//! *A peer that sends without reading.* The requests in progress and the unwritten replies are both
//! limited, and reading stops at either limit.
//!
//! *Entries for which the log has no room,* because the disk is full and the next purge has not
//! freed space yet. The request is denied, and the leader resends it after a pause. Heartbeats have
//! no entries, so they are still answered.
//!
//! *A disk that hangs.* openraft replies to heartbeats without waiting for the disk, so that a slow
//! disk does not cost the leader its quorum. But with a hung disk, the leader would keep counting
//! on a follower that can store nothing. So while the disk hangs, this task holds back the replies
//! to heartbeats. Raft still receives the heartbeats, so this node does not start an election.
//!
//! *A peer that disappears without closing the connection.* The connection has an idle timeout.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::Raft;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use openraft::storage::RaftStateMachine;
use support::timer::LazyTimer;
use tokio::time::Instant;

use super::leader_streams::{LeaderStream, LeaderStreams};
use crate::transport::append_entries::decode_append;
use crate::transport::connection::Connection;
use crate::transport::control::PeerHandler;
use crate::transport::error::Error;
use crate::transport::messages::{self, Answer, Denial, MessageKind};
use crate::transport::promises;
use crate::transport::raft_messages::{AppendAnswer, Candidacy, TransferAnswer, VoteAnswer};
use crate::type_config::{TypeConfig, Vote};

/// The maximum number of one connection's requests that Raft works on at a time.
const IN_PROGRESS_MAX: usize = 64;

/// Reading stops while this many bytes of replies are waiting to be written.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// One Raft connection.
pub(super) struct RaftConnection<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    /// Counts this connection as one of a leader's, from its first append request on. When a
    /// leader's last connection closes, the node suspects that the leader has died.
    leader_stream: Option<LeaderStream>,
    /// Requests that are not answered yet, in the order of their arrival, each with its length.
    requests: VecDeque<(Request, usize)>,
    /// The sum of their lengths in bytes.
    request_bytes: usize,
    connection: Connection,
    /// The peer's node id, as the handshake proved it.
    from: u64,
    raft: Raft<TypeConfig, SM>,
    handler: Arc<dyn PeerHandler>,
    leader_streams: LeaderStreams,
    idle_timeout: Duration,
    idle_until: Instant,
    timer: LazyTimer,
}

/// A request that Raft is working on, or whose reply is waiting for the replies before it.
enum Request {
    InProgress(BoxFuture<'static, RaftAnswer>),
    Answered(RaftAnswer),
}

impl Request {
    fn in_progress(call: impl Future<Output = RaftAnswer> + Send + 'static) -> Self {
        Self::InProgress(Box::pin(call))
    }
}

enum RaftAnswer {
    Append(Answer<AppendAnswer>),
    Vote(Answer<VoteAnswer>),
    PreVote(Answer<VoteAnswer>),
    TransferLeader(Answer<TransferAnswer>),
}

impl RaftAnswer {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        match self {
            Self::Append(answer) => messages::encode(MessageKind::Append, answer, out),
            Self::Vote(answer) => messages::encode(MessageKind::Vote, answer, out),
            Self::PreVote(answer) => messages::encode(MessageKind::PreVote, answer, out),
            Self::TransferLeader(answer) => {
                messages::encode(MessageKind::TransferLeader, answer, out)
            }
        }
    }
}

impl<SM> RaftConnection<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    /// Creates the receiving side for the peer `from`, which authenticated on `connection`.
    pub(super) fn new(
        connection: Connection,
        from: u64,
        raft: Raft<TypeConfig, SM>,
        handler: Arc<dyn PeerHandler>,
        leader_streams: LeaderStreams,
        idle_timeout: Duration,
    ) -> Self {
        Self {
            leader_stream: None,
            requests: VecDeque::new(),
            request_bytes: 0,
            connection,
            from,
            raft,
            handler,
            leader_streams,
            idle_timeout,
            idle_until: Instant::now() + idle_timeout,
            timer: LazyTimer::new(),
        }
    }

    /// Serves the connection until the peer closes it between two frames, or it fails.
    pub(super) async fn serve(mut self) -> Result<(), Error> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        loop {
            while self.requests.len() < IN_PROGRESS_MAX
                && self.connection.queued_bytes() < ANSWER_BYTES_MAX
                && let Poll::Ready(frame) = self.connection.poll_frame(cx)?
            {
                let Some(frame) = frame else {
                    return Poll::Ready(Ok(()));
                };
                self.idle_until = Instant::now() + self.idle_timeout;
                self.request_bytes += frame.len();
                let request = self.start(&frame)?;
                self.requests.push_back((request, frame.len()));
            }
            self.poll_requests(cx);
            let has_answers = self.queue_answers()?;
            // Do not wait if the socket is full. The task is woken when it can write the rest.
            let _ = self.connection.poll_flush(cx)?;
            // Replies free up room for more requests, so read again if there were any.
            if !has_answers {
                break;
            }
        }
        if self.timer.poll(self.idle_until, cx).is_ready() {
            return Poll::Ready(Err(Error::Timeout(self.idle_timeout)));
        }
        Poll::Pending
    }

    /// Decodes one request, and either denies it at once or creates the future that calls Raft.
    /// Raft gets nothing until that future is polled.
    fn start(&mut self, frame: &Bytes) -> Result<Request, Error> {
        let (kind, content) = messages::split(frame)?;
        let raft = self.raft.clone();
        match kind {
            MessageKind::Append => {
                let request = decode_append(self.from, &content)?;
                self.count_leader_stream(request.vote);
                // Ask for room for all of this connection's unanswered requests, not just this one.
                // The entries of the earlier ones may not have reached the log yet.
                if !request.entries.is_empty() && !self.handler.admits_entries(self.request_bytes) {
                    return Ok(Request::Answered(RaftAnswer::Append(Err(Denial::NoRoom))));
                }
                let handler = Arc::clone(&self.handler);
                Ok(Request::in_progress(async move {
                    RaftAnswer::Append(append(&raft, &*handler, request).await)
                }))
            }
            MessageKind::Vote | MessageKind::PreVote if !self.handler.admits_vote() => {
                // Decode the request although it is denied, so that a malformed one is still an
                // error.
                messages::decode_vote(self.from, &content)?;
                Ok(Request::Answered(match kind {
                    MessageKind::Vote => RaftAnswer::Vote(Err(Denial::NotAdmitted)),
                    _ => RaftAnswer::PreVote(Err(Denial::NotAdmitted)),
                }))
            }
            MessageKind::Vote => {
                let candidacy = messages::decode_vote(self.from, &content)?;
                Ok(Request::in_progress(async move {
                    RaftAnswer::Vote(vote(&raft, candidacy).await.map(Into::into))
                }))
            }
            MessageKind::PreVote => {
                // `into_request` needs this node's own vote only to recognise a leadership transfer
                // in a real vote request. A pre-vote passes `None`.
                let request = messages::decode_vote(self.from, &content)?.into_request(None);
                Ok(Request::in_progress(async move {
                    let answer = raft.pre_vote(request).await;
                    RaftAnswer::PreVote(answer.map(Into::into).map_err(|_| Denial::Stopped))
                }))
            }
            MessageKind::TransferLeader => {
                let request = messages::decode_transfer(self.from, &content)?;
                Ok(Request::in_progress(async move {
                    let answer = raft.handle_transfer_leader(request).await;
                    RaftAnswer::TransferLeader(answer.map(Into::into).map_err(|_| Denial::Stopped))
                }))
            }
            MessageKind::Control | MessageKind::SnapshotBegin | MessageKind::SnapshotChunk => Err(
                Error::Malformed("a message that does not belong to this connection"),
            ),
        }
    }

    /// Counts this connection as one on which the leader with this vote is sending. If the peer has
    /// been elected again in a later term, this replaces the count for its earlier one.
    fn count_leader_stream(&mut self, vote: Vote) {
        let current = self.leader_stream.as_ref();
        if current.is_none_or(|stream| *stream.vote() != vote) {
            self.leader_stream = Some(self.leader_streams.open(vote));
        }
    }

    /// Polls the requests in progress, and stores the answers of those that have finished.
    ///
    /// Polling is also what sends a request to Raft: normally the first poll, or a later one if
    /// Raft's queue is full. So always poll from the oldest to the newest, which makes Raft receive
    /// the requests in the order of their arrival.
    fn poll_requests(&mut self, cx: &mut Context<'_>) {
        for (request, _) in &mut self.requests {
            if let Request::InProgress(call) = request
                && let Poll::Ready(answer) = call.as_mut().poll(cx)
            {
                *request = Request::Answered(answer);
            }
        }
    }

    /// Queues the replies that are ready, up to the first request that is still in progress.
    /// Returns true if there were any.
    fn queue_answers(&mut self) -> Result<bool, Error> {
        let mut has_answers = false;
        while let Some((Request::Answered(answer), bytes)) = self.requests.front() {
            self.connection.queue(|out| answer.encode(out))?;
            self.request_bytes -= bytes;
            self.requests.pop_front();
            has_answers = true;
        }
        Ok(has_answers)
    }
}

/// Hands an append request to Raft and returns the answer.
async fn append<SM>(
    raft: &Raft<TypeConfig, SM>,
    handler: &dyn PeerHandler,
    request: AppendEntriesRequest<TypeConfig>,
) -> Answer<AppendAnswer>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    let (vote, is_heartbeat) = (request.vote, request.entries.is_empty());
    let result = raft.append_entries(request).await;
    let result = result.map_err(|_| Denial::Stopped)?;
    if let Ok(last) = result {
        if is_heartbeat {
            // A node whose disk hangs must not look healthy to its leader.
            handler.until_disk_works().await;
        }
        // In a simulation, check that the acknowledged entries are really durable.
        promises::entries(&vote, last);
    }
    Ok(result.into())
}

/// Hands a request for a vote to Raft and returns the answer.
async fn vote<SM>(
    raft: &Raft<TypeConfig, SM>,
    candidacy: Candidacy,
) -> Answer<VoteResponse<TypeConfig>>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Bytes>,
{
    // If the election is a leadership transfer, `into_request` needs this node's vote to work out
    // which leader asked for it.
    let own_vote = raft.with_raft_state(|state| *state.vote_ref()).await;
    // This node's vote may change before Raft gets the request. That is harmless, because Raft
    // compares the vote in the request with its current one.
    let request = candidacy.into_request(Some(own_vote.map_err(|_| Denial::Stopped)?));
    let vote = request.vote;
    let response = raft.vote(request).await.map_err(|_| Denial::Stopped)?;
    if response.vote_granted {
        // In a simulation, check that the vote is really durable.
        promises::vote(&vote);
    }
    Ok(response)
}
