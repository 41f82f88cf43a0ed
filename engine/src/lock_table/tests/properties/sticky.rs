//! Extends the property tests to the commands of format versions 3 and 4: generates them, and
//! implements them in the model.

use std::sync::Arc;

use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use wire::{HolderName, Limit, RunOutcome, RunStep, StickyLease, Token};

use super::{ACTIVE_KEYS_MAX, Model, SECOND, hold_end, key_of};
use crate::lock_table::run_details::Recorded;
use crate::lock_table::{
    Applicant, Change, Command, Due, DueChange, Grant, Lock, Refusal, RunCommand, RunDetails,
    Stamp, StickCommand, Sticky, Tenure, WallTime,
};
use crate::testscripts::claim;

/// A command about one of the grants that its key has when the batch begins.
#[derive(Clone, Debug)]
pub(super) struct StickyIntent {
    kind: Kind,
    key: usize,
    grant: usize,
    /// A claim to use instead of the grant's.
    claim: Option<u64>,
    holder: &'static str,
    identity: &'static str,
    lease: StickyLease,
    label: Option<&'static str>,
    hold: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Convert,
    Extend { own_lease: bool },
    Release { with_token: bool },
    Run(RunStep, Option<RunDetails>),
    Retire,
}

pub(super) fn intents() -> impl Strategy<Value = StickyIntent> {
    let steps = vec![RunStep::Begin, RunStep::BeginAtMostOnce, RunStep::Finish];
    let details = (0..9_u64, 1..4_u16, any::<[bool; 2]>());
    let details = details.prop_map(|(at, max_attempts, [is_ok, retry])| {
        let (at, grace_seconds) = (WallTime(at), 1);
        RunDetails {
            at: Some(at),
            due: DueChange::Set(Due { at, grace_seconds }),
            max_attempts,
            outcome: (is_ok && !retry).then_some(RunOutcome::Ok),
            retry,
        }
    });
    let kinds = prop_oneof![
        2 => Just(Kind::Convert),
        1 => any::<bool>().prop_map(|own_lease| Kind::Extend { own_lease }),
        1 => any::<bool>().prop_map(|with_token| Kind::Release { with_token }),
        5 => (select(steps), option::of(details)).prop_map(|(step, with)| Kind::Run(step, with)),
        1 => Just(Kind::Retire),
    ];
    let fields = (
        kinds,
        select(&[0, 0, 0, 0, 1, 2][..]),
        0..3_usize,
        option::weighted(0.2, 1..4_u64),
        select(&["x", "x", "y", "once"][..]),
        select(&["all", "all", "all", "all", "other"][..]),
        select(&[1, 2, 3, 6, 9, 300, u32::MAX][..]),
        option::of(select(&["", "é"][..])),
        option::weighted(0.25, 1..8_u32),
    );
    fields.prop_map(
        |(kind, key, grant, claim, holder, identity, seconds, label, hold)| {
            let lease = seconds.try_into().unwrap();
            StickyIntent {
                kind,
                key,
                grant,
                claim,
                holder,
                identity,
                lease,
                label,
                hold,
            }
        },
    )
}

impl StickyIntent {
    pub(super) fn command(self, model: &Model) -> Command {
        let key = key_of(self.key);
        let grants = model.grants(&key);
        let grant = grants.get(self.grant % grants.len().max(1));
        let token = grant.map_or(Token::new(1), |lock| lock.grant.token);
        let own = grant.and_then(|lock| lock.applicant.claim);
        let claim = self.claim.map(claim).or(own).unwrap_or(claim(1));
        let (holder, identity) = (self.holder.parse().unwrap(), self.identity.to_owned());
        let label = self.label.map(|label| label.parse().unwrap());
        let (lease, short) = match self.kind {
            Kind::Convert => (Some(self.lease), Some((token, claim))),
            Kind::Extend { own_lease } => ((!own_lease).then_some(self.lease), None),
            Kind::Release { with_token } => {
                let (token, holder) = (with_token.then_some(token), Box::new((holder, identity)));
                return Command::Unstick { key, token, holder };
            }
            Kind::Retire => return Command::Retire { key },
            Kind::Run(step, details) => {
                let run = Box::new(RunCommand {
                    step,
                    record: format!("{key}@1").parse().unwrap(),
                    job: key,
                    token,
                    claim,
                    identity,
                    remember: self.lease,
                    label: label.unwrap_or_default(),
                    hold_seconds_max: self.hold,
                });
                return match details.filter(|_| model.has_switched) {
                    Some(details) => Command::RunWith(run, details.into()),
                    None => Command::Run(run),
                };
            }
        };
        Command::Stick(Box::new(StickCommand {
            key,
            holder,
            identity,
            lease,
            short,
            label,
            hold_seconds_max: self.hold,
        }))
    }
}

impl Model {
    /// Returns the position of the grant of `holder`, within `identity` if one is given.
    pub(super) fn named(
        &self,
        key: &wire::Key,
        holder: &HolderName,
        identity: Option<&str>,
    ) -> Option<usize> {
        self.locks.iter().position(|(lock, _)| {
            lock.key == *key
                && lock.sticky().is_some_and(|sticky| sticky.holder == *holder)
                && identity.is_none_or(|identity| lock.applicant.identity() == identity)
        })
    }

    /// Makes the grant at `at` sticky, and returns it.
    fn set(
        &mut self,
        at: usize,
        mut terms: Sticky,
        label: Option<&str>,
        hold: Option<u32>,
    ) -> Lock {
        let (lock, since) = &mut self.locks[at];
        let seconds = terms.lease.seconds().map(u64::from);
        let wanted = seconds.map_or(u64::MAX, |seconds| self.now + seconds * SECOND);
        let wanted = Stamp(wanted.min(hold_end(*since, hold)));
        if let Some(before) = lock.sticky().filter(|_| wanted <= lock.grant.deadline) {
            terms.lease = before.lease;
        }
        lock.grant.deadline = lock.grant.deadline.max(wanted);
        let old = Arc::clone(&lock.applicant);
        lock.applicant = Applicant::sticky(old.identity(), old.limit, label.unwrap_or(old.label()));
        lock.tenure = Some(Arc::new(Tenure::Sticky(terms)));
        lock.clone()
    }

    pub(super) fn stick(&mut self, stick: &StickCommand) -> Result<Change, Refusal> {
        let named = self.named(&stick.key, &stick.holder, Some(&stick.identity));
        let short = stick
            .short
            .and_then(|(token, claim)| self.find(&stick.key, Some(token), Some(claim)));
        let short = short.filter(|at| self.locks[*at].0.applicant.identity() == stick.identity);
        let at = named.or(short).ok_or(Refusal::Ended)?;
        let before = self.locks[at].0.sticky();
        let terms = Sticky {
            holder: stick.holder.clone(),
            lease: stick.lease.unwrap_or_else(|| before.unwrap().lease),
            writer: before.and_then(|before| before.writer),
            recorded: before.and_then(|before| before.recorded),
        };
        let label = stick.label.as_ref().map(|label| label.as_str());
        Ok(Change {
            sticky: Some(self.set(at, terms, label, stick.hold_seconds_max)),
            reserving: None,
            verdict: None,
            misfit: None,
            slow_before: None,
            released: named
                .and(short)
                .map(|at| self.locks.remove(at).0.grant.token),
        })
    }

    pub(super) fn run(&mut self, run: &RunCommand, details: RunDetails) -> Result<Change, Refusal> {
        let holder: HolderName = "once".parse().unwrap();
        let runner = self.find(&run.job, Some(run.token), Some(run.claim));
        let runner = runner.filter(|at| self.locks[*at].0.applicant.identity() == run.identity);
        let record = self.named(&run.record, &holder, None);
        let mut change = Change {
            sticky: record.map(|at| self.locks[at].0.clone()),
            ..Change::default()
        };
        let writer = Some((run.claim, run.step));
        let is_own = change
            .sticky
            .as_ref()
            .is_some_and(|lock| lock.sticky().unwrap().writer == writer);
        let terms = change.sticky.as_ref().and_then(Lock::sticky);
        let has_begun =
            terms.is_some_and(|terms| terms.writer == Some((run.claim, RunStep::BeginAtMostOnce)));
        let (made, allowed) = match terms.map(|terms| terms.recorded) {
            None => (0, details.max_attempts),
            Some(None) => (1, 1),
            Some(Some(before)) => (before.attempts, before.attempts_max),
        };
        let reserving = Some(Arc::new(Tenure::Reserving(run.record.clone())));
        let is_at_work = |lock: &Lock| lock.tenure == reserving && lock.grant.token != run.token;
        let is_open = made < allowed.min(details.max_attempts)
            && !self.grants(&run.job).iter().any(is_at_work);
        let runner = match (runner, record, run.step) {
            (None, _, RunStep::Finish) if is_own => return Ok(change),
            (None, ..) => return Err(Refusal::Ended),
            (Some(runner), Some(_), RunStep::BeginAtMostOnce) if is_open => runner,
            (Some(runner), _, RunStep::Finish) if details.retry => runner,
            (_, Some(_), RunStep::Begin | RunStep::BeginAtMostOnce) if !is_own => {
                return Ok(change);
            }
            (_, None, _) if !self.grants(&run.record).is_empty() => return Err(Refusal::Blocked),
            (_, None, RunStep::BeginAtMostOnce) if self.locks.len() == ACTIVE_KEYS_MAX as usize => {
                return Err(Refusal::Blocked);
            }
            (Some(runner), ..) => runner,
        };
        let ended = details.outcome.unwrap_or(RunOutcome::Failed);
        let written = match run.step {
            RunStep::Begin => None,
            RunStep::BeginAtMostOnce => {
                Some((RunOutcome::Started, made + u16::from(!is_own), allowed))
            }
            RunStep::Finish if details.retry => has_begun.then_some((ended, made, allowed)),
            RunStep::Finish if has_begun => Some((ended, made, made)),
            RunStep::Finish => Some((ended, 1, 1)),
        };
        if let Some((outcome, attempts, attempts_max)) = written {
            let at = record.unwrap_or_else(|| self.new_record(run));
            let terms = Sticky {
                holder,
                lease: run.remember,
                writer,
                recorded: self.has_switched.then_some(Recorded {
                    outcome,
                    attempts,
                    attempts_max,
                }),
            };
            change.sticky =
                Some(self.set(at, terms, Some(run.label.as_str()), run.hold_seconds_max));
        }
        if run.step == RunStep::Finish {
            change.released = Some(self.locks.remove(runner).0.grant.token);
        } else {
            self.locks[runner].0.tenure = reserving;
            change.reserving = Some(self.locks[runner].0.clone());
        }
        Ok(change)
    }

    fn new_record(&mut self, run: &RunCommand) -> usize {
        self.tokens += 1;
        let lock = Lock {
            key: run.record.clone(),
            grant: Grant {
                token: Token::new(self.tokens),
                deadline: Stamp(self.now),
            },
            since: Stamp(self.now),
            applicant: Applicant::sticky(&run.identity, Limit::EXCLUSIVE, ""),
            tenure: None,
            slot: self.has_switched.then_some(0),
        };
        self.locks.push((lock, self.now));
        self.locks.len() - 1
    }
}
