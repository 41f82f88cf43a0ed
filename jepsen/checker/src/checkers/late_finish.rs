//! No outage of the cluster repeats a finished job.
//!
//! A violation is a run that was not recorded, although its work ended with [`FINISH_NS`] of its
//! lease left, and its runner lived and could reach the nodes. With the default lease, that is all
//! work that ends before the lost signal. Another caller can begin the run only if this one fails
//! to record it, or `once` finds that it was repeated after its record.
//!
//! Sound, because that much of a runner's lease passes only while the cluster commits, and a client
//! needs less to find its leader. A runner that is killed or cancelled reports no end, and one that
//! a fault may have cut off or paused is not judged.

use std::collections::BTreeMap;

use super::fault_reach::may_have_hindered_clients;
use super::violation::{Judged, Violation, ms};
use crate::history::{History, OnceStep, S};

/// How much of its lease an outage leaves to a runner, in nanoseconds.
const FINISH_NS: u64 = 10 * S;

pub(super) const LATE_FINISHES: &str = "finishes after the lease";

pub(super) fn check(history: &History, judged: &mut Judged) -> Vec<Violation> {
    let mut finishing = BTreeMap::new();
    let mut violations = Vec::new();
    for (at, event) in &history.once {
        let is_recorded = match event.step {
            OnceStep::Finishing { lease_left } if lease_left >= FINISH_NS => {
                finishing.insert(event.runner.as_str(), (*at, lease_left));
                continue;
            }
            OnceStep::Recorded { is_finished: true } => true,
            OnceStep::Unrecorded => false,
            _ => continue,
        };
        let Some((since, lease_left)) = finishing.remove(event.runner.as_str()) else {
            continue;
        };
        if may_have_hindered_clients(history, since, *at) {
            continue;
        }
        judged.add(LATE_FINISHES, usize::from(at - since > lease_left));
        if !is_recorded {
            let (period, runner, since) = (event.period, &event.runner, ms(since));
            let text = format!(
                "period {period}, runner {runner}: its work ended in time at {since}, and was not \
                 recorded"
            );
            violations.push(Violation::of_events(&event.job, *at, text));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::OnceEvent;
    use crate::history::builder::HistoryBuilder;

    /// Judges work that ends at 21 s, during a fault from 20 to 50 s, and a call that ends at 51 s.
    /// Returns the numbers of violations and of late finishes.
    fn judge(fault: &str, left_s: u64, end: Option<OnceStep>) -> (usize, usize) {
        let build = HistoryBuilder::default().fault(fault, "a", None, (20_000, 50_000), 1);
        let (mut history, mut judged) = (build.history(), Judged::default());
        let lease_left = left_s * S;
        let steps = [(21, Some(OnceStep::Finishing { lease_left })), (51, end)];
        history.once = Vec::from_iter(steps.into_iter().filter_map(|(seconds, step)| {
            let event = OnceEvent {
                job: "job".into(),
                at_most_once: false,
                period: 0,
                runner: "a".into(),
                step: step?,
            };
            Some((seconds * S, event))
        }));
        let violations = check(&history, &mut judged).len();
        (violations, judged.0.values().sum())
    }

    #[test]
    fn work_that_ends_in_time_is_recorded_after_any_outage() {
        let recorded = OnceStep::Recorded { is_finished: true };
        assert_eq!(judge("outage-kill", 10, Some(recorded)), (0, 1));
        for fault in ["outage-kill", "outage-partition", "pause-long", "power"] {
            assert_eq!(judge(fault, 10, Some(OnceStep::Unrecorded)), (1, 1));
        }
    }

    #[test]
    fn a_runner_that_is_late_dead_or_cut_off_is_promised_nothing() {
        assert_eq!(judge("outage-kill", 9, Some(OnceStep::Unrecorded)), (0, 0));
        assert_eq!(judge("outage-kill", 10, None), (0, 0));
        for fault in ["clients-cut-off", "client-paused", "an unknown fault"] {
            assert_eq!(judge(fault, 10, Some(OnceStep::Unrecorded)), (0, 0));
        }
    }
}
