//! Processes, and a client that speaks in bytes.
//!
//! `cargo test` must pass for an ordinary user on a busy machine, which `.ci/run newcomer` checks.
//! These are the usual differences from ours:
//!
//! | the machine | what a test does |
//! |---|---|
//! | stalls for a second or two | keeps the election timeout [`STEADY`], which [`Cluster`] sets. It passes [`DEFAULT_TIMERS`] only if it waits for many timeouts |
//! | has a busy disk | keeps the data of `dev`, whose timers are fixed, in `/dev/shm` if 1 GiB is free there |
//! | is slow to bind a port or write a log | uses `Server::start`, which waits for all ports, and `logs`, which waits for a line |
//! | has a soft limit of 1,024 open files | reserves a port, or calls `open_files::raise_limit`. The hard limit must be at least 4,096 |
//! | has `TICKETING_…` variables, or a space in the path | starts shells with `detached_shell`, and quotes paths |
//! | has bash as `sh`, or the Rust coreutils | avoids what only dash or GNU does |
//! | lacks a program | names it in `programs.rs`, and so fails at once with that name |
//! | is about to reach a full hour | calls [`avoid_ticks`] before a scheduled job |

pub(crate) mod browser;
pub(crate) mod claims;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod container;
pub(crate) mod gate;
pub(crate) mod holder;
pub(crate) mod http;
pub(crate) mod loop_disk;
pub(crate) mod metrics;
pub(crate) mod own_machine;
pub(crate) mod process;
pub(crate) mod programs;
pub(crate) mod raw;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

pub(crate) use cluster::{Cluster, Server};
pub(crate) use raw::{Frame, Raw, acquire, release};
pub(crate) use testkit::wait::eventually;
pub(crate) use testkit::{certificates, ports};

/// Deadline for what should come at once, with a slow and busy machine in mind.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// Deadline for what needs an election, a bootstrap or a restart. A node that starts writes and
/// syncs its first log segments, which takes long on a disk that others use as well.
pub(crate) const SETTLE: Duration = Duration::from_secs(60);

/// The election timeout of the tests' clusters. Their leader stays although the machine stalls.
pub(crate) const STEADY: Duration = Duration::from_secs(4);

/// Flags for a test that waits for many election timeouts. It must allow for a change of leader.
pub(crate) const DEFAULT_TIMERS: &[&str] = &["--cluster-election-timeout-ms", "1000"];

/// Waits out the last minute before a full or half hour, where the tests' schedules have their
/// ticks. A call that comes up to 30 s before a tick belongs to it, and sleeps until then.
pub(crate) fn avoid_ticks() {
    eventually("the tick has passed", 2 * SETTLE, || {
        let minute = UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs() / 60;
        (minute % 30 != 29).then_some(())
    });
}

/// Tells the threads of a scope that it ends, also when it ends by a panic: else they would go on
/// and be waited for.
pub(crate) struct Ending<'a>(pub(crate) &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The middle value; the greater one of two.
pub(crate) fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}
