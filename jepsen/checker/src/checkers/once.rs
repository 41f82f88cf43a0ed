//! A period is skipped only if its work was done, none runs again after its record, and no two runs
//! of a job overlap. A job that runs at most once never starts twice in a period, and only such a
//! job has a record before its work is done.
//!
//! Runs are ordered by their tokens, so a runner that stands still is never blamed for starting
//! late. Sound, because a record is written under its runner's grant, and so before any greater
//! token of the job is granted. Work counts as an overlap only while its ticket was valid.
//!
//! Misses: an overlap with work that was cancelled or killed.

use std::collections::{BTreeMap, BTreeSet};

use super::violation::Violation;
use crate::history::{History, OnceEvent, OnceStep, REMEMBER_SECONDS, S};

/// The start of some work.
#[derive(Clone, Copy)]
struct Start<'a> {
    at: u64,
    token: u64,
    event: &'a OnceEvent,
}

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut periods: BTreeMap<(&str, u64), Vec<Start<'_>>> = BTreeMap::new();
    let mut starts = BTreeMap::new();
    let mut worked = BTreeSet::new();
    let mut recorded = BTreeSet::new();
    let mut violations = Vec::new();
    let mut blame = |at, event: &OnceEvent, text: &str| {
        let text = format!("period {}, runner {}: {text}", event.period, event.runner);
        violations.push(Violation::of_events(&event.job, at, text));
    };
    for (at, event) in &history.once {
        let (at, job) = (*at, event.job.as_str());
        let run = (job, event.period, event.runner.as_str());
        match event.step {
            OnceStep::Started { token } => {
                let start = Start { at, token, event };
                periods.entry((job, event.period)).or_default().push(start);
                starts.insert((job, token), start);
            }
            OnceStep::Worked { token, held_until } => {
                worked.insert(run);
                let later = starts.range((job, token + 1)..=(job, u64::MAX));
                for (_, start) in later.filter(|(_, start)| start.at < held_until) {
                    blame(
                        start.at,
                        start.event,
                        &format!("it overlaps with {}", event.runner),
                    );
                }
            }
            OnceStep::Finishing { .. } | OnceStep::Unrecorded => {}
            OnceStep::Recorded { is_finished } => {
                let needs_work = is_finished || !event.at_most_once;
                if recorded.insert((run, is_finished)) && needs_work && !worked.contains(&run) {
                    blame(at, event, "it has a record, but its work was not done");
                }
            }
        }
    }
    for ((job, period), starts) in &mut periods {
        starts.sort_by_key(|start| start.token);
        for pair in starts.windows(2) {
            let (before, again) = (pair[0].event, pair[1]);
            // The record may have expired. The half is for one that was written before its start.
            if again.at >= starts[0].at + REMEMBER_SECONDS * S / 2 {
                continue;
            }
            if before.at_most_once {
                blame(
                    again.at,
                    again.event,
                    &format!("{} had started it", before.runner),
                );
            } else if recorded.contains(&((*job, *period, before.runner.as_str()), true)) {
                blame(
                    again.at,
                    again.event,
                    &format!("{} had recorded it", before.runner),
                );
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    const FINISHED: OnceStep = OnceStep::Recorded { is_finished: true };
    const BEGUN: OnceStep = OnceStep::Recorded { is_finished: false };
    const SECOND: OnceStep = OnceStep::Started { token: 2 };

    fn worked(held_until: u64) -> OnceStep {
        OnceStep::Worked {
            token: 1,
            held_until,
        }
    }

    /// Counts the violations if these events, one a nanosecond, follow a start of `a` in period 0.
    fn count(at_most_once: bool, events: &[(u64, &str, OnceStep)]) -> usize {
        let first = [(0, "a", OnceStep::Started { token: 1 })];
        let events = first.iter().chain(events).map(|&(period, runner, step)| {
            let (job, runner) = ("job".into(), runner.into());
            OnceEvent {
                job,
                at_most_once,
                period,
                runner,
                step,
            }
        });
        check(&History {
            once: (0..).zip(events).collect(),
            ..History::default()
        })
        .len()
    }

    #[test]
    fn a_period_runs_again_only_without_a_record() {
        let (done, again) = ((0, "a", worked(1)), (0, "b", SECOND));
        assert_eq!(count(false, &[done, again]), 0);
        assert_eq!(count(false, &[done, again, (0, "a", FINISHED)]), 1);
        assert_eq!(
            count(false, &[done, (0, "a", FINISHED), (1, "b", SECOND)]),
            0
        );
        assert_eq!(count(true, &[again]), 1);
    }

    #[test]
    fn a_record_needs_its_work() {
        assert_eq!(count(false, &[(0, "a", BEGUN)]), 1);
        assert_eq!(count(true, &[(0, "a", BEGUN)]), 0);
        assert_eq!(count(true, &[(0, "a", FINISHED)]), 1);
        assert_eq!(count(false, &[(0, "a", worked(1)), (1, "a", FINISHED)]), 1);
    }

    #[test]
    fn work_overlaps_only_under_a_valid_ticket() {
        assert_eq!(count(false, &[(1, "b", SECOND), (0, "a", worked(2))]), 1);
        assert_eq!(count(false, &[(1, "b", SECOND), (0, "a", worked(0))]), 0);
    }
}
