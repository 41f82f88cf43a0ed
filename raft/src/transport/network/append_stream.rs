//! The leader's side of an *append stream*: a series of append requests to one follower, on one
//! connection. Many requests can be in flight, and their replies come in order. Each follower has
//! one stream for entries, and heartbeats use separate streams.
//!
//! The stream has no task of its own, and is polled by openraft's replication task. Each poll
//! encodes all available requests, writes them together, and returns the next reply if one has
//! arrived.
//!
//! The stream copes with the following faults.
//!
//! *A peer that stops replying.* If a reply is overdue ([`AnswerTimeout`]), the stream ends with an
//! error. A connection for entries is then closed, because TCP may not retransmit on it until long
//! after a partition has healed. A connection for heartbeats is closed only after a few timeouts in
//! a row (see [`PooledConnection`]).
//!
//! *A connection that closes*, inside a frame or between two. That is always an error, so that
//! openraft does not assume that unanswered requests were delivered.
//!
//! *A follower that has lost entries that it acknowledged.* That is an error too; see
//! [`ReplicationProgress`].
//!
//! *A follower that needs entries that are about to be purged.* Sending them would delay the purge,
//! and let the log grow. So the stream ends with an error, and the follower gets a snapshot.
//!
//! *A stream that stays open with nothing left to do* could delay heartbeats or a change of leader.
//! So the stream ends as soon as openraft has no more requests and the last reply has been
//! returned.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt};
use openraft::LogIdOptionExt;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use support::timer::LazyTimer;
use tokio::time::Instant;

use super::answer_timeout::AnswerTimeout;
use super::connection_pool::PooledConnection;
use super::metrics::PeerMetrics;
use super::progress::ReplicationProgress;
use crate::transport::append_entries::{AppendPart, divide};
use crate::transport::error::{Error, RpcError};
use crate::transport::messages::{self, MessageKind};
use crate::transport::raft_messages::AppendAnswer;
use crate::type_config::{LogId, TypeConfig};

/// The maximum number of requests in flight on one stream.
const IN_FLIGHT_MAX: usize = 64;

/// The stream takes no more requests while this many bytes are waiting to be written.
const QUEUED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// One append stream. Implements [`Stream`] over the follower's answers.
pub(super) struct AppendStream<'c, S> {
    follower: u64,
    /// The place where the stream leaves its connection when it ends, for the next stream to use.
    returned: &'c mut Option<PooledConnection>,
    /// `None` once the stream has ended.
    connection: Option<PooledConnection>,
    /// `None` once openraft has no more requests.
    requests: Option<S>,
    in_flight: VecDeque<InFlightAppend>,
    answer_timeout: AnswerTimeout,
    /// When the wait for the next reply started: at the previous reply, or when its request was
    /// queued if no other was in flight.
    waiting_since: Instant,
    timer: LazyTimer,
    /// True if the stream replicates entries, and false if it sends heartbeats.
    reads_log: bool,
    progress: &'c ReplicationProgress,
    metrics: &'c PeerMetrics,
}

/// A request that is waiting for its reply. A reply names no entries, but openraft must be told
/// which entries it is for. So this keeps the log ids from the request.
struct InFlightAppend {
    sent: Instant,
    term: u64,
    /// The entry just before those in the request. The follower must already have it.
    prev: Option<LogId>,
    /// True if the follower had acknowledged `prev` before the request was sent.
    is_prev_acknowledged: bool,
    /// The entry up to which the follower's log matches the leader's if the request succeeds.
    last: Option<LogId>,
}

impl<'c, S> AppendStream<'c, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    /// Starts a stream on `connection`. It is put into `returned` at the end, unless it is broken.
    pub(super) fn new(
        follower: u64,
        connection: PooledConnection,
        returned: &'c mut Option<PooledConnection>,
        requests: S,
        answer_timeout: AnswerTimeout,
        progress: &'c ReplicationProgress,
        metrics: &'c PeerMetrics,
    ) -> Self {
        Self {
            follower,
            returned,
            connection: Some(connection),
            requests: Some(requests),
            in_flight: VecDeque::new(),
            answer_timeout,
            waiting_since: Instant::now(),
            timer: LazyTimer::new(),
            reads_log: false,
            progress,
            metrics,
        }
    }

    /// Sets whether the stream replicates entries. Only such a stream can delay a purge, so only
    /// such a stream is ended when the follower needs entries that are due to be purged.
    ///
    /// The caller must set this, because a request without entries does not prove that the stream
    /// is for heartbeats. A replicating stream sends such requests too, if the leader cannot read
    /// the next entry from its disk.
    pub(super) fn reading_log(mut self, reads_log: bool) -> Self {
        self.reads_log = reads_log;
        self
    }

    /// Queues the available requests, as long as there is room for them.
    fn queue_requests(
        &mut self,
        connection: &mut PooledConnection,
        cx: &mut Context<'_>,
    ) -> Result<(), Error> {
        while let Some(requests) = &mut self.requests
            && self.in_flight.len() < IN_FLIGHT_MAX
            && connection.connection.queued_bytes() < QUEUED_BYTES_MAX
        {
            match requests.poll_next_unpin(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(request)) => {
                    // A follower refuses to vote for a while after each request from its leader. So
                    // a leader that has lost its quorum pauses its requests, to let the others
                    // elect a new one.
                    if self.progress.is_quiet(request.vote.leader_id.term) {
                        return Err(Error::Quiet);
                    }
                    let first = request.prev_log_id.next_index();
                    // `is_sent` means "may still be sent", and is false if the entry `first` is due
                    // to be purged. openraft cannot purge entries that a stream is sending. So end
                    // the stream, and openraft purges them and sends a snapshot instead.
                    if self.reads_log && !self.progress.is_sent(first) {
                        return Err(Error::LagsBehindLog);
                    }
                    if self.in_flight.is_empty() {
                        self.waiting_since = Instant::now();
                    }
                    for part in divide(&request) {
                        connection
                            .connection
                            .queue(|out| messages::encode(MessageKind::Append, &part, out))?;
                        let in_flight = self.in_flight_append(&part);
                        self.in_flight.push_back(in_flight);
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns what must be remembered about `part` in order to interpret its reply.
    fn in_flight_append(&self, part: &AppendPart<'_>) -> InFlightAppend {
        let term = part.vote.leader_id.term;
        let progress = self.progress;
        let is_acknowledged =
            |prev: LogId| progress.is_acknowledged(self.follower, term, prev.index);
        InFlightAppend {
            sent: Instant::now(),
            term,
            prev: part.prev_log_id,
            is_prev_acknowledged: part.prev_log_id.is_some_and(is_acknowledged),
            last: part.last_log_id(),
        }
    }

    /// Returns the next answer, or `None` when all have been returned and no request will come.
    fn poll_answer(
        &mut self,
        connection: &mut PooledConnection,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<AppendResult<TypeConfig>>, Error>> {
        self.queue_requests(connection, cx)?;
        // Read even if the write is blocked. Otherwise each side could wait forever for the other
        // to read.
        let _ = connection.connection.poll_flush(cx)?;
        if self.in_flight.is_empty() && self.requests.is_none() {
            return Poll::Ready(Ok(None));
        }
        while let Poll::Ready(frame) = connection.connection.poll_frame(cx)? {
            let frame = frame.ok_or_else(|| Error::unexpected_end("between two answers"))?;
            self.waiting_since = Instant::now();
            // An earlier user of this connection may have stopped waiting for its replies.
            // `abandoned` counts those replies. They arrive before this stream's, so skip them.
            if connection.abandoned > 0 {
                connection.abandoned -= 1;
                continue;
            }
            let answer = messages::decode_answer(MessageKind::Append, &frame)?;
            let request = self.in_flight.pop_front();
            let request = request.ok_or(Error::Malformed("a reply without a request"))?;
            self.metrics.round_trips.observe(request.sent.elapsed());
            return Poll::Ready(Ok(Some(self.result(answer, &request)?)));
        }
        if !self.in_flight.is_empty() {
            // Recent replies to heartbeats show that the follower is alive, and extend the
            // deadline.
            let heard = self.progress.last_heard(self.follower);
            let deadline = self.answer_timeout.deadline(self.waiting_since, heard);
            if self.timer.poll(deadline, cx).is_ready() {
                return Poll::Ready(Err(Error::Timeout(deadline - self.waiting_since)));
            }
        }
        Poll::Pending
    }

    /// Converts an answer to what openraft expects, which names the entries that were sent.
    fn result(
        &self,
        answer: AppendAnswer,
        request: &InFlightAppend,
    ) -> Result<AppendResult<TypeConfig>, Error> {
        Ok(match answer {
            AppendAnswer::Success => {
                let index = request.last.map(|last| last.index);
                self.progress
                    .acknowledge(self.follower, request.term, index);
                Ok(request.last)
            }
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
            // The follower lacks an entry that it acknowledged, so its log has gone back. openraft
            // would retry such a conflict endlessly.
            AppendAnswer::Conflict if request.is_prev_acknowledged => {
                self.progress.report_lost_entries(self.follower);
                return Err(Error::EntriesLost);
            }
            AppendAnswer::Conflict => {
                let prev = request
                    .prev
                    // A request without `prev` starts the log, so it cannot conflict.
                    .ok_or(Error::Malformed("a conflict before the first entry"))?;
                // The follower lacks `prev`. openraft accepts a hint about where the two logs
                // agree, but our reply has no field for one. So openraft finds that point by
                // bisection.
                Err(AppendError::Conflict {
                    log_id: prev,
                    hint: None,
                })
            }
            AppendAnswer::PartialSuccess(_) => {
                return Err(Error::Malformed("a partial success, which is never sent"));
            }
        })
    }
}

impl<S> Stream for AppendStream<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    type Item = Result<AppendResult<TypeConfig>, RpcError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        // Take the connection out of `self`. Unless a branch below puts it back or returns it, it
        // is closed, and the stream has ended.
        let Some(mut connection) = this.connection.take() else {
            return Poll::Ready(None);
        };
        match this.poll_answer(&mut connection, cx) {
            Poll::Pending => {
                this.connection = Some(connection);
                Poll::Pending
            }
            // The follower accepted a request, so the stream continues.
            Poll::Ready(Ok(Some(Ok(matching)))) => {
                this.connection = Some(connection);
                Poll::Ready(Some(Ok(Ok(matching))))
            }
            // Either all replies have been returned, or this one is a conflict or a higher vote,
            // after which openraft drops the stream. The connection itself still works.
            Poll::Ready(Ok(last)) => {
                this.return_connection(connection);
                Poll::Ready(last.map(Ok))
            }
            Poll::Ready(Err(error)) => {
                // A pause that this leader chose is not a failed call.
                if !matches!(error, Error::Quiet) {
                    this.metrics.calls_failed.add_one();
                }
                let is_kept = match error {
                    // Close a connection for entries, but keep one for heartbeats. The latter is
                    // closed later if `PooledConnection::is_usable` finds too many replies
                    // outstanding.
                    Error::Timeout(_) => !this.reads_log,
                    // This node ended the stream itself, and nothing is wrong with the connection.
                    Error::LagsBehindLog | Error::Quiet => true,
                    _ => false,
                };
                if is_kept {
                    this.return_connection(connection);
                }
                Poll::Ready(Some(Err(error.to_rpc_error())))
            }
        }
    }
}

impl<S> AppendStream<'_, S> {
    /// Hands the connection back for reuse. The requests in flight are *abandoned*: their replies
    /// will still arrive, and the connection's next user skips that many.
    fn return_connection(&mut self, mut connection: PooledConnection) {
        connection.abandoned += self.in_flight.len();
        self.in_flight.clear();
        *self.returned = Some(connection);
    }
}

impl<S> Drop for AppendStream<'_, S> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.return_connection(connection);
        }
    }
}
