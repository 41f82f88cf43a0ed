//! Plays one case. Plain data: events and the time go in, actions come out.
//!
//! A step first does what it says, then the case waits until what it awaits has happened. Meanwhile
//! nodes answer by themselves as their roles say.

use std::time::Duration;

use wire::{Level, Request, name};

use super::calls::{Call, seconds};
use super::case::{Case, Outcome, PLAIN, Role, Server, Sign, Step};
use super::event::{Action, Event, Failure, Output};
use super::nodes::Nodes;
use super::outcomes;
use super::report::Report;
use super::service::Service;
use super::sticky_words::{Frame, Task, Verdict, WAIT_S};
use super::timeline::Timeline;
use super::watches::as_reported;
use crate::frames::{attributes, check_attributes};

/// The time limit for everything that is awaited. A client may be slow to start.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(30);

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
    pub(super) service: Service,
    timeline: Timeline,
    /// The report that was awaited last.
    awaited: Option<Report>,
    is_unsupported: bool,
    /// True once the client was told to end.
    is_ending: bool,
    /// True once it has.
    has_ended: bool,
    pub(super) out: Output,
}

impl Engine {
    /// Begins a case whose nodes have these addresses. The client has the duties of `level`, or of
    /// the case's level if that is higher.
    pub(super) fn new(case: &'static Case, level: Level, addresses: &[String]) -> Self {
        let server = match case.level() {
            Level::One => Server::Old,
            _ => Server::Level4,
        };
        let nodes = Nodes::new(case.nodes, server, addresses);
        Self {
            steps: case.steps,
            position: 0,
            began: None,
            service: Service::new(nodes, level.max(case.level())),
            timeline: Timeline::default(),
            awaited: None,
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
        let taken = self.take(event, now);
        taken.map_err(|failure| self.service.repeats.explain(failure))
    }

    fn take(&mut self, event: Event, now: Duration) -> Result<(), Failure> {
        let (service, out) = (&mut self.service, &mut self.out);
        out.now = now;
        match event {
            Event::Connected { session, node } => {
                self.timeline.record(Sign::Dial, now);
                service.nodes.connected(session, node, out);
            }
            Event::Received { session, bytes } => {
                for request in service.nodes.received(session, &bytes, out)? {
                    self.timeline.record(Sign::Request, now);
                    if request.message == Request::Ping {
                        self.timeline.record(Sign::Ping, now);
                    }
                    service.request(session, request, out)?;
                }
                service.check_pinged(session)?;
            }
            Event::Disconnected(session) => service.nodes.disconnected(session, out),
            Event::Said(line) => self.said(&line)?,
            Event::Exited { success, status } => {
                out.saw(format_args!("client: {status}"));
                if !self.is_ending || !success {
                    return Err(format!("the client ended: {status}").into());
                }
                self.has_ended = true;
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
            let list = report.holders.as_ref();
            let was_sent = list.is_some_and(|all| self.service.watches.was_sent(&report.call, all));
            if report.outcome == Outcome::Holders && !was_sent {
                return Err("it reports a list of holders that no server sent".into());
            }
            outcomes::accept(&mut self.service.calls, report, self.out.now)?;
        }
        Ok(())
    }

    /// Does all steps that can be done at `now`.
    ///
    /// # Errors
    ///
    /// The client's fault.
    pub(super) fn advance(&mut self, now: Duration) -> Result<Progress, Failure> {
        let progress = self.do_steps(now);
        progress.map_err(|failure| self.service.repeats.explain(failure))
    }

    fn do_steps(&mut self, now: Duration) -> Result<Progress, Failure> {
        self.out.now = now;
        while let Some(step) = self.steps.get(self.position) {
            if self.is_unsupported {
                return Ok(Progress::Unsupported);
            }
            if self.began.is_none() {
                if let Some(until) = self.postponed(step) {
                    return Ok(Progress::Waiting(until));
                }
                self.begin(*step);
                self.began = Some(now);
            }
            let expiry = self.service.answer_watches(&mut self.out);
            let began = self.began.unwrap_or(now);
            let until = began
                + match step {
                    Step::Pause { ms }
                    | Step::InFlight { ms, .. }
                    | Step::MayAsk { ms, .. }
                    | Step::MayWatch { ms, .. } => Duration::from_millis(*ms),
                    Step::UntilWaitEnds { call, ms_before } => {
                        let wait = seconds(self.service.calls.get(call).request().wait_s);
                        wait.saturating_sub(Duration::from_millis(*ms_before))
                    }
                    Step::UntilWallClock { ms } => {
                        let past_ms = (self.out.epoch + began).subsec_millis();
                        Duration::from_millis(((1000 + ms - past_ms) % 1000).into())
                    }
                    _ => STEP_TIMEOUT,
                };
            if self.has_opted_out(step) {
                self.position = self.steps.len();
            } else if !self.is_done(step)? {
                if now < until {
                    return Ok(Progress::Waiting(expiry.map_or(until, |at| at.min(until))));
                }
                match step {
                    Step::Pause { .. }
                    | Step::InFlight { .. }
                    | Step::UntilWaitEnds { .. }
                    | Step::UntilWallClock { .. } => {}
                    Step::MayAsk { .. } | Step::MayWatch { .. } => self.position = self.steps.len(),
                    _ => return Err(timed_out(&format!("{step:?}"))),
                }
            }
            self.position += 1;
            self.began = None;
        }
        self.end(now)
    }

    /// Returns the next second, if the step is a run for which this second has no period.
    fn postponed(&self, step: &Step) -> Option<Duration> {
        let Step::Sticky(_, Task::Once(options)) = step else {
            return None;
        };
        let unix_time = self.out.epoch + self.out.now;
        let is_unfit = options.resolved(unix_time).is_none();
        is_unfit.then(|| seconds(unix_time.as_secs() + 1) - self.out.epoch)
    }

    /// Returns true, and takes the report, if the call failed as a step allows on an old server.
    fn has_opted_out(&mut self, step: &Step) -> bool {
        let Step::AskedUnlessOld { call, .. } = step else {
            return false;
        };
        let reports = &mut self.service.calls.get_mut(call).reports;
        let is_old = reports.front().map(|it| it.outcome) == Some(Outcome::OldServer);
        is_old && reports.pop_front().is_some()
    }

    /// Has the client end, once all steps are done.
    fn end(&mut self, now: Duration) -> Result<Progress, Failure> {
        if self.has_ended {
            return Ok(Progress::Passed);
        }
        if !self.is_ending {
            for call in self.service.calls.0.values() {
                check_silent(call, "it reported more than it should have", now)?;
            }
            self.close_input();
        }
        let until = *self.began.get_or_insert(now) + STEP_TIMEOUT;
        if now < until {
            return Ok(Progress::Waiting(until));
        }
        Err(timed_out("the end of the client's process"))
    }

    fn close_input(&mut self) {
        self.out.saw("client < end of input");
        self.out.actions.push(Action::CloseInput);
        self.is_ending = true;
    }

    /// Does what a step says.
    fn begin(&mut self, mut step: Step) {
        let (service, out) = (&mut self.service, &mut self.out);
        let (calls, now) = (&mut service.calls, out.now);
        if let Step::Sticky(_, Task::Once(options)) = &mut step {
            *options = options
                .resolved(out.epoch + now)
                .expect("it would be postponed");
        }
        if let Some(instruction) = step.instruction() {
            out.saw(format_args!("client < {instruction}"));
            out.actions.push(Action::Tell(instruction.to_string()));
        }
        match step {
            Step::Acquire {
                call,
                key,
                wait_s,
                lease_s,
                options,
            } => calls.told(call, Call::new(key, wait_s, lease_s, options, now)),
            Step::AcquireAll {
                call,
                keys,
                lease_s,
            } => {
                let new = |key| Call::new(key, Some(WAIT_S), lease_s, PLAIN, now);
                calls.told(call, new(""));
                for key in keys {
                    calls.told(key, new(key));
                    calls.get_mut(key).group = Some(call);
                }
            }
            Step::Block(call, options) => {
                let level = service.nodes.level(1);
                calls.told(call, Call::block(call, options, level, now));
            }
            Step::Campaign(call) => calls.told(call, Call::campaign(call, now)),
            Step::Resign(call) => calls.get_mut(call).was_told_to_resign = true,
            Step::ReleaseToken { call, key } => calls.told(call, Call::without_acquire(key, now)),
            Step::Watch(call) => calls.told(call, Call::without_acquire(call, now)),
            Step::Sticky(call, task) => calls.told(call, Call::with_task(call, task, now)),
            Step::Replies(call, verdict) => service.answer_sticky(call, verdict, out),
            Step::Renew(call) => calls.get_mut(call).was_told_to_renew = true,
            Step::AskRemaining(call) => calls.get_mut(call).measured_after = now,
            Step::EndGrant(call) => {
                if let Some(grant) = &mut calls.get_mut(call).grant {
                    grant.ended = true;
                }
            }
            Step::MaxHold { call, ms } => {
                if let Some(grant) = &mut calls.get_mut(call).grant {
                    grant.hold_until = Some(grant.sent_at + Duration::from_millis(ms));
                }
            }
            Step::Mark => self.timeline.mark(now),
            Step::Close => self.close_input(),
            Step::Answer(answers) => service.answer(answers, false, out),
            Step::AnswerInPieces(answers) => service.answer(answers, true, out),
            Step::Hold(op) => service.holding.extend([op]),
            Step::AnswerHeld => service.answer_held(out),
            Step::Deny(op, cause) => service.denied.extend([(op, cause)]),
            Step::Holders {
                key,
                first_token,
                count,
            } => service.watches.set(key, first_token, count),
            Step::ExpireWatches => {
                for watch in &mut service.watches.pending {
                    watch.expires_at = now;
                }
            }
            Step::Elect(leader) => {
                service.set_role(leader, Role::Leads, out);
                for node in service.nodes.alive() {
                    if node != leader {
                        service.set_role(node, Role::Follows(leader), out);
                    }
                }
            }
            Step::Become(node, role) => service.set_role(node, role, out),
            Step::Runs(node, server) => service.nodes.set_server(node, server, out),
            Step::Attach(pairs) => service.nodes.attached = attributes(pairs),
            Step::Freeze(node) => service.nodes.freeze(node, out),
            _ => {}
        }
    }

    /// Returns whether the call has sent this `s`, `x` or `u` to this node.
    fn sends(&mut self, name: &'static str, frame: Frame, node: usize) -> Result<bool, Failure> {
        let call = self.service.calls.get_mut(name);
        let sent = call
            .sticky
            .as_mut()
            .and_then(|sticky| sticky.unanswered.as_mut());
        let Some(sent) = sent.filter(|sent| !sent.is_awaited && sent.node == node) else {
            return self.still_runs(name, &format!("sent {frame:?} to node {node}"));
        };
        sent.is_awaited = true;
        match sent.frame == frame {
            true => Ok(true),
            false => Err(format!("it sent {:?} instead of {frame:?}", sent.frame).into()),
        }
    }

    /// Returns whether a run was left to the next caller, and answers a finish that does so.
    fn leaves_run(&mut self, name: &'static str) -> Result<bool, Failure> {
        let call = self.service.calls.get(name);
        if call
            .sticky
            .as_ref()
            .is_none_or(|it| it.unanswered.is_none())
        {
            return Ok(call.releasing_at.is_some());
        }
        check_attributes(&self.service.carried, &[(name::RETRY, "")])?;
        self.service
            .answer_sticky(name, Verdict::NoRecord, &mut self.out);
        Ok(true)
    }

    /// Returns whether that has happened which a step awaits.
    fn is_done(&mut self, step: &Step) -> Result<bool, Failure> {
        let now = self.out.now;
        let Service {
            nodes,
            calls,
            watches,
            ..
        } = &mut self.service;
        let is_done = match *step {
            Step::Asked { call, node }
            | Step::AskedUnlessOld { call, node }
            | Step::MayAsk { call, node, .. } => {
                let request = calls.get(call).requests.last();
                let is_asked = request.is_some_and(|sent| sent.node == node && sent.is_queued());
                is_asked || self.still_runs(call, &format!("asked node {node}"))?
            }
            Step::Sends(call, frame, node) => return self.sends(call, frame, node),
            Step::LeavesRun(call) => return self.leaves_run(call),
            Step::Idle(call) => {
                let call = calls.get(call);
                check_silent(call, "it did not wait for the answer", now)?;
                let sent = call.sticky.as_ref().and_then(|sticky| sticky.unanswered);
                if let Some(sent) = sent.filter(|sent| !sent.is_awaited) {
                    return Err(format!("it should not have sent {:?}", sent.frame).into());
                }
                true
            }
            Step::Greeted => self.service.is_greeted,
            Step::HellosRefusedAtMost(count_max) => {
                let mut refused = self.service.hellos_refused.iter();
                if let Some((node, count)) = refused.find(|(_, count)| **count > count_max) {
                    return Err(format!("node {node} refused {count} hellos: a loop").into());
                }
                true
            }
            Step::WaitLeft { call, seconds_max } => {
                let wait_s = calls.get(call).request().wait_s;
                if wait_s > seconds_max {
                    let fault = "the wait begins with the call, and never anew";
                    return Err(format!("it asked for {wait_s} s: {fault}").into());
                }
                true
            }
            Step::Releasing { call, node } => {
                let is_releasing = calls.get(call).releasing_at == Some(node);
                if self.has_ended && !is_releasing {
                    return Err(Failure::late("it exited without releasing the grant"));
                }
                is_releasing
            }
            Step::Withdrawing { call, node } => calls.get(call).withdrawn_at == Some(node),
            Step::Renewing { call, node } => {
                let is_renewing = calls.get_mut(call).renewing_at.take() == Some(node);
                is_renewing || self.still_runs(call, &format!("renewed at node {node}"))?
            }
            Step::GrantedWithin { call, ms } => {
                let grant = calls.get(call).grant.as_ref();
                let age = now - grant.expect("a grant was awaited").sent_at;
                if age > Duration::from_millis(ms) {
                    return Err(Failure::late(format!("it took {age:.1?} after the grant")));
                }
                true
            }
            Step::Watching { call, node } | Step::MayWatch { call, node, .. } => {
                let mut pending = watches.pending.iter();
                pending.any(|sent| {
                    sent.watch.key.as_str() == call && nodes.node_of(sent.session) == node
                }) || self.still_runs(call, &format!("watched at node {node}"))?
            }
            Step::Shows(call) => {
                let current = as_reported(&watches.state(call, calls));
                let reports = &mut calls.get_mut(call).reports;
                let found = reports
                    .iter()
                    .position(|it| it.holders.as_ref() == Some(&current));
                found.and_then(|index| reports.remove(index)).is_some()
                    || self.still_runs(call, "reported the holders")?
            }
            Step::Says { call, any_of } => return self.says(call, any_of),
            Step::Reason(words) => {
                let reason = &self
                    .awaited
                    .as_ref()
                    .expect("an outcome was awaited")
                    .reason;
                if !reason.contains(words) {
                    return Err(format!("{reason:?} does not name {words:?}").into());
                }
                true
            }
            Step::RemainingAtLeast { ms } => {
                let report = self.awaited.as_ref().expect("an outcome was awaited");
                if report.remaining_ms < Some(ms) {
                    return Err(Failure::late(format!("at least {ms} ms should be left")));
                }
                true
            }
            Step::Carried(pairs) => {
                check_attributes(&self.service.carried, pairs).map(|()| true)?
            }
            Step::CarriedClock(call) => self.check_clock(call).map(|()| true)?,
            Step::Slot(slot) if self.awaited.as_ref().is_some_and(|it| it.slot != slot) => {
                return Err(format!("it should have reported the slot {slot:?}").into());
            }
            Step::GivenBack(call) => {
                let call = calls.get(call);
                let request = call.request();
                call.releasing_at.is_some()
                    || request.claim.is_none() && !nodes.is_open(request.session)
            }
            Step::Probed { call, after_s } => {
                let request = calls.get(call).request();
                let probed = nodes.answered(request.session);
                probed.is_some_and(|at| at >= request.at + Duration::from_secs(after_s))
            }
            Step::LeaseIs(call, lease_s) if calls.get(call).lease_s != lease_s => {
                return Err(format!("it should have asked for a lease of {lease_s} s").into());
            }
            Step::NotBefore { ms } => self.timeline.check_not_before(ms, now).map(|()| true)?,
            Step::Within { ms } => self.timeline.check_within(ms, now).map(|()| true)?,
            Step::Every(sign, ms) => self.timeline.check_every(sign, ms, now).map(|()| true)?,
            Step::NoPing => self.timeline.check_no_ping().map(|()| true)?,
            Step::NotReleased(call) if calls.get(call).releasing_at.is_some() => {
                return Err("it released a token that may be another holder's by now".into());
            }
            Step::Become(node, Role::Dead) => !nodes.is_closing(node),
            Step::InFlight { call, .. } => !nodes.is_open(calls.get(call).request().session),
            Step::Pause { .. } | Step::UntilWaitEnds { .. } | Step::UntilWallClock { .. } => false,
            _ => true,
        };
        Ok(is_done)
    }

    /// Checks that the newest `u` lets the leader judge the caller's clock.
    fn check_clock(&self, call: &str) -> Result<(), Failure> {
        let (carried, epoch) = (&self.service.carried, self.out.epoch);
        let [first, last] = [self.service.calls.get(call).told_at, self.out.now];
        // A second on each side allows for rounding.
        let times = (epoch + first).as_secs().saturating_sub(1)..=(epoch + last).as_secs() + 1;
        let is_current = carried
            .parse(name::NOW)
            .is_some_and(|now: u64| times.contains(&now));
        match is_current && carried.get(name::TICK).is_some() {
            true => Ok(()),
            false => Err(format!("its begin needs `tick`, and `now` in {times:?}").into()),
        }
    }

    /// Returns false, for a step that keeps waiting, unless the call has ended before it `did` so.
    fn still_runs(&self, call: &str, did: &str) -> Result<bool, Failure> {
        let calls = &self.service.calls;
        let fault = format!("its call ended before it {did}");
        check_silent(calls.reporter(calls.get(call)), &fault, self.out.now).map(|()| false)
    }

    fn says(&mut self, name: &str, any_of: &[Outcome]) -> Result<bool, Failure> {
        let call = self.service.calls.get_mut(name);
        let is_of_renewal = any_of.iter().any(|outcome| outcome.is_of_renewal());
        let next = call.reports.iter().position(|report| {
            report.outcome != Outcome::Holders && report.outcome.is_of_renewal() == is_of_renewal
        });
        let Some(report) = next.and_then(|index| call.reports.remove(index)) else {
            return Ok(false);
        };
        if any_of.contains(&report.outcome) {
            self.awaited = Some(report);
            return Ok(true);
        }
        Err(Failure {
            why: format!(
                "it should have said one of {any_of:?}, and said {}",
                brief(&report)
            ),
            may_be_late: call.is_late(self.out.now),
        })
    }
}

/// Checks that a call has no outcome that no step has awaited. Lists of holders may be repeated.
fn check_silent(call: &Call, fault: &str, now: Duration) -> Result<(), Failure> {
    let mut reports = call.reports.iter();
    match reports.find(|report| report.outcome != Outcome::Holders) {
        None => Ok(()),
        Some(report) => Err(Failure {
            why: format!("{fault}: {}", brief(report)),
            may_be_late: call.is_late(now),
        }),
    }
}

fn brief(report: &Report) -> String {
    format!(
        "{:?} for {:?} {}",
        report.outcome, report.call, report.reason
    )
}

fn timed_out(what: &str) -> Failure {
    let seconds = STEP_TIMEOUT.as_secs();
    format!("this did not happen within {seconds} s: {what}").into()
}
