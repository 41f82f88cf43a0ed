//! The verdict on a run: for machines, as text, and as a page with pictures.

mod acquire_rates;
mod excerpt;
mod overview;
mod page;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::checkers::{self, Judged, Violation};
use crate::error::Error;
use crate::history::{Answer, Call, History, Operation, Outcome, RunInfo, S, UnknownReason};

pub use acquire_rates::AcquireRates;

/// The verdict for machines.
const VERDICT: &str = "verdict.json";

/// The result of a run in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Judgement {
    /// Valid, and no promise was broken.
    Clean,
    /// Nothing is shown, neither good nor bad.
    Invalid,
    /// A promise was broken.
    Violation,
}

impl Judgement {
    /// Puts it into a word.
    fn word(self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Violation => "VIOLATION",
            Self::Invalid => "INVALID",
        }
    }

    /// Returns the exit code that says so.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Clean => 0,
            Self::Violation => 1,
            Self::Invalid => 2,
        }
    }
}

/// How much happened in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCounts {
    pub seconds: u64,
    /// The time of it in which promises about time were judged.
    pub quiet_seconds: u64,
    pub calls: usize,
    pub acquires: usize,
    pub acquire_rates: AcquireRates,
    pub keys: usize,
    /// How many keys were searched for an order that explains all answers.
    pub keys_searched: usize,
    pub grants: usize,
    #[serde(default)]
    pub renewals: usize,
    pub unknown: usize,
    /// How many faults of each kind were seen to happen.
    pub faults: BTreeMap<String, usize>,
    pub leader_changes: usize,
    pub snapshots_taken: usize,
    pub snapshots_installed: u64,
    pub lost_updates_without_check: usize,
    #[serde(default)]
    pub judged: Judged,
}

impl RunCounts {
    /// Adds what another run had.
    pub fn add(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.quiet_seconds += other.quiet_seconds;
        self.calls += other.calls;
        self.acquires += other.acquires;
        self.acquire_rates.add(&other.acquire_rates);
        self.keys += other.keys;
        self.keys_searched += other.keys_searched;
        self.grants += other.grants;
        self.renewals += other.renewals;
        self.unknown += other.unknown;
        for (kind, count) in &other.faults {
            *self.faults.entry(kind.clone()).or_default() += count;
        }
        self.leader_changes += other.leader_changes;
        self.snapshots_taken += other.snapshots_taken;
        self.snapshots_installed += other.snapshots_installed;
        self.lost_updates_without_check += other.lost_updates_without_check;
        for (kind, count) in &other.judged.0 {
            self.judged.add(kind, *count);
        }
    }

    /// Puts it into words.
    pub fn text(&self) -> String {
        format!(
            "{} s, {} of them quiet, {} calls, {} acquires (median {} a second), \
             {} grants, {} renewals, {} of unknown outcome, {} of {} keys judged in full, \
             {} faults{}, {} changes of leader, {} snapshots taken, {} installed, \
             {} updates lost without a check{}",
            self.seconds,
            self.quiet_seconds,
            self.calls,
            self.acquires,
            self.acquire_rates.median(),
            self.grants,
            self.renewals,
            self.unknown,
            self.keys_searched,
            self.keys,
            self.faults.values().sum::<usize>(),
            self.fault_kinds(),
            self.leader_changes,
            self.snapshots_taken,
            self.snapshots_installed,
            self.lost_updates_without_check,
            self.judged.text(),
        )
    }

    /// Lists how many faults of each kind there were, in parentheses.
    fn fault_kinds(&self) -> String {
        let kinds = self.faults.iter();
        let kinds: Vec<String> = kinds
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        if kinds.is_empty() {
            String::new()
        } else {
            format!(" ({})", kinds.join(", "))
        }
    }
}

/// The verdict on a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verdict {
    pub judgement: Judgement,
    pub run: RunInfo,
    pub counts: RunCounts,
    pub violations: Vec<Violation>,
    /// Why the run is invalid.
    pub problems: Vec<String>,
}

impl Verdict {
    /// Judges a history. A violation is one, even in a run that is invalid otherwise.
    pub fn new(history: &History) -> Self {
        let violations = checkers::check(history);
        let counts = count(history);
        let problems = checkers::problems(history, &counts.judged);
        let judgement = if !violations.is_empty() {
            Judgement::Violation
        } else if !problems.is_empty() {
            Judgement::Invalid
        } else {
            Judgement::Clean
        };
        Self {
            judgement,
            run: history.info.clone(),
            counts,
            violations,
            problems,
        }
    }

    /// Puts it into words.
    pub fn text(&self) -> String {
        let mut text = format!("{}: {}\n", self.judgement.word(), self.counts.text(),);
        for violation in &self.violations {
            let key = violation.key.as_deref().unwrap_or("-");
            // Writing to a string does not fail.
            let _ = writeln!(text, "  {} [{key}] {}", violation.checker, violation.text);
        }
        self.add_problems(&mut text);
        text
    }

    /// Puts everything but the violations into words.
    fn summary(&self) -> String {
        let mut text = format!("{}\n{}\n", self.counts.text(), self.run.text());
        self.add_problems(&mut text);
        text
    }

    fn add_problems(&self, text: &mut String) {
        for problem in &self.problems {
            // Writing to a string does not fail.
            let _ = writeln!(text, "  invalid: {problem}");
        }
        let _ = writeln!(text, "  repeat: {}", self.run.repeat);
    }

    /// Reads what [`Verdict::write`] has written; `None` if the run did not come that far.
    pub fn read(dir: &Path) -> Option<Self> {
        serde_json::from_str(&fs::read_to_string(dir.join(VERDICT)).ok()?).ok()
    }

    /// Writes `verdict.json`, `verdict.txt` and `report.html` beside the history.
    pub fn write(&self, history: &History, dir: &Path) -> Result<(), Error> {
        let failed = |error: std::io::Error| Error::of("writing the verdict", error);
        let json = serde_json::to_string_pretty(self);
        let json = json.map_err(|error| Error::of("writing the verdict", error))?;
        fs::write(dir.join(VERDICT), json).map_err(failed)?;
        fs::write(dir.join("verdict.txt"), self.text()).map_err(failed)?;
        let page = page::page(
            history,
            self.judgement.word(),
            &self.summary(),
            &self.violations,
        );
        fs::write(dir.join("report.html"), page).map_err(failed)?;
        Ok(())
    }
}

fn count(history: &History) -> RunCounts {
    let operations = &history.operations;
    let acquires = operations.iter();
    let acquires = acquires.filter(|op| matches!(op.call, Call::Acquire { .. }));
    let is_on_purpose = |why| matches!(why, UnknownReason::Vanished | UnknownReason::Cancelled);
    let unknown = operations
        .iter()
        .filter(|op| matches!(op.outcome, Outcome::Info(why) if !is_on_purpose(why)));
    let is_renewed = |op: &&Operation| matches!(op.outcome, Outcome::Ok(Answer::Renewed { .. }));
    let mut faults = BTreeMap::new();
    for fault in history.faults.iter().filter(|fault| fault.evidence() > 0) {
        *faults.entry(fault.begin.kind.clone()).or_default() += 1;
    }
    // A time without a leader does not count as one.
    let mut leaders: Vec<&str> = history
        .leaders
        .iter()
        .filter_map(|(_, leader)| leader.as_deref())
        .collect();
    leaders.dedup();
    let snapshots: BTreeSet<(&str, u64)> = history
        .statuses
        .iter()
        .filter_map(|(_, status)| Some((status.node.as_str(), status.snapshot?)))
        .collect();
    let (keys_searched, keys) = checkers::sampled_keys(history);
    RunCounts {
        seconds: history.end / S,
        quiet_seconds: checkers::quiet_time(history) / S,
        calls: operations.len(),
        acquires: acquires.count(),
        acquire_rates: AcquireRates::of(history),
        keys,
        keys_searched: keys_searched.len(),
        grants: history.grants().count(),
        renewals: operations.iter().filter(is_renewed).count(),
        unknown: unknown.count(),
        faults,
        leader_changes: leaders.len().saturating_sub(1),
        snapshots_taken: snapshots.len(),
        snapshots_installed: history.snapshots_installed,
        lost_updates_without_check: checkers::lost_updates(history, false).len(),
        judged: checkers::judged(history),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    #[test]
    fn a_violation_counts_more_than_being_invalid() {
        let bad = HistoryBuilder::default()
            .grant("k", 10, 0, 5, 1)
            .grant("k", 10, 6, 9, 2);
        let verdict = Verdict::new(&bad.history());
        assert_eq!(verdict.judgement, Judgement::Violation);
        assert!(!verdict.problems.is_empty());
        assert!(
            verdict.text().contains("exclusion [k]"),
            "{}",
            verdict.text()
        );
    }

    #[test]
    fn faults_are_counted_by_kind_over_all_runs() {
        let counts = |kinds: &[&str]| {
            let faults = (1..).zip(kinds);
            let build = faults.fold(HistoryBuilder::default(), |build, (at, kind)| {
                build.fault(kind, "a", None, (at, at + 1), 1)
            });
            count(&build.history())
        };
        let mut all = counts(&["kill", "loss", "kill"]);
        all.add(&counts(&["loss"]));
        assert!(
            all.text().contains("4 faults (kill 2, loss 2)"),
            "{}",
            all.text()
        );
        let none = counts(&[]).text();
        assert!(none.contains("0 faults, "), "{none}");
    }

    #[test]
    fn an_empty_run_is_invalid() {
        let verdict = Verdict::new(&HistoryBuilder::default().history());
        assert_eq!(verdict.judgement, Judgement::Invalid);
        assert_eq!(verdict.judgement.exit_code(), 2);
    }

    #[test]
    fn everything_of_a_violation_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let mut history = HistoryBuilder::default()
            .fault("kill", "a", Some("a"), (3, 7), 1)
            .grant("k", 10, 0, 5, 1)
            .grant("k", 10, 6, 9, 2)
            .history();
        history.info.repeat = "cargo run".into();
        let verdict = Verdict::new(&history);
        verdict.write(&history, dir.path()).unwrap();
        let page = fs::read_to_string(dir.path().join("report.html")).unwrap();
        for shown in ["token 2", "kill", "granted 9", "cargo run"] {
            assert!(page.contains(shown), "{shown} is not in {page}");
        }
        let read = Verdict::read(dir.path()).unwrap();
        assert_eq!(read.violations, verdict.violations);
    }
}
