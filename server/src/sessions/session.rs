//! One authenticated client connection: reads its requests, writes its replies, and closes it.
//!
//! One task owns the stream. It decodes the requests of each read, and sends them to the driver as
//! one message. The driver puts its replies into the session's *outbox*, a queue from which the
//! task takes and writes them. The task also enforces the session's [timeouts](super::timeouts). A
//! single poll function does all of this, so the session adds no wake-ups to those of its socket
//! and the driver.
//!
//! # Backpressure
//!
//! The session stops reading from its socket while any of these is true:
//!
//! - More than [`UNSENT_REPLIES_MAX`] replies are unsent, counting the outbox and the current
//!   write. So a client that does not read its replies cannot send more requests.
//! - The driver has not yet handled several earlier reads of this session. Their replies are still
//!   to come, and more requests would only add to them.
//! - A request is waiting for a permit of the *release lane*. The lane is the queue for releases,
//!   renewals and the other requests of holders ([`uses_release_lane`] lists them). Each such
//!   request needs one of a fixed number of permits. If none is free, the request is delayed
//!   instead of refused.
//! - The driver's inbox is full.
//!
//! # How a session ends
//!
//! | cause | what happens |
//! |---|---|
//! | the client closes its side between two frames | outstanding replies are awaited for a limited time, and flushed |
//! | a frame is malformed, or takes too long to arrive | the same, followed by an error reply |
//! | the coordinator ends the session | the queued replies are flushed |
//! | more than [`UNSENT_REPLIES_MAX`] replies are unsent, and the socket has stalled | cut |
//! | stalled sessions use too much memory, and the driver picks this one | cut |
//! | the connection breaks | cut |
//! | the session's task panics | cut; see below |
//!
//! To *cut* a session is to close it without writing its remaining replies. A session whose flush
//! takes too long is cut too.
//!
//! Unless its task has panicked, a session ends in three steps:
//!
//! 1. It shuts down the sending side of its socket.
//! 2. It reports to the driver which grants certainly did not reach the client. The driver has
//!    those grants released, because no client would use them.
//! 3. For a moment, the server reads and discards whatever the client still sends.
//!
//! A client is cut for being slow only after one more attempt to write: when the timer wakes the
//! task, the task writes first and checks the time afterwards. So a client is never blamed because
//! the task, or the whole process, was not scheduled for a while.
//!
//! # Waiters that go silent
//!
//! A waiter whose client has died would be granted the key, and would block it for a whole lease.
//! So while the session has queued acquires, the kernel [probes](super::probes) the client's host
//! with TCP keep-alives, and breaks the connection if the host is dead.
//!
//! The probes detect neither a frozen process nor a dead host behind a proxy. Pings do. A client
//! that sends one ping promises to keep sending them while it waits. If such a client then sends
//! nothing for `SILENCE_MAX`, it loses its queued acquires. It keeps its connection and its grants.
//!
//! # Sessions on a spare slot
//!
//! Each connection occupies one of a limited number of *slots*. If waiters took them all, a holder
//! could not connect to renew or release. So a connection above the limit gets a [spare
//! slot](super::slots), on which it can send only the requests of holders. Such a session drops
//! acquires and watches, and soon ends with the error reply `not_active`. That reply tells the
//! client that the dropped requests had no effect.
//!
//! # Panics
//!
//! A panic in the session's task is a bug, and must not affect other clients. tokio confines it to
//! the task, but the driver would still consider the session open. Its waiters would stay queued,
//! and be granted keys that no client uses. So the session catches the panic, and reports to the
//! driver that it has closed. It is then unknown how much of the last write was sent, so only the
//! grants that were still in the outbox count as undelivered.

use std::future::poll_fn;
use std::io;
use std::mem::replace;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use engine::coordinator::{SessionId, uses_release_lane};
use support::timer::LazyTimer;
use tokio::io::ReadBuf;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::task::unconstrained;
use wire::envelope::decode_request;
use wire::{AuthToken, Decode, Envelope, Key, Level, Reason, Reply, Request, Token};

use super::metrics::{ClientFailure, ServerMetrics};
use super::probes::Probes;
use super::read_buffer::ReadBuffer;
use super::stream::{ClientStream, limit_unsent, shut_down};
use super::timeouts::{SessionTimeout, Timeouts};
use super::write_buffer::{REPLIES_PER_WRITE_MAX, WriteBuffer};
use crate::driver::{DriverGone, Inbox, Outbox, OutboxContents, ProvenClient, SessionMessage};

/// The session stops reading while more replies than this are unsent.
const UNSENT_REPLIES_MAX: usize = 256;

/// How long a session on a spare slot accepts requests.
const SPARE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a session on a spare slot still accepts requests after it has dropped an acquire or a
/// watch. This is not zero, because a holder may send a renewal right after such a request.
const SPARE_WAITER_TIMEOUT: Duration = Duration::from_millis(10);

/// An authenticated connection; see the [module](self).
pub(super) struct Session<T> {
    id: SessionId,
    client: SocketAddr,
    stream: T,
    inbox: Inbox,
    outbox: Arc<Outbox>,
    metrics: Arc<ServerMetrics>,
    read_buffer: ReadBuffer,
    write_buffer: WriteBuffer,
    /// The request that is waiting for a permit of the lane, if any. It need not be a release. No
    /// later request is decoded meanwhile.
    waiting_release: Option<WaitingRelease>,
    /// The protocol level used for decoding. The coordinator checks that the server offers the
    /// level that a request needs.
    level: Level,
    /// True once the client has sent a ping. From then on, silence costs it its queued acquires.
    sends_pings: bool,
    /// True once the client has sent a watch.
    watches: bool,
    /// The number of this session's acquires that are queued behind others.
    waiters: usize,
    /// Controls how often the kernel probes the client's host.
    probes: Probes,
    /// True if the session is on a spare slot, and so serves only holders.
    is_spare: bool,
    /// True once the session accepts no more input.
    input_ended: bool,
    /// The error to send after the last reply.
    last_error: Option<Reason>,
    timeouts: Timeouts,
    timer: LazyTimer,
}

/// A request, such as a release or a renewal, that is waiting for a permit of the release lane.
struct WaitingRelease {
    release: Envelope<Request>,
    permit: Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>,
}

impl WaitingRelease {
    fn new(release: Envelope<Request>, release_lane: &Arc<Semaphore>) -> Self {
        Self {
            release,
            permit: Box::pin(Arc::clone(release_lane).acquire_owned()),
        }
    }
}

/// Events that a session acts on.
#[derive(Debug)]
enum SessionEvent {
    /// Bytes were read.
    Received,
    /// The client closed its side.
    EndOfInput,
    /// The waiting request has received its permit.
    ReleasePermitted(Envelope<Request>, OwnedSemaphorePermit),
    /// A reply that lists many holders of a key has been written. A session gets only one such
    /// *long list* at a time, so the driver must be told before it sends the next.
    ListWritten,
    /// All replies are written, and none will follow.
    Flushed,
    /// The connection is broken.
    Lost,
    /// A timeout has expired.
    TimedOut(SessionTimeout),
}

impl<T: ClientStream> Session<T> {
    /// Creates a session on an authenticated `stream`. `received` holds any bytes that arrived
    /// after the handshake.
    pub(super) fn new(
        id: SessionId,
        client: SocketAddr,
        stream: T,
        received: ReadBuffer,
        inbox: Inbox,
        metrics: Arc<ServerMetrics>,
    ) -> Self {
        Self {
            id,
            client,
            stream,
            inbox,
            outbox: Arc::default(),
            metrics,
            read_buffer: received,
            write_buffer: WriteBuffer::default(),
            waiting_release: None,
            level: Level::One,
            sends_pings: false,
            watches: false,
            waiters: 0,
            probes: Probes::default(),
            is_spare: false,
            input_ended: false,
            last_error: None,
            timeouts: Timeouts::default(),
            timer: LazyTimer::new(),
        }
    }

    /// Marks the session as being on a spare slot.
    pub(super) fn serve_holders_only(&mut self) {
        self.is_spare = true;
        self.timeouts.end_spare_within(SPARE_TIMEOUT);
    }

    /// Serves the client, which has authenticated with `token`, until the session ends. Returns the
    /// stream, so that the caller can discard its remaining input, or `None` if it is already
    /// closed.
    pub(super) async fn run(mut self: Box<Self>, token: AuthToken) -> Option<T> {
        let Ok(served) = catch_panic(self.serve(token)).await else {
            self.abandon().await;
            return None;
        };
        // An error means that the driver has stopped and the loop ended early. Replies may be
        // unwritten then, so treat the session as not flushed.
        let flushed = served.unwrap_or(false);
        // Shut down first. Otherwise a grant could still be sent after it has been reported as
        // undelivered.
        shut_down(&mut self.stream, flushed).await;
        let written = self.write_buffer.into_undelivered::<T>();
        let undelivered = written.chain(grants(self.outbox.close())).collect();
        let closed = SessionMessage::Closed {
            session: self.id,
            undelivered,
        };
        // If the driver has already stopped, the grants expire with their leases.
        let _ = self.inbox.send(closed).await;
        Some(self.stream)
    }

    /// Closes the session after its task has panicked, without writing to the stream again.
    async fn abandon(self: Box<Self>) {
        self.metrics.record(self.client, ClientFailure::Panicked);
        drop(self.stream);
        let closed = SessionMessage::Closed {
            session: self.id,
            undelivered: grants(self.outbox.close()).collect(),
        };
        // As in `run`: if the driver has stopped, the grants expire with their leases.
        let _ = self.inbox.send(closed).await;
    }

    /// Runs the session's event loop. Returns true if all replies were flushed.
    async fn serve(&mut self, token: AuthToken) -> Result<bool, DriverGone> {
        let opened = SessionMessage::Opened {
            session: self.id,
            outbox: Arc::clone(&self.outbox),
            client: ProvenClient {
                address: self.client,
                token,
            },
        };
        self.inbox.send(opened).await?;
        // The first frames may have arrived together with the handshake.
        self.send_requests(None).await?;
        loop {
            match poll_fn(|cx| self.poll_event(cx)).await {
                SessionEvent::Received => self.send_requests(None).await?,
                SessionEvent::ReleasePermitted(release, permit) => {
                    self.send_requests(Some((release, permit))).await?;
                }
                SessionEvent::ListWritten => {
                    let session = self.id;
                    self.inbox
                        .send(SessionMessage::ListWritten { session })
                        .await?;
                }
                SessionEvent::EndOfInput => {
                    // Input that ends in the middle of a frame is malformed.
                    let in_frame = self.timeouts.frame.has_started();
                    self.end_input(in_frame.then_some(Reason::BadRequest))
                        .await?;
                }
                SessionEvent::TimedOut(SessionTimeout::Frame) => {
                    self.end_input(Some(Reason::BadRequest)).await?;
                }
                SessionEvent::TimedOut(SessionTimeout::Answers) => {
                    // Stop waiting for replies. The outbox rejects any later one, so the driver
                    // will release a grant that comes too late.
                    self.outbox.finish(self.last_error.map(Reply::Error));
                    self.timeouts.answers_given_up();
                }
                SessionEvent::TimedOut(SessionTimeout::Stall) => {
                    self.metrics.record(self.client, ClientFailure::Slow);
                    return Ok(false);
                }
                SessionEvent::TimedOut(SessionTimeout::Quiet) => {
                    self.probes.check(&self.stream);
                    // The client has queued acquires and is sending nothing, so the kernel now
                    // probes its host. The probes can find a dead host too late if one request is
                    // answered while another keeps waiting. That takes at least two waiters, or a
                    // waiter and a watch:
                    //
                    // 1. The client waits for keys A and B, and its host dies.
                    // 2. Just before the kernel gives up on the host, the session writes the grant
                    //    of A.
                    // 3. The kernel starts its timeout again, counting from that unacknowledged
                    //    write. So the dead waiter stays in the queue of B for twice as long.
                    //
                    // So write a keep-alive, which is a lone newline. The kernel counts from the
                    // oldest unacknowledged byte, so step 2 no longer restarts the timeout. A
                    // client that sends pings needs no keep-alive, because the check below notices
                    // its silence.
                    if !self.sends_pings && self.waiters + usize::from(self.watches) > 1 {
                        self.write_buffer.add_keep_alive();
                    }
                    // Silence means nothing from a client that never promised pings.
                    if self.timeouts.silence.period_ended() && self.sends_pings {
                        let silent = SessionMessage::Silent { session: self.id };
                        self.inbox.send(silent).await?;
                    }
                }
                SessionEvent::TimedOut(SessionTimeout::Spare) => {
                    self.end_input(Some(Reason::NotActive)).await?;
                }
                SessionEvent::Flushed => return Ok(true),
                SessionEvent::Lost | SessionEvent::TimedOut(SessionTimeout::Flush) => {
                    return Ok(false);
                }
            }
        }
    }

    /// Sends all complete frames in the read buffer to the driver, as one message. Stops at a
    /// request that has to wait for a permit.
    ///
    /// `first` is a request that had to wait in an earlier call, with the permit that it has now
    /// received. It goes ahead of the others.
    async fn send_requests(
        &mut self,
        first: Option<(Envelope<Request>, OwnedSemaphorePermit)>,
    ) -> Result<(), DriverGone> {
        let (first, mut permits) = first.unzip();
        let mut requests = Vec::from_iter(first);
        let malformed = self.decode(&mut requests, &mut permits);
        if !requests.is_empty() {
            let arrived = self.inbox.clock.now();
            // Count this read until the driver has handled it. The session stops reading if too
            // many are outstanding.
            self.outbox.add_read_ahead();
            let requests = SessionMessage::Requests {
                session: self.id,
                arrived,
                requests,
            };
            self.inbox.send(requests).await?;
            // From here on, the driver is responsible for returning the permits.
            if let Some(permits) = permits {
                permits.forget();
            }
        }
        match malformed {
            Some(reason) => self.end_input(Some(reason)).await,
            None => Ok(()),
        }
    }

    /// Decodes all complete frames into `requests`, and adds the lane permits that they need to
    /// `permits`. Returns the reason if a frame is malformed.
    fn decode(
        &mut self,
        requests: &mut Vec<Envelope<Request>>,
        permits: &mut Option<OwnedSemaphorePermit>,
    ) -> Option<Reason> {
        loop {
            match decode_request(self.read_buffer.pending(), self.level) {
                Decode::Complete(envelope, consumed) => {
                    let request = &envelope.message;
                    self.read_buffer.consume(consumed);
                    self.timeouts.frame.stop();
                    // A hello asks for a protocol level above 1. Frames of that level may follow in
                    // this same read, so the session cannot wait for the coordinator's reply. It
                    // decodes the frames of all levels from here on, and the coordinator refuses
                    // those that the server does not offer.
                    if matches!(request, Request::Hello) {
                        self.level = Level::Four;
                    }
                    // Only the first ping goes to the coordinator, which checks that pings are
                    // allowed. Later pings only show that the client is alive, so they need not
                    // wake the driver.
                    if matches!(request, Request::Ping) && replace(&mut self.sends_pings, true) {
                        continue;
                    }
                    // Nothing may wait on a spare slot, or waiters would fill those slots too.
                    if self.is_spare && !is_for_holders(request) {
                        self.timeouts.end_spare_within(SPARE_WAITER_TIMEOUT);
                        continue;
                    }
                    // The replies to a watch can be large. If the client did not read them, the
                    // kernel would buffer megabytes. So the first watch limits that buffer.
                    if matches!(request, Request::Watch(_)) && !replace(&mut self.watches, true) {
                        limit_unsent(&self.stream);
                    }
                    if uses_release_lane(request) {
                        let release_lane = &self.inbox.release_lane;
                        match Arc::clone(release_lane).try_acquire_owned() {
                            Ok(permit) => match permits {
                                Some(permits) => permits.merge(permit),
                                None => *permits = Some(permit),
                            },
                            Err(_) => {
                                // Leave the following frames undecoded, so that none overtakes this
                                // request.
                                let waiting = WaitingRelease::new(envelope, release_lane);
                                self.waiting_release = Some(waiting);
                                return None;
                            }
                        }
                    }
                    requests.push(envelope);
                }
                Decode::Incomplete(keep_alives) => {
                    // Drop the lone newlines that a client may send between frames.
                    self.read_buffer.consume(keep_alives);
                    // Part of a frame has arrived, so the rest must follow in time.
                    if !self.read_buffer.pending().is_empty() {
                        self.timeouts.frame.start();
                    }
                    return None;
                }
                Decode::Refused(reason) => return Some(reason),
            }
        }
    }

    /// Stops reading. `error`, if any, is sent to the client after the remaining replies.
    async fn end_input(&mut self, error: Option<Reason>) -> Result<(), DriverGone> {
        // `NotActive` ends a session on a spare slot, which is not the client's fault.
        if let Some(reason) = error.filter(|reason| *reason != Reason::NotActive) {
            let malformed = ClientFailure::Malformed(reason);
            self.metrics.record(self.client, malformed);
        }
        self.input_ended = true;
        self.last_error = error;
        self.timeouts.input_ended();
        let ended = SessionMessage::InputEnded {
            session: self.id,
            last: error,
        };
        self.inbox.send(ended).await
    }

    /// Polls for the next event: writes first, then reads, and checks the timeouts last.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<SessionEvent> {
        let Ok((contents, flushed)) = self.poll_write(cx) else {
            return Poll::Ready(SessionEvent::Lost);
        };
        // The driver has picked this session to free the memory of unread replies. The session ends
        // just as if its own stall timeout had expired.
        if contents.is_cut {
            return Poll::Ready(SessionEvent::TimedOut(SessionTimeout::Stall));
        }
        if self.write_buffer.take_written_list() {
            return Poll::Ready(SessionEvent::ListWritten);
        }
        // `ending` means that the outbox accepts no more replies. The session closes once it has
        // written the queued ones. `answered` starts the timeout for writing them.
        if contents.ending {
            if flushed && contents.left == 0 {
                return Poll::Ready(SessionEvent::Flushed);
            }
            self.timeouts.answered();
        }
        if let Some((release, permit)) = self.poll_waiting_release(cx) {
            return Poll::Ready(SessionEvent::ReleasePermitted(release, permit));
        }
        // Read only while the input is open and there is no backpressure (see the module's
        // documentation). `is_ahead` means that the driver has yet to handle several earlier reads.
        let too_many_unsent = contents.left + self.write_buffer.replies() > UNSENT_REPLIES_MAX;
        let reading = !self.input_ended
            && self.waiting_release.is_none()
            && !too_many_unsent
            && !contents.is_ahead;
        // The client is not blamed for an unfinished frame, or for silence, while the session
        // itself is not reading.
        self.timeouts.frame.set_reading(reading);
        self.waiters = contents.waiters;
        self.timeouts.silence.update(self.waiters > 0, reading);
        // Frequent probes are needed only while a dead host could be granted a key.
        if self.waiters == 0 {
            self.probes.relax(&self.stream);
        }
        if reading && let Poll::Ready(event) = self.poll_read(cx) {
            return Poll::Ready(event);
        }
        match self.timeouts.next(too_many_unsent) {
            // tokio gives a task a budget of operations for each poll. Once the budget is used up,
            // sockets and timers return `Pending` even if they are ready. A client that sends
            // without pause can use up the budget in every poll, and so keep a timer from firing.
            //
            // `Spare` and `Flush` limit how long the client keeps its slot, so they bypass the
            // budget. The other timeouts must respect it. Once the budget is used up, the socket
            // has not really been polled, so they would blame the client for bytes that it has
            // already sent or read.
            Some((at, timeout @ (SessionTimeout::Spare | SessionTimeout::Flush))) => {
                let reached = pin!(unconstrained(self.timer.wait(Some(at)))).poll(cx);
                reached.map(|()| SessionEvent::TimedOut(timeout))
            }
            Some((at, timeout)) => {
                let reached = self.timer.poll(at, cx);
                reached.map(|()| SessionEvent::TimedOut(timeout))
            }
            None => Poll::Pending,
        }
    }

    /// Writes as much as the socket accepts. Returns the state of the outbox, and true if every
    /// reply taken from it has been flushed.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> io::Result<(OutboxContents, bool)> {
        loop {
            let flushed = match self.write_buffer.poll_flush(&mut self.stream, cx) {
                Poll::Ready(done) => done.map(|()| true)?,
                Poll::Pending => false,
            };
            // Until the last write is flushed, leave further replies in the outbox. The driver can
            // measure them there, and their grants are known to be unsent.
            let count_max = if flushed { REPLIES_PER_WRITE_MAX } else { 0 };
            let contents = self
                .outbox
                .take(cx, count_max, |reply| self.write_buffer.add(reply));
            if contents.taken == 0 {
                self.timeouts.written(self.stream.bytes_taken(), flushed);
                return Ok((contents, flushed));
            }
        }
    }

    fn poll_waiting_release(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Option<(Envelope<Request>, OwnedSemaphorePermit)> {
        match self.waiting_release.as_mut()?.permit.as_mut().poll(cx) {
            Poll::Ready(permit) => {
                let permit = permit.expect("the release lane is never closed");
                let waiting = self.waiting_release.take()?;
                Some((waiting.release, permit))
            }
            Poll::Pending => None,
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<SessionEvent> {
        self.read_buffer.grow_if_full();
        let mut room = ReadBuf::new(self.read_buffer.room());
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut room));
        let count = room.filled().len();
        Poll::Ready(match read {
            Ok(()) if count > 0 => {
                self.read_buffer.filled(count);
                self.timeouts.silence.received();
                SessionEvent::Received
            }
            Ok(()) => SessionEvent::EndOfInput,
            // A TLS client closed its socket without sending `close_notify`.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => SessionEvent::EndOfInput,
            Err(_) => {
                // A TLS stream that fails tries to write an alert, and with it any bytes that it
                // had buffered. So the grants among those bytes may have reached the client.
                self.write_buffer.assume_accepted_reached();
                SessionEvent::Lost
            }
        })
    }
}

/// Returns true if a session on a spare slot serves `request`.
fn is_for_holders(request: &Request) -> bool {
    uses_release_lane(request) || matches!(request, Request::Hello | Request::Ping)
}

/// Runs `future`. Returns an error if it panics.
async fn catch_panic<F: Future>(future: F) -> std::thread::Result<F::Output> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx)));
        match polled {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    })
    .await
}

/// Returns the key and the token of each grant among `replies`.
fn grants(replies: impl IntoIterator<Item = Reply>) -> impl Iterator<Item = (Key, Token)> {
    let grant = |reply: Reply| reply.grant().map(|(key, token)| (key.clone(), token));
    replies.into_iter().filter_map(grant)
}
