//! The figures of a run of `bench`, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::workload::TaskResults;
use crate::cli::exit::EXIT_FAILURE;

/// The figures of all tasks together.
#[derive(Serialize)]
pub(super) struct BenchReport {
    /// Operations that were granted and released.
    operations: usize,
    seconds: f64,
    operations_per_second: f64,
    acquire_ms: Option<Percentiles>,
    operation_ms: Option<Percentiles>,
    /// Unlike the percentiles, this includes the acquires that failed.
    longest_acquire_ms: f64,
    refused_tries: u64,
    releases_not_current: u64,
    failures: BTreeMap<String, u64>,
    violations: Vec<String>,
    #[serde(skip)]
    pub(super) exit_code: u8,
}

/// Milliseconds.
#[derive(Serialize)]
struct Percentiles {
    p50: f64,
    p90: f64,
    p99: f64,
    p99_9: f64,
    max: f64,
}

impl BenchReport {
    pub(super) fn new(tasks: &[TaskResults], time: Duration, violations: Vec<String>) -> Self {
        let operations = tasks.iter().map(|task| task.operation_micros.len()).sum();
        let failed = tasks.iter().flat_map(|task| &task.failures);
        let mut failures = BTreeMap::new();
        for ((_, message), count) in failed.clone() {
            *failures.entry(message.clone()).or_default() += count;
        }
        // An outage counts more than a lock that others held: its code is the lesser one.
        let failure_code = failed.map(|((code, _), _)| *code).min();
        let longest = tasks.iter().map(|task| task.longest_acquire_micros).max();
        Self {
            operations,
            seconds: time.as_secs_f64(),
            operations_per_second: operations as f64 / time.as_secs_f64(),
            acquire_ms: Percentiles::of(tasks.iter().flat_map(|task| &task.acquire_micros)),
            operation_ms: Percentiles::of(tasks.iter().flat_map(|task| &task.operation_micros)),
            longest_acquire_ms: f64::from(longest.unwrap_or_default()) / 1e3,
            refused_tries: tasks.iter().map(|task| task.refused_tries).sum(),
            releases_not_current: tasks.iter().map(|task| task.not_current).sum(),
            failures,
            exit_code: if violations.is_empty() {
                failure_code.unwrap_or(0)
            } else {
                EXIT_FAILURE
            },
            violations,
        }
    }

    /// Prints the text. `setup` describes the workload.
    pub(super) fn print(&self, setup: &str) {
        say!(
            "{} operations, {setup}, {:.2} s: {:.0} operations/s",
            self.operations,
            self.seconds,
            self.operations_per_second
        );
        if let (Some(acquire), Some(operation)) = (&self.acquire_ms, &self.operation_ms) {
            say!("acquire to grant, ms: {acquire}");
            say!("acquire to acknowledged release, ms: {operation}");
        }
        say!("longest acquire: {:.2} ms", self.longest_acquire_ms);
        if self.refused_tries > 0 {
            say!("{} tries found the key held", self.refused_tries);
        }
        for (failure, count) in &self.failures {
            say!("failed: {count} times {failure}");
        }
        if self.releases_not_current > 0 {
            say!(
                "{} releases found nothing to release",
                self.releases_not_current
            );
        }
        for violation in &self.violations {
            say!("EXCLUSION FAILED: {violation}");
        }
        if self.violations.is_empty() {
            say!("every counter is exact, and no two held a key at once");
        }
    }
}

impl Percentiles {
    /// Returns `None` if there are no values.
    fn of<'a>(micros: impl Iterator<Item = &'a u32>) -> Option<Self> {
        let mut micros: Vec<u32> = micros.copied().collect();
        micros.sort_unstable();
        let ms = |per_mille: usize| {
            let rank = (micros.len() * per_mille).div_ceil(1000);
            Some(f64::from(micros[rank.checked_sub(1)?]) / 1e3)
        };
        Some(Self {
            p50: ms(500)?,
            p90: ms(900)?,
            p99: ms(990)?,
            p99_9: ms(999)?,
            max: ms(1000)?,
        })
    }
}

impl fmt::Display for Percentiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "p50 {:.2}, p90 {:.2}, p99 {:.2}, p99.9 {:.2}, max {:.2}",
            self.p50, self.p90, self.p99, self.p99_9, self.max
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let micros: Vec<u32> = (1..=1000).rev().map(|step| step * 10).collect();
        let text = Percentiles::of(micros.iter()).unwrap().to_string();
        assert_eq!(text, "p50 5.00, p90 9.00, p99 9.90, p99.9 9.99, max 10.00");
        assert!(Percentiles::of([].iter()).is_none());
    }

    #[test]
    fn a_violation_fails_the_run() {
        let code = |violations| BenchReport::new(&[], Duration::MAX, violations).exit_code;
        assert_eq!((code(vec![]), code(vec!["k".into()])), (0, EXIT_FAILURE));
    }
}
