//! Whole clusters from a seed, thousands of times faster than life.
//!
//! Three nodes with the real coordinator and the real lock table, a log between them that keeps
//! what Raft promises, and clients that ask for anything at any time. One thread does all, and time
//! jumps to the next event. The seed chooses the level of the protocol and the faults: lost
//! proposals, elections at any point, leaders that do not know that they are replaced, restarts
//! with another clock, snapshots, full disks, limits that are always reached, the end of cluster
//! time.
//!
//! Five views are compared after every step: the invariants inside a node (`consistency`), the
//! limits (`gates`), the replies (`observer`), what holders by name were told (`callers`), and the
//! log as a sequential history (the crate's `witness`). While the cluster works, waits and leases
//! must also end in time; at the end every key can be taken and nothing is left.
//!
//! A life that fails is made shorter, step by step, as long as it still fails. What is left is
//! printed as a golden script: put it into `testscripts/coordinator` and mend the fault.
//! `docs/internals/TESTING.md` says how to let it run for longer.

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

/// The lives of one run of the ordinary tests.
const LIVES: u64 = 1_800;

/// The kinds of reply and event that are counted. All occur within [`LIVES`].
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
