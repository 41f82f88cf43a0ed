//! A *session* is one authenticated connection. Its task reads replies, takes the dispatcher's
//! messages, runs the timers and writes requests. The state of those requests is in
//! [`PendingRequests`], and this file does the I/O.
//!
//! Everything that has arrived is processed before anything is written, so the requests of many
//! callers share one write. Frames are encoded only when the socket accepts bytes, so the wait in a
//! frame is correct at the time it is sent.
//!
//! Callers whose replies arrive together often make their next requests within one turn of the
//! runtime. So after several replies the task yields before it writes. The server then gets those
//! requests together, and pays for one log entry and one sync. No timer is involved, and a single
//! reply causes no yield.
//!
//! Handles: *an acquire that arrives after its connection was closed.* The kernel keeps sending a
//! closed socket's bytes for minutes. After an outage, the server would grant such an acquire when
//! its call has long ended, and the key would stay locked for a whole lease. So while an acquire
//! has no reply, the socket is set to reset on close, which discards those bytes. It is set in
//! advance, because the process may exit or be killed. That is safe: no call relies on the delivery
//! of an unanswered request. The same applies to a release by name, which could end a lock that the
//! name has acquired again. At other times the close is orderly, since a late release is useful.

use std::convert::Infallible;
use std::future::{Future as _, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep};
use wire::envelope::decode_reply;
use wire::{
    ATTRIBUTES_BYTES_MAX, Decode, Envelope, REPLY_BYTES_MAX, Reason, Reply, decode_unknown_reason,
};

use crate::call::carrier::Carrier as _;
use crate::connection::contact;
use crate::connection::dial::{Connection, Stream};
use crate::connection::dispatcher::Dispatcher;
use crate::connection::pending::{NodeNews, PendingRequests};
use crate::connection::routes::SessionMessage;
use crate::error::DisconnectReason;
use crate::logging;

/// The size of the input buffer, until a long list of holders needs more.
const READ_BYTES: usize = 16 * 1024;

/// The approximate number of bytes that are written at once.
const WRITE_BYTES: usize = 16 * 1024;

/// The maximum number of messages that are taken at once.
const MESSAGES: usize = 256;

/// The number of yields after several replies. The first caller's next request wakes this task, and
/// so ends one yield early.
const YIELDS: usize = 2;

/// The facts about an ended connection that matter for the next one.
pub(crate) struct SessionEnd {
    pub(crate) reason: DisconnectReason,
    /// True if the lock table ever replied on it.
    pub(crate) served: bool,
    /// True if the node refused the hello, as an older one does while it follows.
    pub(crate) refused_hello: bool,
}

/// Serves calls over `connection` until it ends. By then every call has its result, or is back with
/// the dispatcher. `index` is the node's index in the routes. `generation` is the dialer's count of
/// changes to the credentials before the dial, which shows whether refused ones have been replaced
/// since. If `greets` is set, the *hello*, which asks for the server's protocol level, is sent at
/// once. Otherwise it is sent when a call needs the level.
pub(crate) async fn run(
    dispatcher: Arc<Dispatcher>,
    index: usize,
    connection: Connection,
    generation: u64,
    greets: bool,
) -> SessionEnd {
    let (sender, messages) = unbounded_channel();
    let settings = &dispatcher.settings;
    let mut session = Session {
        pending: PendingRequests::new(
            Arc::<Dispatcher>::clone(&dispatcher),
            settings.clock,
            settings.probing,
            connection.round_trip,
            Instant::now(),
        ),
        index,
        stream: connection.stream,
        messages,
        taken: Vec::with_capacity(MESSAGES),
        input: vec![0; READ_BYTES],
        filled: 0,
        output: Vec::with_capacity(WRITE_BYTES),
        written: 0,
        unflushed: false,
        bytes_taken: 0,
        resets_on_close: false,
        timer: Box::pin(tokio::time::sleep_until(Instant::now())),
        timer_set_to: None,
        accepted: false,
        served: false,
        closing: false,
        is_half_closed: false,
        dispatcher,
    };
    if session.dispatcher.settings.requires_cluster {
        let address = session.dispatcher.address(index);
        session.pending.require_cluster(address);
    }
    if greets {
        session.pending.greet(Instant::now());
    }
    session.dispatcher.connected(index, sender);
    // If the client was closed before that, this session missed the message to end.
    let reason = if session.dispatcher.is_closed() {
        DisconnectReason::Closed
    } else {
        let Err(reason) = session.serve().await;
        reason
    };
    session.end(reason, generation)
}

struct Session {
    dispatcher: Arc<Dispatcher>,
    index: usize,
    pending: PendingRequests,
    stream: Stream,
    messages: UnboundedReceiver<SessionMessage>,
    /// The messages that are being processed.
    taken: Vec<SessionMessage>,
    input: Vec<u8>,
    /// The number of bytes in `input` that are read and not decoded yet.
    filled: usize,
    output: Vec<u8>,
    /// The number of bytes of `output` that are written.
    written: usize,
    /// True if bytes were written since the last flush. TLS may still be buffering them.
    unflushed: bool,
    /// The total number of bytes that the stream has accepted. A frame beyond that was not sent.
    bytes_taken: u64,
    /// The socket's current setting, so that only a change costs a system call.
    resets_on_close: bool,
    timer: Pin<Box<Sleep>>,
    /// The time for which `timer` is set. It may be earlier than the next tick, but never later.
    timer_set_to: Option<Instant>,
    /// True once a reply has shown that the auth token was accepted.
    accepted: bool,
    /// True once the node's lock table has replied.
    served: bool,
    /// True once the client is being closed.
    closing: bool,
    /// True once the sending half of the connection is shut down. See [`Self::half_close`].
    is_half_closed: bool,
}

impl Session {
    /// Runs the session until it ends, and returns the reason. The loop comes round only after
    /// several replies have arrived together. Everything else happens inside
    /// [`Self::poll_answers`].
    async fn serve(&mut self) -> Result<Infallible, DisconnectReason> {
        loop {
            poll_fn(|cx| self.poll_answers(cx)).await?;
            for _ in 0..YIELDS {
                yield_now().await;
            }
            // Read before the timers run: a caller may have blocked the thread past the deadline of
            // a call whose reply has arrived. Do not yield again after this read, or a steady
            // stream of replies would prevent every write.
            poll_fn(|cx| Poll::Ready(self.read(cx).and_then(|_| self.advance(cx)))).await?;
        }
    }

    /// Reads, and then does all other work that is possible now. If several replies were read,
    /// returns `Ready` before that work instead, so that their callers can run first.
    fn poll_answers(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), DisconnectReason>> {
        if self.read(cx)? > 1 {
            return Poll::Ready(Ok(()));
        }
        self.advance(cx)?;
        Poll::Pending
    }

    /// Takes messages, applies deadlines and writes. Afterwards the channel, the timer and the
    /// socket each wake the task when there is more to do.
    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), DisconnectReason> {
        self.take_messages(cx)?;
        loop {
            let now = Instant::now();
            self.pending.tick(now)?;
            // Replace an idle connection that has stayed silent after its keep-alive, if its node
            // still names a former leader.
            if self.pending.take_unanswered_keep_alive() && self.dispatcher.is_outdated(self.index)
            {
                // Not `Dead`, which could close the other idle connections too. Those still work.
                // If the name server has failed together with the leader, the client could not dial
                // them again.
                return Err(DisconnectReason::Lost);
            }
            self.write(cx, now)?;
            if !self.is_tick_due(cx, now) {
                break;
            }
        }
        Ok(())
    }

    /// Reads and handles all replies that have arrived. Returns their number.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<usize, DisconnectReason> {
        let mut replies = 0;
        loop {
            if self.filled == self.input.len() {
                // Grow the buffer to the maximum size of a reply, so that any reply fits.
                self.input.resize(ATTRIBUTES_BYTES_MAX + REPLY_BYTES_MAX, 0);
            }
            let mut buf = ReadBuf::new(&mut self.input[self.filled..]);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buf) {
                Poll::Pending => return Ok(replies),
                Poll::Ready(Err(_)) => return Err(DisconnectReason::Lost),
                Poll::Ready(Ok(())) => {
                    let count = buf.filled().len();
                    if count == 0 {
                        return Err(DisconnectReason::Lost);
                    }
                    self.filled += count;
                    self.pending.received();
                }
            }
            replies += self.decode()?;
            self.update_close_mode();
        }
    }

    /// Makes a close reset the connection for as long as it has a frame that must not arrive late:
    /// an acquire or a release by name without a reply.
    fn update_close_mode(&mut self) {
        let resets = self.pending.has_perishable_frames();
        if resets != self.resets_on_close {
            self.resets_on_close = resets;
            self.stream.set_reset_on_close(resets);
        }
    }

    /// Handles the complete replies in the input buffer, and keeps the rest. Returns their number.
    fn decode(&mut self) -> Result<usize, DisconnectReason> {
        let (mut start, mut replies) = (0, 0);
        let now = Instant::now();
        loop {
            match decode_reply(&self.input[start..self.filled]) {
                Decode::Complete(reply, consumed) => {
                    start += consumed;
                    replies += 1;
                    self.take_reply(reply, now)?;
                }
                Decode::Incomplete(keep_alives) => {
                    start += keep_alives;
                    break;
                }
                Decode::Refused(fault) => {
                    let frame = &self.input[start..self.filled];
                    if let Some(reason) = decode_unknown_reason(frame) {
                        logging::warn!(reason, "the server gave a reason that is not known");
                        return Err(DisconnectReason::UnknownReason(reason));
                    }
                    logging::warn!(%fault, "the server broke the protocol");
                    return Err(DisconnectReason::Protocol);
                }
            }
        }
        self.input.copy_within(start..self.filled, 0);
        self.filled -= start;
        Ok(replies)
    }

    /// Passes a reply to its request, and reports to the dispatcher what it shows about the node.
    fn take_reply(&mut self, reply: Envelope<Reply>, now: Instant) -> Result<(), DisconnectReason> {
        // A server does not confirm a correct auth token, so any reply except its refusal counts as
        // acceptance.
        if !self.accepted && reply.message != Reply::Error(Reason::AuthFailed) {
            self.accepted = true;
            self.dispatcher.credentials_accepted();
        }
        match &reply.message {
            Reply::Moved(address) => self.dispatcher.moved(self.index, address),
            Reply::Error(Reason::NoLeader) => self.dispatcher.no_leader_known(),
            _ => {}
        }
        match self.pending.reply(reply, now)? {
            NodeNews::Leader(address) => {
                // The node may have announced itself, even if the client knows it by another
                // address.
                if !self.dispatcher.is_other_node(self.index, &address) {
                    self.pending.may_lead();
                }
                self.dispatcher.leader_announced(self.index, &address);
            }
            NodeNews::Served if !self.served => {
                self.served = true;
                self.dispatcher.served(self.index);
            }
            NodeNews::Served | NodeNews::Nothing => {}
        }
        Ok(())
    }

    /// Handles all messages from the dispatcher. Returns an error if one ends the session.
    fn take_messages(&mut self, cx: &mut Context<'_>) -> Result<(), DisconnectReason> {
        let mut is_suspect = false;
        while let Poll::Ready(1..) = self.messages.poll_recv_many(cx, &mut self.taken, MESSAGES) {
            let now = Instant::now();
            for message in self.taken.drain(..) {
                match message {
                    SessionMessage::Call(mut call) => {
                        // While no leader is known, only a reply can show that this node leads. So
                        // a user's watch asks for an immediate reply, in place of a long poll.
                        if !self.served && !self.dispatcher.has_leader() {
                            contact::make_poll_immediate(&mut call);
                        }
                        self.pending.submit(call, now);
                    }
                    SessionMessage::Cancel(owner) => self.pending.cancel(owner, now),
                    SessionMessage::Superseded => {
                        for call in self.pending.superseded(now) {
                            self.dispatcher.submit(call);
                        }
                    }
                    SessionMessage::Outdated => self.pending.outdated(now),
                    SessionMessage::ReplaceIfIdle => is_suspect = true,
                    SessionMessage::Close => {
                        self.pending.close(now);
                        self.closing = true;
                    }
                    SessionMessage::KeepOnlyJobs => {
                        self.pending.keep_only_jobs(&self.dispatcher.limits)
                    }
                    // Calls in later messages end with this session.
                    SessionMessage::End => return Err(DisconnectReason::Closed),
                }
            }
        }
        // Decide only after all messages, because a call among them means that the session is no
        // longer idle.
        match is_suspect && self.pending.is_idle() {
            true => Err(DisconnectReason::Lost),
            false => Ok(()),
        }
    }

    /// Encodes and writes requests for as long as the socket accepts bytes.
    fn write(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), DisconnectReason> {
        if self.is_half_closed {
            // Later requests stay unsent, and move to the next connection when this one ends.
            return Ok(());
        }
        loop {
            while self.written < self.output.len() {
                let rest = &self.output[self.written..];
                match Pin::new(&mut self.stream).poll_write(cx, rest) {
                    Poll::Pending => return Ok(()),
                    Poll::Ready(Err(_) | Ok(0)) => return Err(DisconnectReason::Lost),
                    Poll::Ready(Ok(count)) => {
                        self.written += count;
                        self.bytes_taken += count as u64;
                    }
                }
                self.unflushed = true;
            }
            self.output.clear();
            self.written = 0;
            if !self.pending.has_output(now) || self.stream.poll_write_ready(cx).is_pending() {
                break;
            }
            self.pending
                .encode(&mut self.output, WRITE_BYTES, self.bytes_taken, now);
            self.update_close_mode();
        }
        if self.unflushed {
            match Pin::new(&mut self.stream).poll_flush(cx) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.unflushed = false,
                Poll::Ready(Err(_)) => return Err(DisconnectReason::Lost),
            }
        }
        self.half_close(cx)
    }

    /// Shuts down the sending half of the connection, if the client is closing and only acquires
    /// whose caller is gone are left. The server then drops those that are queued, replies to the
    /// others, and closes the connection. So after one round trip, the client knows that it leaves
    /// no grant behind.
    fn half_close(&mut self, cx: &mut Context<'_>) -> Result<(), DisconnectReason> {
        if self.closing && !self.unflushed && self.pending.has_only_abandoned() {
            match Pin::new(&mut self.stream).poll_shutdown(cx) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.is_half_closed = true,
                Poll::Ready(Err(_)) => return Err(DisconnectReason::Lost),
            }
        }
        Ok(())
    }

    /// Returns whether the next tick is due. If not, sets the timer to it. A timer that is set to
    /// an earlier time is left alone, as setting it costs more than one wake-up too many.
    fn is_tick_due(&mut self, cx: &mut Context<'_>, now: Instant) -> bool {
        let Some(next) = self.pending.next_tick(now) else {
            return false;
        };
        if self.timer_set_to.is_none_or(|set_to| next < set_to) {
            self.timer.as_mut().reset(next);
            self.timer_set_to = Some(next);
        }
        if self.timer.as_mut().poll(cx).is_pending() {
            return false;
        }
        self.timer_set_to = None;
        true
    }

    /// Reports the end to the dispatcher, so that it sends no more calls here. Then submits again
    /// the calls that can move, including those that are still in the channel.
    fn end(mut self, reason: DisconnectReason, generation: u64) -> SessionEnd {
        if reason == DisconnectReason::Dead {
            logging::warn!(
                address = self.dispatcher.address(self.index),
                "no reply to a probe for 5 s, reconnecting"
            );
        } else {
            logging::info!(
                address = self.dispatcher.address(self.index),
                ?reason,
                "connection ended"
            );
        }
        let reported = self
            .dispatcher
            .settings
            .dialer
            .reason_to_report(&reason, generation);
        self.dispatcher.disconnected(self.index, reported);
        self.messages.close();
        let refused_hello = self.pending.is_greeting()
            && matches!(
                reason,
                DisconnectReason::Refused | DisconnectReason::NotLeading
            );
        let mut rerouted = self.pending.end(&reason, self.bytes_taken);
        while let Ok(message) = self.messages.try_recv() {
            if let SessionMessage::Call(call) = message {
                rerouted.push(call);
            }
        }
        for call in rerouted {
            self.dispatcher.submit(call);
        }
        SessionEnd {
            reason,
            served: self.served,
            refused_hello,
        }
    }
}
