//! A deterministic simulation of whole clusters, thousands of times faster than real time.
//!
//! One simulated run is called a *life*. It has three nodes with the real coordinator and the real
//! lock table, a fake log with Raft's guarantees, and clients that send any request at any time.
//! Everything runs in one thread, and time jumps to the next event.
//!
//! A seed chooses the protocol level and the faults: lost proposals, elections at any point,
//! leaders that don't know that they were deposed, restarts with another clock, snapshots, full
//! disks, tight limits, and the end of cluster time.
//!
//! Five checkers follow every step:
//!
//! | module | checks |
//! |---|---|
//! | `consistency` | the invariants inside a node |
//! | `gates` | the limits |
//! | `observer` | the replies |
//! | `callers` | the promises made to holders by name |
//! | `witness`, in the crate root | the log, as a sequential history |
//!
//! While the cluster is healthy, waits and leases must also end on time. At the end of a life,
//! every key must be available, and no state may be left.
//!
//! A failing life is shrunk, step by step, for as long as it still fails. The result is printed as
//! a golden script: add it to `testscripts/coordinator`, and fix the bug.
//! `docs/internals/TESTING.md` explains how to run the simulation for longer.

mod callers;
mod exhaustive;
mod life;
mod observer;
mod plan;
mod replies;
mod shrink;

use std::env;
use std::time::Instant;

use super::scripts::Script;
use callers::Flaw;
use observer::Counts;
use plan::{Plan, Step};

/// The number of lives in an ordinary test run.
const LIVES: u64 = 1_800;

/// The number of kinds of reply and event that are counted. All must occur within [`LIVES`].
const KINDS: usize = 41;

/// `SIMULATION_SEED` is the first seed. `SIMULATION_LIVES` or `SIMULATION_SECONDS` ends the run.
#[test]
#[cfg_attr(debug_assertions, ignore = "heavy: searches many states")]
fn clusters_keep_their_promises() {
    let number = |name: &str| env::var(name).ok().map(|text| text.parse().expect(name));
    let first: u64 = number("SIMULATION_SEED").unwrap_or_else(|| fastrand::u64(..u64::MAX / 2));
    let seconds = number("SIMULATION_SECONDS");
    let lives_max = number("SIMULATION_LIVES").unwrap_or(seconds.map_or(LIVES, |_| u64::MAX));
    let (began, mut lives, mut sum) = (Instant::now(), 0, Counts::new());
    while lives < lives_max && seconds.is_none_or(|max| began.elapsed().as_secs() < max) {
        let seed = first + lives;
        let plan = Plan::new(seed);
        let Ok(counts) = shrink::live(&plan) else {
            shrink::report(&format!("SIMULATION_SEED={seed}"), plan);
        };
        for (kind, count) in counts {
            *sum.entry(kind).or_default() += count;
        }
        lives += 1;
    }
    println!("{lives} lives from SIMULATION_SEED={first}: {sum:?}");
    assert!(lives < LIVES || sum.len() == KINDS, "a kind is missing");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "heavy: searches many states")]
fn each_neglected_duty_gives_two_holders_and_a_script_that_plays() {
    for flaw in [
        Flaw::AcquiresByRenewal,
        Flaw::ReleasesWithoutToken,
        Flaw::AcquiresAfterUnansweredRelease,
    ] {
        let failing = (0..LIVES).find_map(|seed| {
            let mut plan = Plan::new(seed);
            (plan.setup.flaw, plan.setup.hold_seconds_max) = (Some(flaw), None);
            let calls = plan
                .steps
                .iter()
                .filter(|it| matches!(it, Step::Call { .. }));
            // Lives with few calls would only make the search slower.
            (calls.count() > 40 && shrink::live(&plan).is_err()).then_some((seed, plan))
        });
        let (seed, plan) = failing.unwrap_or_else(|| panic!("{flaw:?} is not found"));
        let (error, script) = shrink::minimise(plan);
        println!("{flaw:?}, seed {seed}: {error}");
        assert!(error.contains("too many were told"));
        let played = goldenscript::generate(&mut Script::new(), &script).expect(&script);
        assert!(played.matches("sticky named").count() >= 2, "{played}");
    }
}
