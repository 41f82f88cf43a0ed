//! Whole clusters from a seed, thousands of times faster than life.
//!
//! Three nodes with the real coordinator and the real lock table, a log between them that keeps
//! what Raft promises, and clients that ask for anything at any time. One thread does all, and time
//! jumps to the next event. The seed chooses the faults: lost proposals, elections at any point,
//! leaders that do not know that they are replaced, restarts with another clock, snapshots, full
//! disks, limits that are always reached, the end of cluster time.
//!
//! Four views are compared after every step: the invariants inside a node (`consistency`), the
//! limits (`gates`), what clients were told (`observer`), and the log as a sequential history (the
//! crate's `witness`). In the stretches in which the cluster works, waits and leases must also end
//! in time; at the end every key can be taken and nothing is left.
//!
//! A life that fails is made shorter, step by step, as long as it still fails. What is left is
//! printed as a golden script: put it into `testscripts/coordinator` and mend the fault.
//! `docs/internals/TESTING.md` says how to let it run for longer.

mod calls;
mod exhaustive;
mod life;
mod plan;
mod shrink;

use std::env;
use std::time::{Duration, Instant};

use life::LifeReport;
use plan::Plan;

/// The lives of one run of the ordinary tests.
const LIVES: u64 = 300;

/// Seeds that failed once. A change of `plan` gives each another life, so a script is kept as well.
const SEEDS_FAILED: [u64; 0] = [];

/// Lives the seeds until one fails or `is_over`; the sum of their reports.
fn live(seeds: impl Iterator<Item = u64>, is_over: impl Fn() -> bool) -> (u64, LifeReport) {
    let mut lives = 0;
    let mut sum = LifeReport::default();
    for seed in seeds.take_while(|_| !is_over()) {
        let plan = Plan::new(seed);
        match shrink::live(&plan) {
            Ok(report) => sum.add(report),
            Err(_) => shrink::report(&format!("SIMULATION_SEED={seed}"), plan),
        }
        lives += 1;
    }
    (lives, sum)
}

/// `SIMULATION_SEED` is the first seed; `SIMULATION_SECONDS` is for how long to go on.
#[test]
fn clusters_keep_their_promises() {
    let number = |name: &str| env::var(name).ok().map(|text| text.parse().expect(name));
    let first: u64 = number("SIMULATION_SEED").unwrap_or_else(|| fastrand::u64(..u64::MAX / 2));
    println!("SIMULATION_SEED={first}");
    let began = Instant::now();
    let (lives, sum) = match number("SIMULATION_SECONDS").map(Duration::from_secs) {
        Some(limit) => live(first.., || began.elapsed() >= limit),
        None => live(SEEDS_FAILED.into_iter().chain(first..first + LIVES), || {
            false
        }),
    };
    let hours = sum.nanos / 3_600_000_000_000;
    println!(
        "{lives} lives, {hours} hours in {:?}: {sum:?}",
        began.elapsed()
    );
    sum.check_all_seen();
}
