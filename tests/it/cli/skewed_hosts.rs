//! Five hosts whose clocks are up to 20 s apart run `once --per`, while the leader, the whole
//! cluster and runners are killed. The simulation does the same for many more periods.
//!
//! A host calls `once` when its own clock reaches a period. libfaketime then holds the wall clock
//! of that process still, so a process that starts late on a busy machine keeps its period.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{addresses_of, client, ran};
use crate::harness::process::Process;
use crate::harness::{Cluster, Server, eventually};

const HOSTS: u64 = 5;
const PERIODS: u64 = 6;
const PERIOD_SECONDS: u64 = 3;

/// How far the clock of each host is behind that of the one before it.
const SKEW_SECONDS: u64 = 5;

/// The first period: 2030-01-01 00:00:00 UTC.
const FIRST_PERIOD: u64 = 1_893_456_000 / PERIOD_SECONDS;

/// The warning that the hosts get, because their clocks are years from those of the nodes.
const WRONG_CLOCK: &str = "this host's clock is";

/// The time for all calls to end, on the busiest machine.
const TIME_MAX: Duration = Duration::from_secs(300);

/// The keys of the two jobs, and their flags.
const JOBS: [(&str, &[&str]); 2] = [("report", &[]), ("mail", &["--at-most-once"])];

/// The dynamic linker replaces `$LIB`.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// The first runner of the periods 1 and 4 hangs until it is killed. The kernel's file lock shows
/// whether any process of an earlier run is still alive.
const SCRIPT: &str = r#"
exec 9>"$JOB.lock"
flock -n 9 || echo "overlap $PERIOD $HOST" >>"$JOB"
echo "start $PERIOD $HOST" >>"$JOB"
if [ $((PERIOD % 3)) = 1 ] && mkdir "$JOB.$PERIOD" 2>/dev/null; then
    echo "hang $PERIOD $HOST" >>"$JOB"
    sleep 600
fi
sleep 0.5
echo "end $PERIOD $HOST" >>"$JOB"
"#;

/// One call of `once`.
struct Call {
    job: &'static str,
    period: u64,
    host: u64,
    process: Process,
}

/// Holds the wall clock of a command still at this time in UTC.
pub(super) fn with_clock(command: &mut Command, time: &str) {
    command.envs([
        ("LD_PRELOAD", FAKETIME),
        ("FAKETIME", time),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("FAKETIME_DISABLE_SHM", "1"),
        ("TZ", "UTC"),
    ]);
}

fn start(addresses: &str, dir: &Path, job: usize, period: u64, host: u64) -> Call {
    let ((job, flags), per) = (JOBS[job], PERIOD_SECONDS.to_string());
    let words = ["--per", &per, "--wait", "240", "--lease", "6", "--label"];
    let mut command = client("once", addresses, &words);
    command.arg(format!("host-{host}")).args(flags);
    command.args([job, "--", "env", "-u", "LD_PRELOAD", "sh", "-c", SCRIPT]);
    let time = format!("2030-01-01 00:00:{:02}", period * PERIOD_SECONDS);
    with_clock(&mut command, &time);
    command.current_dir(dir).envs([
        ("JOB", job),
        ("PERIOD", &period.to_string()),
        ("HOST", &host.to_string()),
    ]);
    let log = dir.join(format!("{job}-{period}-{host}.log"));
    let process = Process::spawn("once", command, &log);
    Call {
        job,
        period,
        host,
        process,
    }
}

/// Returns the hosts that wrote this word for a period, in order.
fn hosts(dir: &Path, job: &str, word: &str, period: u64) -> Vec<u64> {
    let (log, start) = (
        fs::read_to_string(dir.join(job)),
        format!("{word} {period} "),
    );
    let host = |line: &str| line.strip_prefix(&start)?.parse().ok();
    log.unwrap_or_default().lines().filter_map(host).collect()
}

/// Makes all calls at their times, kills the runners that hang, and waits for the rest.
fn schedule(addresses: &str, dir: &Path) -> Vec<Call> {
    let mut due: Vec<_> = (0..HOSTS * PERIODS)
        .map(|n| (n / HOSTS, n % HOSTS))
        .collect();
    let (mut calls, started) = (Vec::new(), Instant::now());
    eventually("all calls have ended", TIME_MAX, || {
        let now = started.elapsed().as_secs();
        let is_due = |(period, host): &mut (u64, u64)| {
            *period * PERIOD_SECONDS + *host * SKEW_SECONDS <= now
        };
        for (period, host) in due.extract_if(.., is_due) {
            calls.extend((0..JOBS.len()).map(|job| start(addresses, dir, job, period, host)));
        }
        let mut is_done = due.is_empty();
        for call in &mut calls {
            if call.process.ended().is_none() {
                is_done = false;
                if hosts(dir, call.job, "hang", call.period) == [call.host] {
                    call.process.kill();
                }
            }
        }
        is_done.then_some(())
    });
    calls
}

#[test]
#[ignore = "needs libfaketime"]
fn every_period_is_completed_and_none_runs_again_after_its_record() {
    let mut cluster = Cluster::start(3);
    let (addresses, dir) = (addresses_of(&cluster), TempDir::new().expect("a directory"));
    let dir = dir.path();
    let await_start = |period| {
        let has_started = || !hosts(dir, "report", "start", period).is_empty();
        eventually("the period has begun", TIME_MAX, || {
            has_started().then_some(())
        });
    };
    let mut calls = thread::scope(|scope| {
        let calls = scope.spawn(|| schedule(&addresses, dir));
        // Each fault comes during a run, or just after it.
        await_start(0);
        let leader = cluster.settle();
        cluster.nodes[leader].kill();
        cluster.start_all();
        await_start(3);
        cluster.nodes.iter_mut().for_each(Server::kill);
        cluster.start_all();
        calls.join().expect("all calls end")
    });

    let is_warned = |call: &Call| call.process.log().contains(WRONG_CLOCK);
    assert!(calls.iter().any(is_warned), "no host was warned");
    for (job, flags) in JOBS {
        let log = fs::read_to_string(dir.join(job)).expect("it has run");
        assert!(log.contains("hang") && !log.contains("overlap"), "{log}");
        for period in 0..PERIODS {
            let starts = hosts(dir, job, "start", period);
            let id = FIRST_PERIOD + period;
            let record = ran("once", &addresses, &format!("--show --id {id} {job}")).1;
            let seen = format!("{job}, period {period}: {record:?}\n{log}");
            if flags.is_empty() {
                let last = starts.last().expect("it has started");
                assert_eq!(hosts(dir, job, "end", period).last(), Some(last), "{seen}");
                assert_eq!(record, format!("{job}@{id} host-{last} ok\n"), "{seen}");
            } else {
                assert!(starts.len() <= 1 && !record.is_empty(), "{seen}");
            }
            // A runner that exits with 0 has written the record, so it must be the last.
            for call in calls
                .iter_mut()
                .filter(|it| (it.job, it.period) == (job, period))
            {
                let has_succeeded = call.process.ended().is_some_and(|status| status.success());
                if has_succeeded && starts.contains(&call.host) {
                    assert_eq!(starts.last(), Some(&call.host), "{seen}");
                } else if has_succeeded {
                    let log = call.process.log();
                    assert!(record.ends_with(" ok\n"), "{seen}");
                    let others = log.lines().filter(|line| !line.contains(WRONG_CLOCK));
                    assert_eq!(others.count(), 0, "{record}: {log}");
                }
            }
        }
    }
}
