//! One authenticated connection: frames in, replies out, an orderly end.
//!
//! One task owns the stream. It reads when it may, decodes what it read and sends it to the driver
//! as one message, writes the replies that the driver put into its outbox, and watches its [time
//! limits](super::timeouts). One poll function does all of it, so a session causes no more wake-ups
//! than its socket and the driver do.
//!
//! # When it does not read
//!
//! - The outbox and the write in progress hold more than [`UNSENT_REPLIES_MAX`] replies: a client
//!   that does not read can't send more requests.
//! - The driver has not taken in what was read before: its replies are still to come.
//! - A release, renewal or withdrawal waits for a permit of the release lane. They are never
//!   refused, so this is their backpressure.
//! - The driver's inbox is full.
//!
//! # How it ends
//!
//! | cause | consequence |
//! |---|---|
//! | the client closes its side between frames | the coordinator answers what is decided (bounded), flush |
//! | a malformed frame, or one that takes too long | as above, then `E` |
//! | the coordinator ends it | flush (bounded) |
//! | slow: more than [`UNSENT_REPLIES_MAX`] unsent replies, and the socket has stalled | cut |
//! | stalled sessions keep too much memory, and the driver picks this one | cut |
//! | the connection breaks | cut |
//! | its own task panics | cut, see below |
//!
//! A flush that takes too long is a cut as well. In all cases sending is shut down first, then the
//! driver is told of the grants that surely did not reach the client, then input is discarded for a
//! moment.
//!
//! # A waiter that has gone silent
//!
//! While the session has queued acquires, the kernel [probes](super::probes) the client's host.
//! That misses a frozen process, and a dead host behind a proxy. So a client that has sent a ping
//! once also loses its queued acquires when it sends nothing for `SILENCE_MAX`. Its connection and
//! its grants stay.
//!
//! # On a spare slot
//!
//! A session [above a connection limit](super::slots) passes on no acquire and no watch, and soon
//! ends with `E not_active`. That reply is definitive for the requests that were left out.
//!
//! # When its task panics
//!
//! That is a defect, and no other client may notice it. The runtime keeps the panic to the task,
//! but the driver would go on with a session that has no task: its waiters would keep their places,
//! and one of them would be granted a key that no client uses. So the panic is caught, and the
//! driver is told that the session is closed, as after any other end. How far the last write came
//! is not known then, so only grants that were still in the outbox count as undelivered.
//!
//! # "Slow"
//!
//! A client is judged slow only after another attempt to write: the timer wakes the task, which
//! writes first and looks at the time afterwards. So a session is not cut because its task (or the
//! whole process) was not scheduled for a while.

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

/// With more unsent replies than this, a session is not read from.
const UNSENT_REPLIES_MAX: usize = 256;

/// How long a session on a spare slot takes requests.
const SPARE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long it still does after an acquire or a watch: a holder may send its renewal right behind.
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
    waiting_release: Option<WaitingRelease>,
    /// The level whose frames are decoded. The coordinator checks that it was offered.
    level: Level,
    /// True once the client has sent a ping, and so has promised to show that it is alive.
    sends_pings: bool,
    /// True once it has sent a watch.
    watches: bool,
    /// Its acquires that are queued behind others.
    waiters: usize,
    probes: Probes,
    /// True if it serves only renewals and releases.
    is_spare: bool,
    /// True when no more input is taken.
    input_ended: bool,
    /// The error that is sent behind the last answer.
    last_error: Option<Reason>,
    timeouts: Timeouts,
    timer: LazyTimer,
}

/// A release that waits for a permit of the release lane.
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
    /// The waiting release has its permit.
    ReleasePermitted(Envelope<Request>, OwnedSemaphorePermit),
    /// A long list of holders is written.
    ListWritten,
    /// All replies are written, and none will follow.
    Flushed,
    /// The connection is broken.
    Lost,
    /// A time limit is reached.
    TimedOut(SessionTimeout),
}

impl<T: ClientStream> Session<T> {
    /// Creates a session on an authenticated `stream`. `received` holds the bytes that came behind
    /// the handshake.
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

    /// Makes it a session on a spare slot.
    pub(super) fn serve_holders_only(&mut self) {
        self.is_spare = true;
        self.timeouts.end_spare_within(SPARE_TIMEOUT);
    }

    /// Serves the client, which has proven `token`, until the connection ends. Returns the stream,
    /// whose input is still to be discarded, unless it is closed already.
    pub(super) async fn run(mut self: Box<Self>, token: AuthToken) -> Option<T> {
        let Ok(served) = catch_panic(self.serve(token)).await else {
            self.abandon().await;
            return None;
        };
        let flushed = served.unwrap_or(false);
        shut_down(&mut self.stream, flushed).await;
        let written = self.write_buffer.into_undelivered::<T>();
        let undelivered = written.chain(grants(self.outbox.close())).collect();
        let closed = SessionMessage::Closed {
            session: self.id,
            undelivered,
        };
        // Without a driver, the grants end by their leases.
        let _ = self.inbox.send(closed).await;
        Some(self.stream)
    }

    /// Ends the session after its task has panicked. The stream is not used any more.
    async fn abandon(self: Box<Self>) {
        self.metrics.record(self.client, ClientFailure::Panicked);
        drop(self.stream);
        let closed = SessionMessage::Closed {
            session: self.id,
            undelivered: grants(self.outbox.close()).collect(),
        };
        let _ = self.inbox.send(closed).await;
    }

    /// Serves the client. Returns true if all replies are flushed.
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
        // The first frames may have come right behind the handshake.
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
                    let in_frame = self.timeouts.frame.has_started();
                    self.end_input(in_frame.then_some(Reason::BadRequest))
                        .await?;
                }
                SessionEvent::TimedOut(SessionTimeout::Frame) => {
                    self.end_input(Some(Reason::BadRequest)).await?;
                }
                SessionEvent::TimedOut(SessionTimeout::Answers) => {
                    // What the coordinator answers from here on is not sent to this client.
                    self.outbox.finish(self.last_error.map(Reply::Error));
                    self.timeouts.answers_given_up();
                }
                SessionEvent::TimedOut(SessionTimeout::Stall) => {
                    self.metrics.record(self.client, ClientFailure::Slow);
                    return Ok(false);
                }
                SessionEvent::TimedOut(SessionTimeout::Quiet) => {
                    self.probes.check(&self.stream);
                    if !self.sends_pings && self.waiters + usize::from(self.watches) > 1 {
                        self.write_buffer.add_keep_alive();
                    }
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

    /// Sends `first` and all complete frames of the input to the driver, up to a release that has
    /// to wait for its permit.
    async fn send_requests(
        &mut self,
        first: Option<(Envelope<Request>, OwnedSemaphorePermit)>,
    ) -> Result<(), DriverGone> {
        let (first, mut permits) = first.unzip();
        let mut requests = Vec::from_iter(first);
        let malformed = self.decode(&mut requests, &mut permits);
        if !requests.is_empty() {
            let arrived = self.inbox.clock.now();
            self.outbox.add_read_ahead();
            let requests = SessionMessage::Requests {
                session: self.id,
                arrived,
                requests,
            };
            self.inbox.send(requests).await?;
            // From here on the driver gives them back.
            if let Some(permits) = permits {
                permits.forget();
            }
        }
        match malformed {
            Some(reason) => self.end_input(Some(reason)).await,
            None => Ok(()),
        }
    }

    /// Adds all complete frames to `requests`, and the permits of the releases among them to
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
                    if matches!(request, Request::Hello) {
                        self.level = Level::Four;
                    }
                    // The coordinator checks that the first ping is allowed. Later ones need not
                    // wake it.
                    if matches!(request, Request::Ping) && replace(&mut self.sends_pings, true) {
                        continue;
                    }
                    if self.is_spare && !is_for_holders(request) {
                        self.timeouts.end_spare_within(SPARE_WAITER_TIMEOUT);
                        continue;
                    }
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
                                let waiting = WaitingRelease::new(envelope, release_lane);
                                self.waiting_release = Some(waiting);
                                return None;
                            }
                        }
                    }
                    requests.push(envelope);
                }
                Decode::Incomplete(keep_alives) => {
                    self.read_buffer.consume(keep_alives);
                    if !self.read_buffer.pending().is_empty() {
                        self.timeouts.frame.start();
                    }
                    return None;
                }
                Decode::Refused(reason) => return Some(reason),
            }
        }
    }

    /// Takes no more input. `error` is sent last, and says what was wrong with it, if anything.
    async fn end_input(&mut self, error: Option<Reason>) -> Result<(), DriverGone> {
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

    /// Writes, then reads, then looks at the time limits.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<SessionEvent> {
        let Ok((contents, flushed)) = self.poll_write(cx) else {
            return Poll::Ready(SessionEvent::Lost);
        };
        if contents.is_cut {
            return Poll::Ready(SessionEvent::TimedOut(SessionTimeout::Stall));
        }
        if self.write_buffer.take_written_list() {
            return Poll::Ready(SessionEvent::ListWritten);
        }
        if contents.ending {
            if flushed && contents.left == 0 {
                return Poll::Ready(SessionEvent::Flushed);
            }
            self.timeouts.answered();
        }
        if let Some((release, permit)) = self.poll_waiting_release(cx) {
            return Poll::Ready(SessionEvent::ReleasePermitted(release, permit));
        }
        let too_many_unsent = contents.left + self.write_buffer.replies() > UNSENT_REPLIES_MAX;
        let reading = !self.input_ended
            && self.waiting_release.is_none()
            && !too_many_unsent
            && !contents.is_ahead;
        self.timeouts.frame.set_reading(reading);
        self.waiters = contents.waiters;
        self.timeouts.silence.update(self.waiters > 0, reading);
        if self.waiters == 0 {
            self.probes.relax(&self.stream);
        }
        if reading && let Poll::Ready(event) = self.poll_read(cx) {
            return Poll::Ready(event);
        }
        match self.timeouts.next(too_many_unsent) {
            // Endless input uses up the task's budget, and without one tokio's timers stay pending.
            // The other limits need that: they must not expire before the socket has been tried.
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

    /// Writes as much as the socket takes. Returns what is left in the outbox, and true if all
    /// replies that were taken out of it are flushed.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> io::Result<(OutboxContents, bool)> {
        loop {
            let flushed = match self.write_buffer.poll_flush(&mut self.stream, cx) {
                Poll::Ready(done) => done.map(|()| true)?,
                Poll::Pending => false,
            };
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
            // A TLS client that closed its socket without saying so in TLS.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => SessionEvent::EndOfInput,
            Err(_) => {
                // A TLS stream that can't go on tries to write an alert, and with it the bytes that
                // it had accepted before.
                self.write_buffer.assume_accepted_reached();
                SessionEvent::Lost
            }
        })
    }
}

/// Returns true if a session on a spare slot passes `request` on.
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

fn grants(replies: impl IntoIterator<Item = Reply>) -> impl Iterator<Item = (Key, Token)> {
    let grant = |reply: Reply| reply.grant().map(|(key, token)| (key.clone(), token));
    replies.into_iter().filter_map(grant)
}
