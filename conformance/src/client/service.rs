//! The answers of the scripted nodes: those that they give by themselves, and those of steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wire::envelope::encode_reply;
use wire::{
    Attributes, Cause, Envelope, HELLO_KEY, Key, Level, Owner, Reply, Request, Token, Withdraw,
    name,
};

use super::calls::{self, Calls, RequestState};
use super::case::{Answer, Op, Role, Server};
use super::event::{Action, Failure, Output, SessionId};
use super::nodes::Nodes;
use super::repeats::Repeats;
use super::sticky_call::key_of;
use super::sticky_words::{Frame, HOLDER, Task, Verdict};
use super::watches::Watches;
use crate::frames::shown;

/// The maximum number of level-2 requests in a case, and that of pings. No case needs more than 30,
/// so a client that sends this many retries without a pause.
const REQUESTS_MAX: usize = 100;

/// The nodes of a case, and what they know.
pub(super) struct Service {
    pub(super) nodes: Nodes,
    pub(super) calls: Calls,
    pub(super) watches: Watches,
    pub(super) repeats: Repeats,
    /// The requests whose answers are kept back.
    pub(super) holding: BTreeSet<Op>,
    held: Vec<Response>,
    /// The requests that get `b`.
    pub(super) denied: BTreeMap<Op, Cause>,
    /// The attributes of the newest `u`.
    pub(super) carried: Attributes,
    /// True once a hello has come.
    pub(super) is_greeted: bool,
    /// The number of hellos that each node has refused.
    pub(super) hellos_refused: BTreeMap<usize, usize>,
    /// The number of requests by the level of their op.
    requests: BTreeMap<Level, usize>,
    /// The level whose duties the client has, whatever the nodes offer.
    level: Level,
}

/// An answer that a node gives by itself.
struct Response {
    session: SessionId,
    /// The time at which its request came.
    came_at: Duration,
    reply: Reply,
    /// The call whose renewal it answers.
    renews: Option<&'static str>,
}

impl Service {
    pub(super) fn new(nodes: Nodes, level: Level) -> Self {
        Self {
            nodes,
            calls: Calls::default(),
            watches: Watches::default(),
            repeats: Repeats::default(),
            holding: BTreeSet::new(),
            held: Vec::new(),
            denied: BTreeMap::new(),
            carried: Attributes::default(),
            is_greeted: false,
            hellos_refused: BTreeMap::new(),
            requests: BTreeMap::new(),
            level,
        }
    }

    /// Handles a request.
    ///
    /// # Errors
    ///
    /// The client's fault, if it should not have sent this.
    pub(super) fn request(
        &mut self,
        session: SessionId,
        request: Envelope<Request>,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let node = self.nodes.node_of(session);
        let (attributes, request) = (request.attributes, request.message);
        let prefix = shown(&attributes);
        out.saw(format_args!("node {node} < {session}: {prefix}{request:?}"));
        if !self.nodes.is_open(session) {
            return Ok(());
        }
        if self.nodes.may_mislead(session) {
            self.repeats.record(node, &request, &self.calls);
        }
        let count = self.requests.entry(request.level()).or_default();
        *count += 1;
        if request.level() > wire::Level::One && *count > REQUESTS_MAX {
            return Err(format!("it sent more than {REQUESTS_MAX} requests: a busy loop").into());
        }
        if let Some(owner) = self.check_owner(session, &request)?
            && !attributes.is_empty()
        {
            self.nodes.attributed.push((session, owner));
        }
        if let Request::Run(_) = request {
            if self.level.min(self.nodes.level(node)) == Level::Four && attributes.is_empty() {
                return Err("a step without attributes removes the job's due time".into());
            }
            self.carried = attributes;
        }
        let mut renews = None;
        let (op, reply) = match request {
            Request::Hello => match self.hello(session, node, out) {
                Some(reply) => (Op::Hello, reply),
                None => return Ok(()),
            },
            Request::Ping => return Ok(()),
            // It can't be granted, and may be asked for elsewhere already.
            _ if self.nodes.is_refused(session) => {
                self.nodes.refuse(session, out);
                return Ok(());
            }
            Request::Acquire(acquire) => return self.acquire(session, &acquire, None, out),
            Request::Claim(claimed) => return self.claim(session, &claimed, None, out),
            Request::Named(named) => {
                return self.claim(session, &named.acquire, Some(named.holder.as_str()), out);
            }
            _ if self.nodes.refuse(session, out) => return Ok(()),
            Request::Stick(_) | Request::Unstick(_) | Request::Run(_) => {
                return self.sticky(session, &request, out);
            }
            Request::Release(release) => {
                if self.level >= Level::Three && self.calls.needs_claim(&release, session) {
                    let fault = "after a restart that token may be another holder's";
                    return Err(format!("it released without its claim: {fault}").into());
                }
                (Op::Release, self.calls.release(&release, node)?)
            }
            Request::Withdraw(withdraw) => {
                let op = withdraw.token.map_or(Op::Withdraw, |_| Op::Release);
                (op, self.withdraw(withdraw, op, node, out)?)
            }
            Request::Renew(renew) => {
                let (call, lease_ms) = self.calls.renew(&renew, node, out.now)?;
                renews = Some(call);
                let (owner, key) = (renew.owner, renew.key);
                let reply = match (self.denied.get(&Op::Renew), lease_ms) {
                    (Some(cause), _) => refused(owner, *cause, key),
                    (None, None) => refused(owner, Cause::Ended, key),
                    (None, Some(lease_ms)) => Reply::Renewed {
                        owner,
                        lease_ms,
                        key,
                    },
                };
                (Op::Renew, reply)
            }
            Request::Watch(watch) => {
                let Some(cause) = self.denied.get(&Op::Watch) else {
                    self.watches.add(session, watch, out.now);
                    return Ok(());
                };
                (Op::Watch, refused(watch.owner, *cause, watch.key))
            }
        };
        let response = Response {
            session,
            came_at: out.now,
            reply,
            renews,
        };
        match self.holding.contains(&op) {
            true => self.held.push(response),
            false => self.respond(&response, out),
        }
        Ok(())
    }

    /// Checks, after all frames of one read, that a `p` came no later than the first acquire.
    ///
    /// # Errors
    ///
    /// The client's fault, unless a write was split between the two frames.
    pub(super) fn check_pinged(&self, session: SessionId) -> Result<(), Failure> {
        // An `A` may have been sent before the level rose, or by a client that skips level 3.
        let mut queued = self.calls.queued();
        let is_waiting = queued.any(|sent| sent.session == session && sent.claim.is_some());
        match self.level >= Level::Three && is_waiting && self.nodes.lacks_ping(session) {
            true => Err(Failure::late("it sent no `p` with its first acquire")),
            false => Ok(()),
        }
    }

    /// Returns the connection and the owner of each acquire and watch that has no answer.
    fn unanswered(&self) -> impl Iterator<Item = (SessionId, Owner)> {
        let acquires = self.calls.queued().map(|sent| (sent.session, sent.owner));
        let watches = self.watches.pending.iter();
        acquires.chain(watches.map(|sent| (sent.session, sent.watch.owner)))
    }

    /// Returns the owner of a request, which must not be in use.
    fn check_owner(&self, session: SessionId, request: &Request) -> Result<Option<Owner>, Failure> {
        let owner = match request {
            Request::Acquire(request) => request.owner,
            Request::Claim(request) => request.owner,
            Request::Renew(request) => request.owner,
            Request::Withdraw(request) => request.owner,
            Request::Watch(request) => request.owner,
            Request::Named(request) => request.acquire.owner,
            Request::Stick(request) => request.owner,
            Request::Unstick(request) => request.owner,
            Request::Run(request) => request.owner,
            Request::Release(_) | Request::Hello | Request::Ping => return Ok(None),
        };
        match self.unanswered().any(|other| other == (session, owner)) {
            true => Err("two requests on one connection have the same owner".into()),
            false => Ok(Some(owner)),
        }
    }

    /// Returns the answer to a hello, unless the node refused it.
    fn hello(&mut self, session: SessionId, node: usize, out: &mut Output) -> Option<Reply> {
        self.is_greeted = true;
        if self.nodes.server(node) != Server::Old {
            return Some(self.nodes.offer(node));
        }
        if self.nodes.refuse(session, out) {
            *self.hellos_refused.entry(node).or_default() += 1;
            return None;
        }
        Some(Reply::NotCurrent {
            token: Token::new(0),
            key: HELLO_KEY.parse().expect("it is a key"),
        })
    }

    /// Handles an `a`, or an `n` with its `holder`.
    fn claim(
        &mut self,
        session: SessionId,
        claimed: &wire::ClaimedAcquire,
        holder: Option<&str>,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let call = self.calls.0.get(claimed.key.as_str());
        let expected = match call.and_then(|call| Some(call.sticky.as_ref()?.task)) {
            Some(Task::Acquire { .. }) => Some(HOLDER),
            Some(Task::Once(_)) | None => None,
            Some(task) => return Err(format!("it sent an acquire for {task:?}").into()),
        };
        if holder != expected {
            return Err(format!("its acquire has the name {holder:?}, not {expected:?}").into());
        }
        let acquire = wire::Acquire {
            wait: claimed.wait,
            lease: claimed.lease,
            owner: claimed.owner,
            key: claimed.key.clone(),
        };
        self.acquire(session, &acquire, Some(claimed), out)
    }

    /// Leaves an `s`, `x` or `u` to the steps.
    fn sticky(
        &mut self,
        session: SessionId,
        request: &Request,
        out: &Output,
    ) -> Result<(), Failure> {
        const UNASKED: &str = "it sent a sticky request that no call asked for";
        let call = key_of(request).and_then(|key| self.calls.0.get_mut(key.as_str()));
        let call = call.ok_or(UNASKED)?;
        let (held, origin) = (call.held(), (self.nodes.node_of(session), session));
        let sticky = call.sticky.as_mut().ok_or(UNASKED)?;
        if let (Request::Run(run), Task::Once(options)) = (request, sticky.task) {
            // The call began after its instruction and before its first acquire.
            let asked_at = call.requests.first().map_or(out.now, |first| first.at);
            options.check(run, out.epoch + call.told_at..=out.epoch + asked_at)?;
            if self.carried.get(name::RETRY).is_some() && !options.retry_failed {
                return Err("it sent Finish with `retry`, which the caller did not ask for".into());
            }
        }
        if sticky.received(request, held, origin, out.now)? == Frame::ByName {
            call.start_over();
        }
        Ok(())
    }

    /// Answers the newest `s`, `x` or `u` of a call.
    pub(super) fn answer_sticky(&mut self, name: &str, verdict: Verdict, out: &mut Output) {
        let call = self.calls.get_mut(name);
        let key = call.wire_key();
        let sticky = call.sticky.as_mut().expect("it is a sticky call");
        let (sent, reply) = sticky.answer(verdict, key);
        // After these, the claim names no grant.
        let is_spent = matches!(
            (sent.frame, verdict),
            (Frame::Convert, Verdict::Holds { .. })
                | (Frame::Finish, Verdict::Recorded)
                | (_, Verdict::Denied(Cause::Ended))
        );
        if let Some(grant) = &mut call.grant {
            grant.ended |= is_spent;
        }
        call.measured_after = out.now;
        self.nodes.send(sent.session, sent.at, &reply, out);
    }

    fn acquire(
        &mut self,
        session: SessionId,
        acquire: &wire::Acquire,
        claimed: Option<&wire::ClaimedAcquire>,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let node = self.nodes.node_of(session);
        let request = calls::Request {
            node,
            session,
            owner: acquire.owner,
            wait_s: acquire.wait.0,
            claim: claimed.map(|claimed| (claimed.claim, claimed.attempt)),
            at: out.now,
            state: RequestState::Queued,
        };
        let lease_s = acquire.lease.seconds();
        let name = self.calls.asked(&acquire.key, lease_s, claimed, request)?;
        if self.nodes.refuse(session, out) {
            self.calls.refused(&[session], false);
            return Ok(());
        }
        match claimed {
            Some(_) => self.supersede(name, node, 1, out),
            None if self.nodes.level(node) == Level::Four => {
                return Err("it sent `A` to a leader at level 4, so it cannot withdraw it".into());
            }
            None => {}
        }
        if let Some(cause) = self.denied.get(&Op::Acquire) {
            let reply = self.calls.get_mut(name).refuse(*cause);
            self.nodes.send(session, out.now, &reply, out);
        }
        Ok(())
    }

    /// Removes a call's acquires from the queue of a node, except for the newest `kept`.
    fn supersede(&mut self, name: &str, node: usize, kept: usize, out: &mut Output) {
        let call = self.calls.get_mut(name);
        let key = call.wire_key();
        for request in call.requests.iter_mut().rev().skip(kept) {
            if request.node == node && request.is_queued() && self.nodes.is_open(request.session) {
                request.state = RequestState::Superseded;
                let reply = refused(request.owner, Cause::Superseded, key.clone());
                self.nodes.send(request.session, out.now, &reply, out);
            }
        }
    }

    fn withdraw(
        &mut self,
        withdraw: Withdraw,
        op: Op,
        node: usize,
        out: &mut Output,
    ) -> Result<Reply, Failure> {
        let (call, mut released) = self.calls.withdraw(&withdraw, node)?;
        match call {
            Some(call) if self.holding.contains(&Op::Withdraw) => {
                released |= self.calls.get(call).request().is_queued();
            }
            Some(call) => self.supersede(call, node, 0, out),
            None => {}
        }
        let Withdraw { owner, key, .. } = withdraw;
        Ok(match self.denied.get(&op) {
            Some(cause) => refused(owner, *cause, key),
            None => Reply::Withdrawn {
                owner,
                released,
                key,
            },
        })
    }

    /// Sends an answer, and records what it allows the client to believe.
    fn respond(&mut self, response: &Response, out: &mut Output) {
        if !self.nodes.is_open(response.session) {
            return;
        }
        self.nodes
            .send(response.session, response.came_at, &response.reply, out);
        let Some(call) = response.renews.map(|call| self.calls.get_mut(call)) else {
            return;
        };
        let Some(grant) = &mut call.grant else {
            return;
        };
        if let Reply::Renewed { lease_ms, .. } = response.reply {
            grant.extend(response.came_at, Duration::from_millis(lease_ms.into()));
            // An automatic renewal may overtake a report that was measured before it.
            if call.was_told_to_renew {
                call.measured_after = out.now;
            }
        } else {
            grant.refused_at.get_or_insert(out.now);
        }
    }

    /// Sends the answers that were kept back, and keeps none back from now on.
    pub(super) fn answer_held(&mut self, out: &mut Output) {
        self.holding.clear();
        for response in std::mem::take(&mut self.held) {
            self.respond(&response, out);
        }
    }

    /// Answers the watches that are due. Returns the time at which the next one expires.
    pub(super) fn answer_watches(&mut self, out: &mut Output) -> Option<Duration> {
        let pending = &mut self.watches.pending;
        pending.retain(|watch| self.nodes.is_open(watch.session));
        pending.retain(|watch| !self.nodes.is_refused(watch.session));
        for (session, reply) in self.watches.due(&self.calls, out.now) {
            self.nodes.send(session, out.now, &reply, out);
        }
        self.watches
            .pending
            .iter()
            .map(|watch| watch.expires_at)
            .min()
    }

    /// Changes the role of a node. If it stops serving, it refuses what it has not answered.
    pub(super) fn set_role(&mut self, node: usize, role: Role, out: &mut Output) {
        let sessions = self.unanswered().map(|(session, _)| session);
        let unanswered: Vec<_> = sessions
            .filter(|id| self.nodes.node_of(*id) == node && self.nodes.is_open(*id))
            .collect();
        if self.nodes.set_role(node, role, &unanswered, out) {
            self.calls.refused(&unanswered, true);
        }
    }

    /// Sends the answers of a step, those for one connection together.
    pub(super) fn answer(&mut self, answers: &[Answer], in_pieces: bool, out: &mut Output) {
        let mut outputs: BTreeMap<SessionId, Vec<u8>> = BTreeMap::new();
        let mut closed = Vec::new();
        for answer in answers {
            let Some((session, bytes)) = self.encode(answer, out.now) else {
                continue;
            };
            let node = self.nodes.node_of(session);
            let shown = bytes.escape_ascii();
            out.saw(format_args!("node {node} > {session}: {answer:?}, {shown}"));
            outputs.entry(session).or_default().extend(bytes);
            if let Answer::Error(..) = answer {
                closed.push(session);
            }
        }
        for (session, bytes) in outputs {
            let pieces = match in_pieces {
                true => bytes.iter().map(|byte| vec![*byte]).collect(),
                false => vec![bytes],
            };
            out.actions.push(Action::Write { session, pieces });
        }
        for session in closed {
            self.nodes.close(session, out);
        }
    }

    /// Returns the connection and the bytes of an answer, or `None` if a withdrawal came first.
    fn encode(&mut self, answer: &Answer, now: Duration) -> Option<(SessionId, Vec<u8>)> {
        let (Answer::Grant(name, _)
        | Answer::DelayedGrant(name, _)
        | Answer::OlderGrant(name, _)
        | Answer::WaitOver(name)
        | Answer::Busy(name)
        | Answer::Refuse(name, _)
        | Answer::News(name, _)
        | Answer::Error(name, _)
        | Answer::Raw(name, _)) = *answer;
        let call = self.calls.get_mut(name);
        let request = call.request();
        if request.state == RequestState::Superseded {
            return None;
        }
        let (mut session, waited) = (request.session, now - request.at);
        let probed = self.nodes.answered(session);
        let reply = match *answer {
            Answer::Grant(_, token) => call.granted(token, waited, probed, now),
            Answer::DelayedGrant(_, token) => call.granted(token, Duration::ZERO, probed, now),
            Answer::OlderGrant(_, token) => {
                let (older, reply) = call.older_granted(token);
                session = older;
                reply
            }
            Answer::WaitOver(_) => call.wait_over(),
            Answer::Busy(_) => call.refuse(Cause::Limit),
            Answer::Refuse(_, cause) => call.refuse(cause),
            Answer::News(_, node) => Reply::Leader(self.nodes.address(node).to_owned()),
            Answer::Error(_, reason) => {
                call.dropped();
                return Some((session, format!("E{reason}\n").into_bytes()));
            }
            Answer::Raw(_, bytes) => return Some((session, bytes.to_vec())),
        };
        let mut bytes = Vec::new();
        encode_reply(&self.nodes.wrap(session, reply), &mut bytes);
        Some((session, bytes))
    }
}

fn refused(owner: Owner, cause: Cause, key: Key) -> Reply {
    Reply::Refused { owner, cause, key }
}
