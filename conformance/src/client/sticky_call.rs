//! Sticky locks and runs: the state of such a call, and the rules for its frames and outcomes.
//!
//! The acquire within such a call, an `n` or an `a`, is checked like any other. Steps answer each
//! `s`, `x` and `u`.

use std::time::Duration;

use wire::{
    Claim, Key, Label, Limit, Owner, Reply, Request, RunStep, StickForm, StickyLease, Token,
};

use super::event::{Failure, SessionId};
use super::once_options::OnceOptions;
use super::sticky_words::{Frame, HOLDER, RECORD, RUNNER, Task, Verdict};

/// A sticky call or a run.
pub(super) struct StickyCall {
    pub(super) task: Task,
    /// The newest request, until it is answered.
    pub(super) unanswered: Option<Sent>,
    /// The newest answer, and the request that it was for.
    answered: Option<(Sent, Verdict)>,
    /// The answer to the look-up of a release.
    found: Option<Verdict>,
    /// True once a begin was answered with "no record".
    is_due: bool,
}

/// An `s`, `x` or `u` as it came to a node.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) frame: Frame,
    pub(super) node: usize,
    pub(super) session: SessionId,
    pub(super) at: Duration,
    owner: Owner,
    /// True once a step has awaited it.
    pub(super) is_awaited: bool,
}

/// Returns the key of the call that an `s`, `x` or `u` belongs to.
pub(super) fn key_of(request: &Request) -> Option<&Key> {
    match request {
        Request::Stick(stick) => Some(&stick.key),
        Request::Unstick(unstick) => Some(&unstick.key),
        Request::Run(run) => Some(run.key.job()),
        _ => None,
    }
}

impl StickyCall {
    pub(super) fn new(task: Task) -> Self {
        Self {
            task,
            unanswered: None,
            answered: None,
            found: None,
            is_due: false,
        }
    }

    /// Records a request that came to a serving node. `held` is the call's newest ordinary grant.
    ///
    /// # Errors
    ///
    /// The client's fault, if the fields are not those of the call.
    pub(super) fn received(
        &mut self,
        request: &Request,
        held: Option<(Token, Claim)>,
        (node, session): (usize, SessionId),
        at: Duration,
    ) -> Result<Frame, Failure> {
        let (frame, owner) = self.check(request, held).ok_or_else(|| {
            let found = self
                .found
                .map(|it| format!(" after its look-up got {it:?}"));
            let (task, found) = (self.task, found.unwrap_or_default());
            format!("the fields of its request do not match {task:?}{found}: {request:?}")
        })?;
        let is_repeat =
            |older: Sent| older.is_awaited && (older.frame, older.node) == (frame, node);
        self.unanswered = Some(Sent {
            frame,
            node,
            session,
            at,
            owner,
            is_awaited: self.unanswered.is_some_and(is_repeat),
        });
        Ok(frame)
    }

    fn check(&self, request: &Request, held: Option<(Token, Claim)>) -> Option<(Frame, Owner)> {
        match (request, self.task) {
            (Request::Stick(stick), Task::Acquire { lease_s } | Task::Renew { lease_s }) => {
                let is_acquire = matches!(self.task, Task::Acquire { .. });
                let lease = lease_s.map(sticky_lease);
                let lease = lease.or(is_acquire.then_some(StickyLease::FOREVER));
                // No call has a label, so a request by name must leave the holder's as it is.
                let keeps_label = stick.label.is_none();
                let frame = match StickForm::of(stick.short) {
                    StickForm::Renew if keeps_label && !is_acquire => Frame::ByName,
                    StickForm::Acquire(Limit::EXCLUSIVE) if keeps_label && is_acquire => {
                        Frame::ByName
                    }
                    StickForm::Convert(..) if stick.short == held => Frame::Convert,
                    _ => return None,
                };
                let is_right = (stick.holder.as_str(), stick.lease) == (HOLDER, lease);
                is_right.then_some((frame, stick.owner))
            }
            (Request::Stick(stick), Task::Release { .. }) => {
                let is_right = StickForm::of(stick.short) == StickForm::LookUp
                    && stick.holder.as_str() == HOLDER
                    && stick.label.is_none();
                is_right.then_some((Frame::LookUp, stick.owner))
            }
            (Request::Unstick(unstick), Task::Release { token }) => {
                let Verdict::Holds { token: found, .. } = self.found? else {
                    return None;
                };
                let sent = (unstick.holder.as_str(), unstick.token.map(Token::get));
                let is_right = sent == (HOLDER, Some(found)) && token.is_none_or(|it| it == found);
                is_right.then_some((Frame::Unstick, unstick.owner))
            }
            (Request::Run(run), Task::Once(OnceOptions { fails, .. })) => {
                let (frame, outcome) = match run.step {
                    RunStep::Begin => (Frame::Begin, None),
                    RunStep::BeginAtMostOnce => (Frame::BeginAtMostOnce, Some("started")),
                    RunStep::Finish => (Frame::Finish, Some(if fails { "failed" } else { "ok" })),
                };
                let is_right = Some((run.token, run.claim)) == held
                    && outcome.is_none_or(|end| run.label.as_str() == format!("{RUNNER} {end}"));
                is_right.then_some((frame, run.owner))
            }
            _ => None,
        }
    }

    /// Returns the newest request, and the reply to it.
    pub(super) fn answer(&mut self, verdict: Verdict, key: Key) -> (Sent, Reply) {
        let sent = self.unanswered.take();
        let sent = sent.expect("a case awaits a request before it answers");
        let (owner, durable) = (sent.owner, true);
        self.answered = Some((sent, verdict));
        if sent.frame == Frame::LookUp {
            self.found = Some(verdict);
        }
        self.is_due |= verdict == Verdict::NoRecord;
        let reply = match verdict {
            Verdict::Holds { token, left_ms } => Reply::Sticky {
                owner,
                token: Token::new(token),
                left_ms: left_ms.unwrap_or(Reply::NO_END),
                durable,
                key,
            },
            Verdict::Denied(cause) => Reply::Refused { owner, cause, key },
            Verdict::Unstuck(released) => Reply::Withdrawn {
                owner,
                released,
                key,
            },
            Verdict::NoRecord | Verdict::Recorded => {
                let recorded = verdict == Verdict::Recorded;
                let label = recorded.then(|| RECORD.parse::<Label>().expect("it is a label"));
                Reply::Run {
                    owner,
                    recorded,
                    durable,
                    key,
                    label: label.unwrap_or_default(),
                }
            }
        };
        (sent, reply)
    }

    /// Checks a grant that the client reports. The reply was sent at `answered_at`.
    pub(super) fn check_grant(
        &self,
        reported: (Option<&str>, Option<u64>),
        answered_at: Duration,
    ) -> Result<(), Failure> {
        let Some((sent, Verdict::Holds { token, left_ms })) = self.answered else {
            return Err("it reports a sticky lock that no `S` has confirmed".into());
        };
        // Rounding may add a millisecond.
        let in_flight = answered_at.saturating_sub(sent.at).as_millis() as u64;
        let at_most = left_ms.map(|left| left + 1 - in_flight);
        match reported {
            (said, _) if said != Some(&token.to_string()) => {
                Err(format!("it reports another token than `S` had: {token}").into())
            }
            (_, left) if left.is_some() != at_most.is_some() || left > at_most => Err(format!(
                "it reports {left:?} ms left of at most {at_most:?}: a lease counts from before \
                 the request was sent"
            )
            .into()),
            _ => Ok(()),
        }
    }

    /// Checks that the client may do the work of its run.
    pub(super) fn check_work(&self) -> Result<(), Failure> {
        match self.is_due {
            true => Ok(()),
            false => Err("it did the work, and no server said that there is no record".into()),
        }
    }
}

fn sticky_lease(seconds: u32) -> StickyLease {
    StickyLease::from_seconds(seconds.into()).expect("the leases of cases are valid")
}
