//! Finds out whether a run shows anything. If not it is *invalid*, which is neither a pass nor a
//! violation. It is valid if:
//!
//! - every fault that was to happen did, as counted from outside (packets dropped, processes gone),
//!   and, if there were faults at all, one hit the leader and one a node that did not lead,
//!   unless there is only one;
//! - clients got grants, and a register without a check behind the same lock lost updates, if there
//!   was one: else nothing ever outlived its lease, and the register with the check shows nothing;
//! - the workloads `sticky` and `once`, if they ran, got a sticky lock and a record;
//! - `pools` and `jobs` gave their checkers something to judge, and so did `finishes` if there were
//!   outages;
//! - the run came to its end: healed, every node's state seen.

use std::collections::BTreeMap;

use super::fault_reach::OUTAGE;
use super::fencing::lost_updates;
use super::violation::Judged;
use super::{jobs, late_finish, slots, urgent};
use crate::history::{History, OnceStep, StickyEvent, StickyStep};

/// Fewer grants than this show nothing.
const GRANTS_MIN: usize = 50;

/// The workload that has registers behind its locks.
const REGISTER: &str = "register";

/// Returns why the run is invalid; nothing if it is valid.
pub(crate) fn problems(history: &History, judged: &Judged) -> Vec<String> {
    let mut problems = Vec::new();
    let grants = history.grants().count();
    if grants < GRANTS_MIN {
        problems.push(format!(
            "only {grants} grants, at least {GRANTS_MIN} are needed"
        ));
    }
    if history.healed.is_none() {
        problems.push("the run did not come to its end".into());
    }
    if history.statuses.is_empty() {
        problems.push("no node said what its state is".into());
    }
    let has_registers = history.info.workloads.iter().any(|name| name == REGISTER);
    if has_registers && lost_updates(history, false).is_empty() {
        problems
            .push("the register without a check lost no update: no work outlived its lease".into());
    }
    workloads(history, judged, &mut problems);
    faults(history, &mut problems);
    problems
}

fn workloads(history: &History, judged: &Judged, problems: &mut Vec<String>) {
    let has = |workload| history.info.workloads.iter().any(|name| name == workload);
    let mut sticky = history.sticky.iter();
    if has("sticky") && !sticky.any(|(_, event)| is_sticky_grant(event)) {
        problems.push("no sticky lock was granted".into());
    }
    let mut steps = history.once.iter().map(|(_, event)| event.step);
    if has("once") && !steps.any(|step| matches!(step, OnceStep::Recorded { .. })) {
        problems.push("no run of a job was recorded".into());
    }
    for (workload, kind) in [
        ("pools", slots::PAIRS),
        ("pools", urgent::GRANTS),
        ("jobs", jobs::ATTEMPTS),
    ] {
        if has(workload) && !judged.0.contains_key(kind) {
            problems.push(format!("there were no {kind}"));
        }
    }
    let (mut faults, kind) = (history.info.faults.iter(), late_finish::LATE_FINISHES);
    let has_outage = faults.any(|fault| fault.starts_with(OUTAGE));
    if has("finishes") && has_outage && !judged.0.contains_key(kind) {
        problems.push(format!("there were no {kind}"));
    }
}

fn is_sticky_grant(event: &StickyEvent) -> bool {
    !event.holder.is_empty() && matches!(event.step, StickyStep::Held { .. })
}

fn faults(history: &History, problems: &mut Vec<String>) {
    if history.info.faults.is_empty() {
        return;
    }
    let mut evidence: BTreeMap<&str, u64> = BTreeMap::new();
    for fault in &history.faults {
        *evidence.entry(&fault.begin.kind).or_default() += fault.evidence();
    }
    for kind in &history.info.faults {
        if evidence.get(kind.as_str()).copied().unwrap_or(0) == 0 {
            problems.push(format!("{kind} was not seen to happen"));
        }
    }
    let has_hit = |leads: bool| {
        let mut seen = history.faults.iter().filter(|fault| fault.evidence() > 0);
        seen.any(|fault| {
            let leader = fault.begin.leader.as_ref();
            leader.is_some_and(|leader| {
                let mut targets = fault.begin.targets.iter();
                targets.any(|target| (target == leader) == leads)
            })
        })
    };
    if !has_hit(true) {
        problems.push("no fault hit a leader".into());
    }
    if !has_hit(false) && history.info.nodes != 1 {
        problems.push("no fault hit a node that did not lead".into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::RegisterAccess;
    use crate::history::builder::HistoryBuilder;

    fn good() -> HistoryBuilder {
        let mut build = HistoryBuilder::default()
            .fault("kill", "a", Some("a"), (10, 20), 1)
            .fault("kill", "b", Some("a"), (30, 40), 1)
            .status(1, "a", 1, "x")
            .healed(50);
        for token in 1..=GRANTS_MIN as u64 {
            build = build.grant("k", 10, token, token, token);
        }
        for at in 1..=2 {
            build = build.access(
                at,
                RegisterAccess {
                    fenced: false,
                    name: "r".into(),
                    write: true,
                    token: at,
                    value: 1,
                    accepted: true,
                },
            );
        }
        build
    }

    fn judged(build: HistoryBuilder) -> Vec<String> {
        let mut history = build.history();
        history.info.faults = vec!["kill".into()];
        history.info.workloads = vec![REGISTER.into()];
        problems(&history, &Judged::default())
    }

    #[test]
    fn a_good_run_is_valid() {
        assert_eq!(judged(good()), Vec::<String>::new());
    }

    #[test]
    fn a_workload_whose_checkers_were_idle_is_not() {
        let mut history = good().history();
        history.info.workloads = vec!["pools".into(), "jobs".into()];
        assert_eq!(problems(&history, &Judged::default()).len(), 3);
    }

    #[test]
    fn an_empty_run_is_not() {
        assert_eq!(judged(HistoryBuilder::default()).len(), 7);
    }

    #[test]
    fn a_fault_that_was_not_seen_does_not_count() {
        let build = HistoryBuilder::default()
            .fault("kill", "a", Some("a"), (10, 20), 0)
            .fault("kill", "b", Some("a"), (30, 40), 1);
        let problems = judged(build);
        assert!(
            problems.contains(&"no fault hit a leader".to_owned()),
            "{problems:?}"
        );
        assert!(!problems.iter().any(|problem| problem.contains("not seen")));
    }
}
