//! Judges the due time, the last success and the failure of a job by its calls.
//!
//! | field | is |
//! |---|---|
//! | due time | that of the last call of the newest run, among those that began it, or skipped it and sent its tick |
//! | last success | the success with the greatest tick |
//! | failure | a run that failed or was interrupted, and that no later success of the same or a newer run has cleared |
//!
//! A run with an id of the caller's has no tick, unless it names the newest run. A tick in the
//! future counts only as a failure, which no tick of the next two minutes clears.
//!
//! A step without an answer may or may not have happened. Sound, because a field is blamed only if
//! nothing that may have happened explains it, or something that surely happened rules it out.

use std::cmp::{max, min};
use std::ops::Range;

use super::calls::{Call, Rank, is_before, latest_valid_tick};
use crate::history::{JobCaller, ReportedFailure};

/// A truth value that may be unknown. `min` is "and", and `max` is "or".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    No,
    Maybe,
    Yes,
}

impl Fact {
    fn of(is_sure: bool, is_possible: bool) -> Self {
        match (is_possible, is_sure) {
            (false, _) => Self::No,
            (true, false) => Self::Maybe,
            (true, true) => Self::Yes,
        }
    }

    fn known(is_true: bool) -> Self {
        Self::of(true, is_true)
    }
}

/// The effects that one call has had on a node.
struct Effects<'a> {
    call: &'a Call<'a>,
    set_due: Fact,
    succeeded: Fact,
    failed: Fact,
}

/// A job's calls at the moment at which a node showed one of them as its latest run.
pub(super) struct Moment<'a>(Vec<Effects<'a>>);

impl<'a> Moment<'a> {
    /// The node had applied all that was answered before `time`, and nothing sent after it.
    pub(super) fn new(calls: &'a [Call], latest: usize, run_state: &str, time: Range<u64>) -> Self {
        let effects = |(index, call): (usize, &'a Call)| {
            let (mut begun, mut succeeded, mut broke) = (Fact::No, Fact::No, Fact::No);
            if index < latest {
                let is_confirmed = call.confirmed.is_some();
                begun = Fact::of(call.started.is_some(), call.may_begin());
                succeeded = Fact::of(is_confirmed, call.is_ok);
                broke = min(begun, Fact::of(!call.is_ok, !(call.is_ok && is_confirmed)));
            } else if index == latest {
                begun = Fact::Yes;
                succeeded = Fact::known(run_state == "ok");
                broke = Fact::known(!matches!(run_state, "ok" | "running"));
            }
            let skipped = Fact::of(
                is_before(
                    call.skipped,
                    if index < latest { u64::MAX } else { time.start },
                ),
                index != latest && call.started.is_none() && call.granted < time.end,
            );
            let reached = max(begun, skipped);
            let (set_due, failed) = match call.plan.caller {
                _ if !call.is_ordered => {
                    let maybe = min(reached, Fact::Maybe);
                    let is_latest = Fact::known(index == latest);
                    (maybe, max(maybe, min(is_latest, broke)))
                }
                _ if call.is_ahead() => (Fact::No, reached),
                JobCaller::Current => (reached, broke),
                JobCaller::WithoutTick => (begun, broke),
                JobCaller::ByHand | JobCaller::Peek => (Fact::No, broke),
            };
            Effects {
                call,
                set_due,
                succeeded,
                failed,
            }
        };
        let calls = calls.iter().enumerate();
        Self(calls.map(effects).collect())
    }

    /// Returns true if this may be the job's due time plus its grace.
    pub(super) fn may_be_late_after(&self, late_s: Option<u64>) -> bool {
        self.may_be_of_newest(late_s, |it| (it.set_due, it.call.plan.late_s))
    }

    pub(super) fn may_be_last_success(&self, id: Option<&str>) -> bool {
        self.may_be_of_newest(id, |it| (it.succeeded, Some(it.call.plan.id.as_str())))
    }

    /// Returns true if `shown` may be the value of the newest call that has had some effect.
    fn may_be_of_newest<T: PartialEq>(
        &self,
        shown: Option<T>,
        effect: impl Fn(&Effects<'a>) -> (Fact, Option<T>),
    ) -> bool {
        let sure = self.0.iter().filter(|it| effect(it).0 == Fact::Yes);
        let sure = sure.map(|it| (it.call.rank.low, it.call.token));
        let newest = sure.filter(|(tick, _)| *tick > 0).max();
        let explains = |it: &Effects<'a>| {
            let ((fact, value), tick) = (effect(it), it.call.rank.high);
            fact != Fact::No && tick > 0 && Some((tick, it.call.token)) >= newest && value == shown
        };
        match shown {
            None => newest.is_none(),
            Some(_) => self.0.iter().rev().any(explains),
        }
    }

    /// Returns true if a run has surely failed, and no later success may have cleared that.
    pub(super) fn must_show_failure(&self) -> bool {
        self.0.iter().enumerate().any(|(index, failure)| {
            let may_clear = |later: &Effects| {
                later.succeeded != Fact::No
                    && !later.call.is_ahead()
                    && (later.call.plan.id == failure.call.plan.id
                        || later.call.tick() >= Some(self.clearing_tick(index).low))
            };
            failure.failed == Fact::Yes && !self.0[index + 1..].iter().any(may_clear)
        })
    }

    /// Returns true if that run may have ended in this way, and no success has surely cleared it.
    pub(super) fn may_show(&self, shown: &ReportedFailure) -> bool {
        self.0.iter().enumerate().any(|(index, failure)| {
            let call = failure.call;
            let may_have_ended_so = match shown.is_interrupted {
                true => call.may_begin() && call.confirmed.is_none(),
                false => {
                    !call.is_ordered || call.is_ahead() || call.worked.is_some() && !call.is_ok
                }
            };
            let clears = |later: &Effects| {
                let is_repeat = later.call.is_ordered && later.call.plan.id == call.plan.id;
                later.succeeded == Fact::Yes
                    && (later.call.rank.low >= self.clearing_tick(index).high.max(1)
                        || is_repeat && !call.is_ahead() && !self.may_stand_for_another(index))
            };
            failure.failed != Fact::No
                && call.plan.id == shown.id
                && may_have_ended_so
                && !self.0[index + 1..].iter().any(clears)
        })
    }

    /// Returns the bounds of the least tick whose success clears the failure of this call.
    fn clearing_tick(&self, index: usize) -> Rank {
        let call = self.0[index].call;
        if !call.is_ahead() {
            return call.rank;
        }
        // The leader read its clock while the call had the key.
        let next = self.0.get(index + 1);
        let high = next.map_or(u64::MAX, |next| latest_valid_tick(next.call.granted));
        Rank {
            low: latest_valid_tick(call.granted),
            high: high.max(call.rank.high),
        }
    }

    /// Returns true if this is a backfill, and another one may have failed since the last scheduled
    /// success. The job keeps one failure, so only a scheduled success clears that of several.
    fn may_stand_for_another(&self, index: usize) -> bool {
        let call = self.0[index].call;
        let earlier = self.0[..index].iter().rev();
        let mut open = earlier.take_while(|it| it.succeeded != Fact::Yes || it.call.rank.low == 0);
        call.rank.low == 0
            && open.any(|it| {
                it.failed != Fact::No && it.call.rank.low == 0 && it.call.plan.id != call.plan.id
            })
    }
}
