//! Plays one case. Plain data: events and the time go in, actions come out.
//!
//! A step first does what it says, then the case waits until what it awaits has happened. Meanwhile
//! nodes answer by themselves as their roles say.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use wire::{Reply, Request, encode_reply};

use super::calls::{Calls, Report};
use super::case::{Answer, Case, Outcome, Role, Step};
use super::event::{Action, Event, Output, SessionId};
use super::nodes::Nodes;

/// The time limit for everything that is awaited. A client may be slow to start.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why a case did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) why: String,
    /// True if a machine that stood still for a while explains it as well.
    pub(super) may_be_late: bool,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self {
            why,
            may_be_late: false,
        }
    }
}

/// The state of a case that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Go on at the next event, or at this time.
    Waiting(Duration),
    Passed,
    /// The client can't do what the case needs.
    Unsupported,
}

/// One case that is being played.
pub(super) struct Engine {
    steps: &'static [Step],
    /// The number of steps that are done.
    position: usize,
    /// The time at which the step at `position` began, if it has.
    began: Option<Duration>,
    nodes: Nodes,
    calls: Calls,
    /// The reason in the report that was awaited last.
    reason: String,
    is_unsupported: bool,
    /// True once the client was told to end.
    is_ending: bool,
    /// True once it has.
    has_ended: bool,
    pub(super) out: Output,
}

impl Engine {
    /// Begins a case whose nodes have these addresses.
    pub(super) fn new(case: &'static Case, addresses: &[String]) -> Self {
        Self {
            steps: case.steps,
            position: 0,
            began: None,
            nodes: Nodes::new(case.nodes, addresses),
            calls: Calls::default(),
            reason: String::new(),
            is_unsupported: false,
            is_ending: false,
            has_ended: false,
            out: Output::default(),
        }
    }

    /// Takes an event that happened at `now`.
    ///
    /// # Errors
    ///
    /// The client's fault.
    pub(super) fn event(&mut self, event: Event, now: Duration) -> Result<(), Failure> {
        self.out.now = now;
        match event {
            Event::Connected { session, node } => {
                self.nodes.connected(session, node, &mut self.out);
            }
            Event::Received { session, bytes } => {
                for request in self.nodes.received(session, &bytes, &mut self.out)? {
                    self.request(session, &request)?;
                }
            }
            Event::Disconnected(session) => self.nodes.disconnected(session, &mut self.out),
            Event::Said(line) => self.said(&line)?,
            Event::Exited { success, status } => {
                self.out.saw(format_args!("client: {status}"));
                if !self.is_ending || !success {
                    return Err(format!("the client ended: {status}").into());
                }
                self.has_ended = true;
            }
        }
        Ok(())
    }

    fn request(&mut self, session: SessionId, request: &Request) -> Result<(), Failure> {
        let node = self.nodes.node_of(session);
        self.out
            .saw(format_args!("node {node} < {session}: {request:?}"));
        match request {
            // It can't be granted, and may be asked for elsewhere already.
            Request::Acquire(_) if self.nodes.is_refused(session) => {
                self.nodes.refuse(session, &mut self.out);
            }
            Request::Acquire(acquire) => {
                self.calls.asked(acquire, node, session, self.out.now)?;
                if self.nodes.refuse(session, &mut self.out) {
                    self.calls.refused(node, false);
                }
            }
            Request::Release(release) => {
                if !self.nodes.refuse(session, &mut self.out) {
                    let answer = self.calls.release(release, node)?;
                    self.nodes.answer_release(session, answer, &mut self.out);
                }
            }
        }
        Ok(())
    }

    fn said(&mut self, line: &str) -> Result<(), Failure> {
        self.out.saw(format_args!("client > {line}"));
        let report: Report = serde_json::from_str(line)
            .map_err(|error| format!("{line:?} is no outcome: {error}"))?;
        if report.outcome == Outcome::Unsupported {
            self.is_unsupported = true;
        } else if !self.is_ending {
            self.calls.reported(report, self.out.now)?;
        }
        Ok(())
    }

    /// Does all steps that can be done at `now`.
    ///
    /// # Errors
    ///
    /// The client's fault.
    pub(super) fn advance(&mut self, now: Duration) -> Result<Progress, Failure> {
        self.out.now = now;
        while let Some(step) = self.steps.get(self.position) {
            if self.is_unsupported {
                return Ok(Progress::Unsupported);
            }
            if self.began.is_none() {
                self.begin(step);
                self.began = Some(now);
            }
            let began = self.began.unwrap_or(now);
            if !self.is_done(step, began)? {
                let until = match step {
                    Step::Pause { ms } | Step::InFlight { ms, .. } => {
                        began + Duration::from_millis(*ms)
                    }
                    _ => began + STEP_TIMEOUT,
                };
                if now < until {
                    return Ok(Progress::Waiting(until));
                }
                return Err(self.timed_out(&format!("{step:?}")));
            }
            self.position += 1;
            self.began = None;
        }
        self.end(now)
    }

    /// Has the client end, once all steps are done.
    fn end(&mut self, now: Duration) -> Result<Progress, Failure> {
        if self.has_ended {
            return Ok(Progress::Passed);
        }
        if !self.is_ending {
            if let Some(report) = self.calls.leftover() {
                return Err(format!("it reported more than it should have: {report:?}").into());
            }
            self.close_input();
        }
        let until = *self.began.get_or_insert(now) + STEP_TIMEOUT;
        if now < until {
            return Ok(Progress::Waiting(until));
        }
        Err(self.timed_out("the end of the client's process"))
    }

    fn close_input(&mut self) {
        self.out.saw("client < end of input");
        self.out.actions.push(Action::CloseInput);
        self.is_ending = true;
    }

    fn timed_out(&self, what: &str) -> Failure {
        let seconds = STEP_TIMEOUT.as_secs();
        format!("this did not happen within {seconds} s: {what}").into()
    }

    /// Does what a step says.
    fn begin(&mut self, step: &Step) {
        let now = self.out.now;
        match *step {
            Step::Acquire {
                call,
                key,
                wait_s,
                lease_s,
                await_answer,
            } => {
                self.calls.told(call, key, wait_s, lease_s, now);
                let mut instruction = json!({
                    "call": call, "do": "acquire", "key": key, "wait_s": wait_s, "lease_s": lease_s,
                });
                if await_answer {
                    instruction["await_answer"] = true.into();
                }
                self.tell(&instruction);
            }
            Step::ReleaseToken { call, key } => {
                self.calls.told(call, key, 0, 0, now);
                self.tell(
                    &json!({ "call": call, "do": "release_token", "key": key, "token": "7" }),
                );
            }
            Step::Close => self.close_input(),
            Step::Cancel(call) => self.tell(&json!({ "call": call, "do": "cancel" })),
            Step::Release(call) => self.tell(&json!({ "call": call, "do": "release" })),
            Step::Answer(answers) => self.answer(answers, false),
            Step::AnswerInPieces(answers) => self.answer(answers, true),
            Step::HoldReleases => self.nodes.holding = true,
            Step::AnswerReleases => {
                self.nodes.holding = false;
                self.nodes.answer_held(&mut self.out);
            }
            Step::EndGrant(call) => {
                if let Some(grant) = &mut self.calls.get_mut(call).grant {
                    grant.ended = true;
                }
            }
            Step::Elect(leader) => {
                self.set_role(leader, Role::Leads);
                for node in self.nodes.alive() {
                    if node != leader {
                        self.set_role(node, Role::Follows(leader));
                    }
                }
            }
            Step::Become(node, role) => self.set_role(node, role),
            Step::Asked { .. }
            | Step::WaitLeft { .. }
            | Step::Releasing { .. }
            | Step::Says { .. }
            | Step::Reason(_)
            | Step::GivenBack(_)
            | Step::Probed { .. }
            | Step::InFlight { .. }
            | Step::Pause { .. } => {}
        }
    }

    fn tell(&mut self, instruction: &serde_json::Value) {
        self.out.saw(format_args!("client < {instruction}"));
        self.out.actions.push(Action::Tell(instruction.to_string()));
    }

    fn set_role(&mut self, node: usize, role: Role) {
        let queued = self.calls.queued_at(node);
        if self.nodes.set_role(node, role, &queued, &mut self.out) {
            self.calls.refused(node, true);
        }
    }

    /// Sends answers, those for one connection together.
    fn answer(&mut self, answers: &[Answer], in_pieces: bool) {
        let mut outputs: BTreeMap<SessionId, Vec<u8>> = BTreeMap::new();
        let mut closed = Vec::new();
        for answer in answers {
            let (Answer::Grant(name, _)
            | Answer::WaitOver(name)
            | Answer::Busy(name)
            | Answer::Error(name, _)
            | Answer::Raw(name, _)) = *answer;
            let call = self.calls.get_mut(name);
            let request = call.request.as_ref();
            let session = request.expect("a request was awaited").session;
            let bytes = match *answer {
                Answer::Grant(_, token) => {
                    let answered = self.nodes.answered(session);
                    bytes_of(&call.granted(token, answered, self.out.now))
                }
                Answer::WaitOver(_) => bytes_of(&call.wait_over()),
                Answer::Busy(_) => bytes_of(&call.busy()),
                Answer::Error(_, reason) => {
                    call.dropped();
                    closed.push(session);
                    format!("E{reason}\n").into_bytes()
                }
                Answer::Raw(_, bytes) => bytes.to_vec(),
            };
            let node = self.nodes.node_of(session);
            self.out.saw(format_args!(
                "node {node} > {session}: {answer:?}, {}",
                bytes.escape_ascii()
            ));
            outputs.entry(session).or_default().extend(bytes);
        }
        for (session, bytes) in outputs {
            let pieces = match in_pieces {
                true => bytes.iter().map(|byte| vec![*byte]).collect(),
                false => vec![bytes],
            };
            self.out.actions.push(Action::Write { session, pieces });
        }
        for session in closed {
            self.nodes.close(session, &mut self.out);
        }
    }

    /// Returns whether that has happened which a step awaits.
    fn is_done(&mut self, step: &Step, began: Duration) -> Result<bool, Failure> {
        let now = self.out.now;
        let is_done = match *step {
            Step::Asked { call, node } => {
                let call = self.calls.get(call);
                let request = call.request.as_ref();
                let is_asked =
                    request.is_some_and(|request| request.node == node && request.is_queued());
                if let Some(report) = call.reports.front().filter(|_| !is_asked) {
                    return Err(Failure {
                        why: format!("its call ended before it asked node {node}: {report:?}"),
                        may_be_late: call.is_late(now),
                    });
                }
                is_asked
            }
            Step::WaitLeft { call, seconds_max } => {
                let request = self.calls.get(call).request.as_ref();
                let wait_s = request.expect("a request was awaited").wait_s;
                if wait_s > seconds_max {
                    let fault = "the wait begins with the call, not with the connection";
                    return Err(format!("it asked for {wait_s} s: {fault}").into());
                }
                true
            }
            Step::Releasing { call, node } => {
                let is_releasing = self.calls.get(call).releasing_at == Some(node);
                if self.has_ended && !is_releasing {
                    return Err(Failure {
                        why: "it exited without releasing the grant".into(),
                        may_be_late: true,
                    });
                }
                is_releasing
            }
            Step::Says { call, any_of } => return self.says(call, any_of),
            Step::Reason(words) => {
                if !self.reason.contains(words) {
                    return Err(format!("{:?} does not name {words:?}", self.reason).into());
                }
                true
            }
            Step::GivenBack(call) => {
                let call = self.calls.get(call);
                let request = call.request.as_ref();
                let session = request.expect("a request was awaited").session;
                call.releasing_at.is_some() || !self.nodes.is_open(session)
            }
            Step::Probed { call, after_s } => {
                let request = self.calls.get(call).request.as_ref();
                let request = request.expect("a request was awaited");
                let probed = self.nodes.answered(request.session);
                probed.is_some_and(|at| at >= request.at + Duration::from_secs(after_s))
            }
            Step::Become(node, Role::Dead) => !self.nodes.is_closing(node),
            Step::InFlight { call, ms } => {
                let request = self.calls.get(call).request.as_ref();
                let session = request.expect("a request was awaited").session;
                !self.nodes.is_open(session) || now >= began + Duration::from_millis(ms)
            }
            Step::Pause { ms } => now >= began + Duration::from_millis(ms),
            _ => true,
        };
        Ok(is_done)
    }

    fn says(&mut self, name: &str, any_of: &[Outcome]) -> Result<bool, Failure> {
        let now = self.out.now;
        let call = self.calls.get_mut(name);
        let is_late = call.is_late(now);
        let Some(report) = call.reports.pop_front() else {
            return Ok(false);
        };
        if any_of.contains(&report.outcome) {
            self.reason = report.reason;
            return Ok(true);
        }
        let needs_answer =
            any_of.contains(&Outcome::Granted) || any_of.contains(&Outcome::TimedOut);
        Err(Failure {
            why: format!("it should have said one of {any_of:?}, and said {report:?}"),
            may_be_late: is_late && needs_answer,
        })
    }
}

fn bytes_of(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_reply(reply, &mut bytes);
    bytes
}
