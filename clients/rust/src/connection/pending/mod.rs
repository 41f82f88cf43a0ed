//! The requests of one session that are waiting to be written, or for their reply. This is plain
//! data: calls, replies and the time go in, and frames and results come out.
//! [`session`](super::session) does the I/O.
//!
//! Acquires, releases and repeatable requests each have a table, and one queue keeps the order in
//! which they are written. A reply finds its request by the *owner*, an id that it repeats, or for
//! a plain release by token and key. Five rules hold here:
//!
//! - Only releases by token are written before the server's protocol level is known
//!   ([`Negotiation`]).
//! - An acquire counts as sent from the moment its frame is encoded, just before it is written.
//!   When the connection ends, a frame of which the socket accepted no byte counts as unsent after
//!   all. The table in [`call::state`](crate::call::state) decides the rest.
//! - An acquire whose deadline passes waits for one more round trip, at most 500 ms. The connection
//!   stays open if the reply arrives within
//!   [`LATE_ANSWER_TIMEOUT`](crate::call::request::LATE_ANSWER_TIMEOUT) after that. A caller that
//!   gives up before its wait has expired does not cost other calls their connection.
//! - A lease counts from when its acquire was sent, plus the wait that the grant reports. A grant
//!   of level 1 reports none, so its lease can count from a later release or probe: see
//!   [`crate::level1`].
//! - A client with several addresses, other than the default list, accepts no grant from a single
//!   server, because other clients may get the same lock at another address. A cluster's leader
//!   announces itself before it serves, so a grant or a timeout without any announcement proves
//!   that the server is a single one.

#[cfg(test)]
mod exhaustive;
mod heartbeat;
mod keep_alive;
mod liveness;
mod releases;
mod repeatables;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use wire::{Attributes, Cause, Envelope, HELLO_KEY, Key, Limit, Owner, Reason, Reply, Token, name};

use self::heartbeat::Heartbeat;
use self::keep_alive::KeepAlive;
use self::liveness::Liveness;
use self::releases::PendingReleases;
use self::repeatables::PendingRepeatables;
use crate::call::limits::CallLimits;
use crate::call::pending::{AcquireCaller, PendingAcquires};
use crate::call::request::{BackgroundRelease, Call, Grant, ReleaseOutcome, SentFrame};
use crate::call::state::{AcquireAction, AcquireEvent, AcquireState, react};
use crate::clock::{Clock, ClockReading, LeaseValidity};
use crate::error::DisconnectReason;
use crate::level1::{PROBE_KEY, Probes};
use crate::negotiation::{Negotiation, Placement};
use crate::{Error, logging};

/// The number of stale entries that a write queue may have, besides one for each live request. See
/// [`PendingRequests::remove_leftovers`].
const LEFTOVERS_MAX: usize = 64;

/// The information about the node that a reply carries, for the routes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeNews {
    Nothing,
    /// The node's lock table replied, so the node leads.
    Served,
    /// The node at this address leads.
    Leader(String),
}

/// A request in the queue for the socket. The request itself is in one of the tables.
enum UnwrittenRequest {
    Acquire(Owner),
    Release(u64),
    Repeatable(Owner),
}

/// All requests of one session that have no reply yet.
pub(crate) struct PendingRequests {
    releaser: Arc<dyn BackgroundRelease>,
    clock: Clock,
    negotiation: Negotiation,
    /// At level 1: releases of token 0, whose replies keep a long wait from using up the lease.
    probes: Probes,
    /// The pings, which show the server that this client is alive.
    heartbeat: Heartbeat,
    /// At level 4: repeated hellos, whose replies show this client that the connection is alive.
    liveness: Liveness,
    /// The newline that checks an idle connection whose node still names a former leader.
    keep_alive: KeepAlive,
    /// The requests that are ready to be written, in order.
    queue: VecDeque<UnwrittenRequest>,
    /// The requests that must wait until the server's level is known.
    held: VecDeque<UnwrittenRequest>,
    acquires: PendingAcquires,
    releases: PendingReleases,
    repeatables: PendingRepeatables,
    /// The time at which the newest release that got a reply was sent. An acquire that was sent
    /// before it, and has no reply, has waited in a leader's queue.
    answered: Option<ClockReading>,
    /// True if the server may have announced itself as the leader, which it does before it serves.
    may_have_led: bool,
    /// The server's address, if it must belong to a cluster and has announced no leader yet.
    unproven_address: Option<String>,
}

impl PendingRequests {
    /// Creates the tables of a new session. `round_trip` was measured in the handshake, and
    /// `probing` turns on the probes of level 1.
    pub(crate) fn new(
        releaser: Arc<dyn BackgroundRelease>,
        clock: Clock,
        probing: bool,
        round_trip: Duration,
        now: Instant,
    ) -> Self {
        Self {
            releaser,
            clock,
            negotiation: Negotiation::default(),
            probes: Probes::new(probing, now),
            heartbeat: Heartbeat::default(),
            liveness: Liveness::default(),
            keep_alive: KeepAlive::default(),
            queue: VecDeque::new(),
            held: VecDeque::new(),
            acquires: PendingAcquires::new(round_trip),
            releases: PendingReleases::default(),
            repeatables: PendingRepeatables::default(),
            answered: None,
            may_have_led: false,
            unproven_address: None,
        }
    }

    /// Refuses the server at `address` if it turns out to be a single one.
    pub(crate) fn require_cluster(&mut self, address: String) {
        self.unproven_address = Some(address);
    }

    /// Queues the hello, which asks for the server's level. If this is not called, the first call
    /// that needs the level queues the hello.
    pub(crate) fn greet(&mut self, now: Instant) {
        self.negotiation
            .greet(token_0_sender(&mut self.releases, &mut self.queue, now));
    }

    /// Returns whether the hello is waiting for its reply.
    pub(crate) fn is_greeting(&self) -> bool {
        self.negotiation.is_greeting()
    }

    /// Adds a call to its table, and to the queue for the socket.
    pub(crate) fn submit(&mut self, call: Call, now: Instant) {
        let unwritten = match call {
            Call::Acquire(call) => {
                // The first waiter restarts the timer of the level 1 probes, so that a quick grant
                // needs no probe.
                if !self.acquires.has_callers() {
                    self.probes.restart_timer(now);
                }
                let owner = call.owner;
                self.acquires.insert(call);
                UnwrittenRequest::Acquire(owner)
            }
            Call::Release(call) => UnwrittenRequest::Release(self.releases.insert(call)),
            Call::Repeatable(call) => {
                let owner = call.owner;
                self.repeatables.insert(call);
                UnwrittenRequest::Repeatable(owner)
            }
        };
        self.remove_leftovers();
        self.place(unwritten, now);
    }

    /// Queues a request for the socket, holds it until the level is known, or fails it.
    fn place(&mut self, unwritten: UnwrittenRequest, now: Instant) {
        let needs_level_4 = match unwritten {
            UnwrittenRequest::Acquire(owner) => match self.acquires.needs_level_4(owner) {
                Some(needed) => needed,
                None => return,
            },
            // A release by token is the same at every level.
            UnwrittenRequest::Release(number) if !self.releases.has_claim(number) => {
                return self.queue.push_back(unwritten);
            }
            UnwrittenRequest::Release(_) | UnwrittenRequest::Repeatable(_) => true,
        };
        let ask = token_0_sender(&mut self.releases, &mut self.queue, now);
        match self.negotiation.place(needs_level_4, ask) {
            Placement::Send => self.queue.push_back(unwritten),
            Placement::Hold => self.held.push_back(unwritten),
            Placement::Unsupported => self.fail_unsupported(&unwritten),
        }
    }

    fn fail_unsupported(&mut self, unwritten: &UnwrittenRequest) {
        match *unwritten {
            UnwrittenRequest::Acquire(owner) => {
                if let Some(entry) = self.acquires.remove(owner) {
                    entry.fail(Error::Unsupported);
                }
            }
            UnwrittenRequest::Repeatable(owner) => self.repeatables.fail(owner, Error::Unsupported),
            UnwrittenRequest::Release(number) => self.releases.fail(number, Error::Unsupported),
        }
    }

    /// Places the held requests again, now that more is known about the server's level.
    fn place_held(&mut self, now: Instant) {
        for unwritten in std::mem::take(&mut self.held) {
            self.place(unwritten, now);
        }
    }

    /// Removes the queue entries of ended calls, once there are too many. A call that ends unsent
    /// leaves its entry behind, and writing normally skips it. But if the socket accepts no bytes,
    /// calls that come and go would grow the queue without bound.
    fn remove_leftovers(&mut self) {
        let (acquires, releases, repeatables) = (&self.acquires, &self.releases, &self.repeatables);
        let requests = acquires.len() + releases.len() + repeatables.len();
        for queue in [&mut self.queue, &mut self.held] {
            if queue.len() > 2 * requests + LEFTOVERS_MAX {
                queue.retain(|unwritten| match unwritten {
                    UnwrittenRequest::Acquire(owner) => acquires.contains(*owner),
                    UnwrittenRequest::Release(number) => releases.contains(*number),
                    UnwrittenRequest::Repeatable(owner) => repeatables.contains(*owner),
                });
            }
        }
    }

    /// Cancels an acquire whose caller is gone.
    pub(crate) fn cancel(&mut self, owner: Owner, now: Instant) {
        self.acquires.cancel(owner, now);
    }

    /// Ends the wait of every acquire, because the client is closing.
    pub(crate) fn close(&mut self, now: Instant) {
        self.acquires.close(now);
    }

    /// Fails the repeatable requests of a closed client, except for withdrawals and those of
    /// running jobs.
    pub(crate) fn keep_only_jobs(&mut self, limits: &CallLimits) {
        self.repeatables
            .close_unless(|call| call.outlasts_close(limits));
    }

    /// Handles a change of leader, and returns the calls that move to the new one. Even a sent
    /// release moves, because repeating it ends at most one grant. A sent acquire stays, because
    /// this node may have granted it.
    pub(crate) fn superseded(&mut self, now: Instant) -> Vec<Call> {
        let repeatables = self.repeatables.take_calls(u64::MAX).into_iter();
        let mut calls: Vec<_> = repeatables.map(Call::Repeatable).collect();
        calls.extend(self.releases.take_calls().into_iter().map(Call::Release));
        calls.extend(
            self.acquires
                .leader_changed(now)
                .into_iter()
                .map(Call::Acquire),
        );
        calls
    }

    /// Schedules a check of the connection, because its node still names a former leader.
    pub(crate) fn outdated(&mut self, now: Instant) {
        self.keep_alive.schedule(now);
    }

    /// Returns true once, if the connection has stayed silent after its keep-alive, and is idle.
    pub(crate) fn take_unanswered_keep_alive(&mut self) -> bool {
        self.keep_alive.take_unanswered()
    }

    /// Returns whether there are requests, and all of them are abandoned acquires, whose caller is
    /// gone.
    pub(crate) fn has_only_abandoned(&self) -> bool {
        self.acquires.len() > 0 && !self.acquires.has_callers() && !self.has_others()
    }

    /// Returns whether a request that must not arrive late was sent and has no reply, even one
    /// whose caller is gone. A late acquire could lock its key after its call has ended. A late
    /// release by name could end a sticky lock that the name has acquired again.
    pub(crate) fn has_perishable_frames(&self) -> bool {
        self.acquires.has_sent() || self.repeatables.has_sent_release_by_name()
    }

    /// Returns whether no request is unanswered.
    pub(crate) fn is_idle(&self) -> bool {
        self.acquires.len() == 0 && !self.has_others()
    }

    /// Returns whether there are requests other than acquires.
    fn has_others(&self) -> bool {
        self.releases.len() + self.repeatables.len() > 0
    }

    /// Returns whether there is anything to write at `now`.
    pub(crate) fn has_output(&self, now: Instant) -> bool {
        let timers = [self.next_level_1_probe(), self.next_ping()];
        !self.queue.is_empty()
            || self.liveness.is_probe_due()
            || self.keep_alive.is_due()
            || timers.into_iter().flatten().any(|due| due <= now)
    }

    /// Appends the frames of the queued requests to `out`, until that has about `bytes_max` bytes.
    /// They count as sent. Any probe, keep-alive or ping that is due is appended too. `offset` is
    /// the number of bytes on the connection before those in `out`.
    pub(crate) fn encode(
        &mut self,
        out: &mut Vec<u8>,
        bytes_max: usize,
        offset: u64,
        now: Instant,
    ) {
        if self.next_level_1_probe().is_some_and(|due| due <= now) {
            self.remove_leftovers();
            token_0_sender(&mut self.releases, &mut self.queue, now)(PROBE_KEY);
        }
        let (at, has_level_4) = (self.clock.now(), self.negotiation.has_level_4());
        while out.len() < bytes_max {
            // The first ping precedes the first acquire, so the server notices even a client that
            // freezes right after it.
            if has_level_4 && matches!(self.queue.front(), Some(UnwrittenRequest::Acquire(_))) {
                self.heartbeat.start(out, now);
            }
            let sent = SentFrame {
                at,
                offset: offset + out.len() as u64,
            };
            match self.queue.pop_front() {
                Some(UnwrittenRequest::Acquire(owner)) => {
                    self.acquires.encode(owner, out, now, sent, has_level_4);
                    if has_level_4 {
                        self.liveness.start(now);
                    }
                }
                Some(UnwrittenRequest::Repeatable(owner)) => {
                    self.repeatables.encode(owner, out, now, sent);
                    if self.repeatables.is_watch(owner) {
                        self.liveness.start(now);
                    }
                }
                Some(UnwrittenRequest::Release(number)) => {
                    if self.releases.encode(number, out, sent) {
                        self.probes.restart_timer(now);
                    }
                }
                None => break,
            }
        }
        self.liveness.encode(out);
        self.keep_alive.encode(out, now);
        let is_ping_due = self.next_ping().is_some_and(|due| due <= now);
        self.heartbeat.finish(out, is_ping_due, now);
    }

    /// Returns the time of the next ping. Pings are needed only while an acquire has no reply.
    fn next_ping(&self) -> Option<Instant> {
        self.heartbeat
            .next_ping()
            .filter(|_| self.acquires.len() > 0)
    }

    /// Returns the time of the next probe of level 1, if one is needed.
    fn next_level_1_probe(&self) -> Option<Instant> {
        // A release in flight serves as a probe.
        let only_waits = self.releases.len() == 0 && self.acquires.has_callers();
        // Only an *unclaimed* acquire, which is sent at level 1, needs probes. One can still be
        // waiting after the server's level has risen to 4.
        let has_unclaimed = self.acquires.has_unclaimed() || !self.negotiation.has_level_4();
        self.probes.next().filter(|_| only_waits && has_unclaimed)
    }

    /// Returns the time after `now` at which there is something to do without a new event.
    pub(crate) fn next_tick(&self, now: Instant) -> Option<Instant> {
        let acquire = self.acquires.next_deadline();
        let release = self.releases.next_deadline();
        // A probe or ping that is already due is waiting for the socket, and needs no timer.
        let probe = self.next_level_1_probe().filter(|due| *due > now);
        let ping = self.next_ping().filter(|due| *due > now);
        let repeatable = self.repeatables.next_deadline();
        let liveness = self.liveness.next_tick();
        [acquire, release, repeatable, probe, ping, liveness]
            .into_iter()
            .flatten()
            .chain(self.keep_alive.next_tick())
            .min()
    }

    /// Applies the deadlines that have passed at `now`. Returns an error if a reply is overdue, so
    /// that the session must be closed.
    pub(crate) fn tick(&mut self, now: Instant) -> Result<(), DisconnectReason> {
        let is_waiting = || self.acquires.len() > 0 || self.repeatables.has_watches();
        self.liveness.tick(now, is_waiting)?;
        self.keep_alive.tick(now, self.is_idle());
        let ticked = self.acquires.tick(now, self.has_others());
        let ticked = ticked.and_then(|()| self.releases.tick(now));
        let ticked = ticked.and_then(|()| self.repeatables.tick(now));
        // If the negotiation's request expired unsent, the held requests would wait in vain.
        let ticked = ticked.and_then(|()| match self.negotiation.awaited() {
            Some(number) if !self.releases.contains(number) => Err(DisconnectReason::Lost),
            _ => Ok(()),
        });
        ticked.inspect_err(|_| logging::info!("no answer in time, closing the connection"))
    }

    /// Notes that bytes have arrived, even if they complete no reply.
    pub(crate) fn received(&mut self) {
        self.liveness.received();
        self.keep_alive.received();
    }

    /// Notes that the server may have announced itself as the leader.
    pub(crate) fn may_lead(&mut self) {
        self.may_have_led = true;
    }

    /// Handles a reply, and completes the call that it belongs to. Returns an error if the reply
    /// ends the session. A refusal of one request does not name the kind of request, so its owner
    /// is looked up: it is an acquire, a repeatable request, or else a release with a claim.
    pub(crate) fn reply(
        &mut self,
        reply: impl Into<Envelope<Reply>>,
        now: Instant,
    ) -> Result<NodeNews, DisconnectReason> {
        let Envelope {
            message: reply,
            attributes,
        } = reply.into();
        if self.refuse_single_server(&reply, now) {
            return Ok(NodeNews::Served);
        }
        match reply {
            Reply::Granted { token, owner, key } => {
                self.handle_grant(token, owner, key, None, &attributes)?
            }
            Reply::Claimed {
                token,
                owner,
                waited_ms,
                key,
            } => {
                let waited = Duration::from_millis(waited_ms.into());
                self.handle_grant(token, owner, key, Some(waited), &attributes)?;
            }
            Reply::Refused { owner, cause, key } if self.acquires.contains(owner) => {
                let error = Error::of_refusal(&attributes);
                // An attribute can name a further cause, such as an unsupported option. That is as
                // definitive as "forbidden", whatever the frame's own cause is.
                let cause = error.as_ref().map_or(cause, |_| Cause::Forbidden);
                let event = match cause {
                    Cause::Limit | Cause::Quarantine | Cause::DiskFull => AcquireEvent::Busy,
                    Cause::Forbidden => AcquireEvent::Forbidden,
                    Cause::Repeated | Cause::Superseded => AcquireEvent::Overtaken,
                    Cause::Silent => AcquireEvent::TimedOut,
                    Cause::HeldByName | Cause::StickyLimit if self.acquires.is_named(owner) => {
                        AcquireEvent::Busy
                    }
                    // No server gives these causes for this kind of acquire.
                    Cause::Ended | Cause::HeldByName | Cause::StickyLimit => {
                        return Err(DisconnectReason::Protocol);
                    }
                };
                self.handle_refusal(owner, &key, event, Some(cause), error)?;
            }
            Reply::Refused { owner, key, .. } if !self.repeatables.contains(owner) => {
                // This refuses a release with a claim: the identity may not release. A release by
                // token gets "not current" for that, so the caller sees the same here.
                self.releases
                    .answer_claimed(owner, &key, ReleaseOutcome::NotCurrent)?;
            }
            // A release with a claim is sent as a withdrawal of its token, and gets that reply.
            Reply::Withdrawn {
                owner,
                released,
                key,
            } if !self.repeatables.contains(owner) => {
                let outcome = match released {
                    true => ReleaseOutcome::Released,
                    false => ReleaseOutcome::NotCurrent,
                };
                let sent = self.releases.answer_claimed(owner, &key, outcome)?;
                self.note_answer(sent);
            }
            Reply::Refused { owner, ref key, .. }
            | Reply::Renewed { owner, ref key, .. }
            | Reply::Withdrawn { owner, ref key, .. }
            | Reply::Sticky { owner, ref key, .. }
            | Reply::Run { owner, ref key, .. }
            | Reply::Holders { owner, ref key, .. } => {
                self.repeatables
                    .answer(owner, key, &reply, attributes, self.clock, now)?;
            }
            Reply::Level(level) => {
                let hello = HELLO_KEY.parse().expect("the hello's key is valid");
                // The hello is tracked as a release. There is none to complete if the server pushed
                // its level, or is replying to a liveness probe.
                let _ = self
                    .releases
                    .answer(Token::new(0), &hello, ReleaseOutcome::NotCurrent);
                self.negotiation.offered(level);
                self.place_held(now);
                return Ok(NodeNews::Nothing);
            }
            Reply::TimedOut { owner, key } => {
                self.handle_refusal(owner, &key, AcquireEvent::TimedOut, None, None)?;
            }
            Reply::Busy { owner, key } => {
                self.handle_refusal(owner, &key, AcquireEvent::Busy, None, None)?
            }
            Reply::Released { token, key } => {
                self.release_answered(token, &key, ReleaseOutcome::Released)?;
            }
            Reply::NotCurrent { token, key } => {
                self.release_answered(token, &key, ReleaseOutcome::NotCurrent)?;
                // If this replies to the negotiation's hello or probe, the node leads, and has no
                // higher level to offer.
                let awaited = self.negotiation.awaited();
                if awaited.is_some_and(|number| !self.releases.contains(number)) {
                    self.negotiation.declined();
                    self.place_held(now);
                }
            }
            Reply::Leader(address) => {
                self.unproven_address = None;
                return Ok(NodeNews::Leader(address));
            }
            // Only a cluster's nodes send these refusals, and a leader announces itself before it
            // serves. This node has not, so it has executed no request of this session.
            Reply::Moved(_) | Reply::Error(Reason::NoLeader) if !self.may_have_led => {
                return Err(DisconnectReason::NotLeading);
            }
            Reply::Moved(_) | Reply::Error(Reason::NoLeader | Reason::NotActive) => {
                return Err(DisconnectReason::Refused);
            }
            Reply::Error(Reason::AuthFailed) => return Err(DisconnectReason::Auth),
            // The link or this process stalled in the middle of a frame. A new connection fixes
            // that.
            Reply::Error(Reason::BadRequest) => return Err(DisconnectReason::Lost),
            Reply::Error(_) => return Err(DisconnectReason::Protocol),
        }
        Ok(NodeNews::Served)
    }

    /// Fails an acquire whose `reply` proves that this is a single server, if a cluster is
    /// required. Releases the grant, if there is one. Returns true if it has handled the reply.
    fn refuse_single_server(&mut self, reply: &Reply, now: Instant) -> bool {
        let Some(address) = &self.unproven_address else {
            return false;
        };
        let (owner, key, token) = match reply {
            Reply::Granted { token, owner, key }
            | Reply::Claimed {
                token, owner, key, ..
            } => (*owner, key, Some(*token)),
            Reply::TimedOut { owner, key } => (*owner, key, None),
            _ => return false,
        };
        let state = self.acquires.state(owner, key);
        if state.is_none_or(|state| state == AcquireState::Unsent) {
            return false;
        }
        let entry = self.acquires.remove(owner).expect("it has a state");
        if let Some(token) = token {
            // The release must stay on this connection: another server may have its own grant with
            // that token.
            let number = self
                .releases
                .insert_local(key.clone(), token, Some(entry.permit()), now);
            self.queue.push_back(UnwrittenRequest::Release(number));
        }
        entry.mark_not_granted();
        // This cause makes the failure definitive, even for a call that retries.
        entry.claim.note_refusal(Cause::Forbidden);
        entry.fail(Error::InvalidInput(format!(
            "{address} is a single server, which shares no locks with the other addresses: list \
             only that one, or run a cluster"
        )));
        true
    }

    /// Handles a grant. `waited` is the time that the request spent in the server's queue. Only the
    /// grant of a request with a claim reports that.
    fn handle_grant(
        &mut self,
        token: Token,
        owner: Owner,
        key: Key,
        waited: Option<Duration>,
        attributes: &Attributes,
    ) -> Result<(), DisconnectReason> {
        let state = self.acquires.state(owner, &key);
        let state = state.filter(|state| *state != AcquireState::Unsent);
        let is_claimed = state.is_some() && self.acquires.is_claimed(owner);
        // The grant must be of the same protocol level as its request.
        if is_claimed != waited.is_some() {
            return Err(DisconnectReason::Protocol);
        }
        let Some(state) = state else {
            // No such request was sent, so give the grant back. An unsent request with this owner
            // is not affected.
            self.releaser.release_in_background(key, token, None);
            return Ok(());
        };
        let entry = self.acquires.remove(owner).expect("it has a state");
        // If the caller is gone, or its deadline has passed, give the grant back.
        if react(state, AcquireEvent::Granted) != AcquireAction::Deliver {
            match is_claimed {
                true => entry.claim.discard_grant(),
                false => self.releaser.release_in_background(key, token, None),
            }
            // Free the call's permit only now, so that a closing client waits for the release.
            entry.fail(Error::Indeterminate);
            return Ok(());
        }
        let (Some(sent), AcquireCaller::Waiting(call)) = (entry.sent, entry.caller) else {
            unreachable!("only a sent request whose caller waits gets its grant");
        };
        // A grant of level 1 reports no wait, so the probes supply a later start for its lease.
        let since = match is_claimed {
            true => sent.at,
            false => self.probes.lease_start(sent.at),
        };
        // The lease cannot have begun after its grant arrived, whatever the server reports.
        let waited = waited.map(|waited| waited.min(self.clock.now().since(sent.at)));
        let validity = LeaseValidity {
            since,
            length: Duration::from_nanos(entry.lease.nanos()) + waited.unwrap_or_default(),
            clock: self.clock,
        };
        let claim = is_claimed.then(|| entry.claim.secret);
        let mut grant = Grant::new(Arc::clone(&self.releaser), key, token, claim, validity);
        // An exclusive holder has slot 0 without asking.
        let is_exclusive = is_claimed && entry.claim.terms.limit == Limit::EXCLUSIVE;
        grant.slot = attributes.parse(name::SLOT).or(is_exclusive.then_some(0));
        drop(call.answer(Ok(grant)));
        Ok(())
    }

    /// Handles a reply that ends an attempt without a grant, such as a timeout. `cause` is the
    /// server's reason, if it gave one. `error`, if set, replaces the error that `event` would
    /// give.
    fn handle_refusal(
        &mut self,
        owner: Owner,
        key: &Key,
        event: AcquireEvent,
        cause: Option<Cause>,
        error: Option<Error>,
    ) -> Result<(), DisconnectReason> {
        let state = self.acquires.state(owner, key);
        let action = react(state.ok_or(DisconnectReason::Protocol)?, event);
        if action == AcquireAction::ProtocolError {
            return Err(DisconnectReason::Protocol);
        }
        let entry = self.acquires.remove(owner).expect("it has a state");
        entry.mark_not_granted();
        if let AcquireAction::Fail(failure) = action {
            if let Some(cause) = cause {
                entry.claim.note_refusal(cause);
            }
            entry.fail(error.unwrap_or_else(|| failure.into()));
        }
        Ok(())
    }

    /// Handles the reply to a release by token, which may also be a hello or a probe.
    fn release_answered(
        &mut self,
        token: Token,
        key: &Key,
        outcome: ReleaseOutcome,
    ) -> Result<(), DisconnectReason> {
        let sent = self.releases.answer(token, key, outcome)?;
        self.probes.release_answered(sent.at);
        self.note_answer(sent);
        Ok(())
    }

    /// Records the lock table's reply to a release, which also measures the round trip.
    fn note_answer(&mut self, sent: SentFrame) {
        self.answered = self.answered.max(Some(sent.at));
        self.acquires.round_trip = self.clock.now().since(sent.at);
    }

    /// Ends all requests, because the session has ended. Returns the calls that can safely move to
    /// another connection, and fails the others. `bytes_taken` is the total number of bytes that
    /// the socket accepted.
    pub(crate) fn end(mut self, reason: &DisconnectReason, bytes_taken: u64) -> Vec<Call> {
        let acquires = self.acquires.end(reason, self.answered, bytes_taken);
        // A server that refused the auth token, or that never led, has executed nothing. So the
        // releases and repeatable requests count as unsent on this connection.
        let bytes_taken = match reason {
            DisconnectReason::Auth | DisconnectReason::NotLeading => 0,
            _ => bytes_taken,
        };
        let releases = self.releases.end(bytes_taken);
        let acquires = acquires.into_iter().map(Call::Acquire);
        let repeatables = self.repeatables.take_calls(bytes_taken).into_iter();
        // Renewals first: they have the least time.
        let calls = repeatables.map(Call::Repeatable).chain(acquires);
        calls.chain(releases.map(Call::Release)).collect()
    }
}

/// Returns a function that queues a release of token 0 for a key, and returns its number. No grant
/// has that token, so the release changes nothing. The hello and the probes of level 1 have this
/// form.
fn token_0_sender(
    releases: &mut PendingReleases,
    queue: &mut VecDeque<UnwrittenRequest>,
    now: Instant,
) -> impl FnOnce(&str) -> u64 {
    move |key| {
        let key = key
            .parse()
            .expect("the keys of the hello and the probe are valid");
        let number = releases.insert_local(key, Token::new(0), None, now);
        queue.push_back(UnwrittenRequest::Release(number));
        number
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{Semaphore, oneshot};
    use wire::{Label, Lease, Level};

    use super::*;
    use crate::call::backlog::EndingClaim;
    use crate::call::claim::{BackgroundWithdrawal, CallClaim, ClaimTerms};
    use crate::call::request::AcquireCall;

    struct NoReleases;

    impl BackgroundRelease for NoReleases {
        fn release_in_background(&self, _: Key, _: Token, _: Option<EndingClaim>) {
            panic!("nothing was granted");
        }
    }

    impl BackgroundWithdrawal for NoReleases {
        fn withdraw_in_background(&self, _: Key, _: EndingClaim) {
            panic!("nothing was sent");
        }
    }

    #[tokio::test]
    async fn calls_that_come_and_go_do_not_fill_the_queue_of_a_socket_that_takes_nothing() {
        let limit = Arc::new(Semaphore::new(1));
        let now = Instant::now();
        let mut pending = PendingRequests::new(
            Arc::new(NoReleases),
            Clock::System,
            true,
            Duration::ZERO,
            now,
        );
        let terms = ClaimTerms {
            limit: Limit::EXCLUSIVE,
            label: Label::default(),
            needs_claim: false,
            holder: None,
            retries: false,
            backlog: None,
            is_urgent: false,
            forever_from: None,
        };
        for owner in (1..=10_000).map(Owner) {
            if owner == Owner(5000) {
                assert!(pending.held.len() <= 2 * LEFTOVERS_MAX);
                pending
                    .reply(Envelope::from(Reply::Level(Level::Four)), now)
                    .unwrap();
            }
            let claim = CallClaim::draw(Arc::new(NoReleases), "k".parse().unwrap(), terms.clone());
            let call = AcquireCall {
                owner,
                claim: claim.unwrap(),
                attempt: 1,
                lease: Lease::from_seconds(30).unwrap(),
                immediate: false,
                deadline: now + Duration::from_secs(1),
                await_answer: false,
                was_queued: false,
                reply: oneshot::channel().0,
                permit: Arc::new(Arc::clone(&limit).try_acquire_owned().unwrap()),
            };
            pending.submit(Call::Acquire(call), now);
            pending.cancel(owner, now);
        }
        let queued = pending.queue.len();
        assert!(queued <= 2 * LEFTOVERS_MAX, "{queued}");
    }
}
