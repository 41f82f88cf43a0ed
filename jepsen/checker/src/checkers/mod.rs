//! Judges a history. One file a property: what is promised, why the check is sound (it never blames
//! a correct service), and histories written by hand that prove it, good ones and bad ones.
//!
//! Checkers are pure: a [`History`] in, [`Violation`]s out. A new one is a file, a line in
//! [`CHECKERS`], its name in docs/internals/FAULTS.md, and a patch in `jepsen/bugs` that it finds.
//! A run in which nothing was hit or nothing happened is no violation, but worthless: [`validity`]
//! finds that out.

mod answers;
mod busy;
mod claims;
mod crashes;
mod dead_hosts;
mod definitive;
mod exclusion;
mod fault_reach;
mod fencing;
mod fifo;
mod hold_times;
mod holding;
mod jobs;
mod late_finish;
mod levels;
mod linearizable;
mod lost_wakeup;
mod missing_tokens;
mod needless_loss;
mod once;
mod quiet;
mod recovery;
mod release;
mod release_times;
mod renewals;
mod replicas;
mod responsive;
mod sample;
mod service;
mod session_order;
mod slots;
mod stale_leader;
mod sticky;
mod tenures;
mod terms;
mod token_order;
mod urgent;
mod validity;
mod violation;
mod watches;
mod witnesses;

use crate::history::History;

pub use fault_reach::spares_clients;
pub(crate) use fencing::lost_updates;
pub(crate) use quiet::quiet_time;
pub(crate) use sample::sampled_keys;
pub(crate) use validity::problems;
pub(crate) use violation::describe;
pub use violation::{Judged, Violation};

/// Violations of one kind that are reported; there may be thousands of one cause.
const VIOLATIONS_PER_CHECKER_MAX: usize = 20;

/// A checker by name.
type Checker = (&'static str, fn(&History) -> Vec<Violation>);

const CHECKERS: &[Checker] = &[
    ("token_order", token_order::check),
    ("exclusion", exclusion::check),
    ("linearizable", linearizable::check),
    ("release", release::check),
    ("renewals", renewals::check),
    ("claims", claims::check),
    ("watches", watches::check),
    ("sticky", sticky::check),
    ("once", once::check),
    ("late_finish", |history| {
        late_finish::check(history, &mut Judged::default())
    }),
    ("slots", |history| {
        slots::check(history, &mut Judged::default())
    }),
    ("urgent", |history| {
        urgent::check(history, &mut Judged::default())
    }),
    ("jobs", |history| {
        jobs::check(history, &mut Judged::default())
    }),
    ("levels", levels::check),
    ("holding", holding::check),
    ("answers", answers::check),
    ("busy", busy::check),
    ("definitive", definitive::check),
    ("lost_wakeup", lost_wakeup::check),
    ("needless_loss", needless_loss::check),
    ("dead_hosts", dead_hosts::check),
    ("service", service::check),
    ("fifo", fifo::check),
    ("recovery", recovery::check),
    ("session_order", session_order::check),
    ("replicas", replicas::check),
    ("terms", terms::check),
    ("stale_leader", stale_leader::check),
    ("responsive", responsive::check),
    ("fencing", fencing::check),
    ("crashes", crashes::check),
];

/// Returns everything that is wrong with a history.
pub fn check(history: &History) -> Vec<Violation> {
    let all = CHECKERS.iter();
    all.flat_map(|checker| run(checker, history)).collect()
}

/// Counts the rare situations that a history gives its checkers to judge.
pub(crate) fn judged(history: &History) -> Judged {
    let mut judged = Judged::default();
    for check in [slots::check, urgent::check, jobs::check, late_finish::check] {
        check(history, &mut judged);
    }
    judged
}

/// Returns what the checker with this name finds.
pub(crate) fn check_with(name: &str, history: &History) -> Vec<Violation> {
    let named = CHECKERS.iter().filter(|(known, _)| *known == name);
    named.flat_map(|checker| run(checker, history)).collect()
}

fn run((name, checker): &Checker, history: &History) -> Vec<Violation> {
    let mut found = checker(history);
    found.truncate(VIOLATIONS_PER_CHECKER_MAX);
    for violation in &mut found {
        (*name).clone_into(&mut violation.checker);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;
    use crate::history::{Answer, ClientKind};

    #[test]
    fn a_good_history_is_clean_for_all() {
        let history = HistoryBuilder::default()
            .ticket("k", 10, (0, 5), 1, 10_000)
            .grant("k", 5, 1, 2_010, 2)
            .release(
                ClientKind::Official,
                "k",
                1,
                (2_000, 2_009),
                Answer::Released,
            )
            .grant("k", 5, 3, 7_100, 3)
            .not_current("k", 2, 7_200, 7_210)
            .released("k", 3, 7_300, 7_310)
            .history();
        assert_eq!(check(&history), []);
    }

    #[test]
    fn violations_name_their_checker_and_their_calls() {
        let history = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .grant("k", 10, 10, 15, 2)
            .history();
        let found = check(&history);
        let names: Vec<&str> = found.iter().map(|v| v.checker.as_str()).collect();
        assert_eq!(names, ["exclusion", "linearizable"]);
        assert_eq!(found[0].ops, [1, 2]);
        let call = "#2 client 2 acquire wait 60 s lease 10 s called 10.000000 ms";
        assert!(found[0].text.contains(call), "{}", found[0].text);
    }
}
