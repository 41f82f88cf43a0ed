//! Runs clusters of real nodes with real clients in one thread, in virtual time. The seed decides
//! everything, so a run that fails can be repeated step by step.
//!
//! A seed has a process of its own: tokio and the standard library keep numbers for as long as a
//! process runs, and a run depends on them.
//!
//! | module | has |
//! |---|---|
//! | `context` | the time, and the host that runs |
//! | `entropy` | the randomness of the operating system, from the seed |
//! | `wall_clock` | its wall clock, in virtual time |
//! | `network` | connections in memory, with what goes wrong with them |
//! | `process` | a runtime that can be paused and killed |
//! | `server`, `clients` | the real server and the real client in such a process |
//! | `durable` | what a power cut leaves of a node, compared with its votes and acknowledgements |
//! | `tokens` | the auth tokens, and the file from which official clients read theirs |
//! | `node` | a host that starts and stops a server |
//! | `settings` | what the seed decides |
//! | `cluster`, `faults` | all nodes, and what happens to them |
//! | `client_hosts` | the processes of clients, and what happens to them |
//! | `canaries` | clients that show whether a cluster can grant |
//! | `lost_state` | the answers that are not judged after a restore |
//! | `inspect` | promises that only the inside of nodes and disks shows |
//! | `run` | one run from its start to its verdict |
//! | `scenarios` | single faults, with limits on the time to recover |
//! | `trace` | the log of a run, with virtual time |

mod canaries;
mod client_hosts;
mod clients;
mod cluster;
mod context;
mod durable;
mod entropy;
mod faults;
mod inspect;
mod lost_state;
mod network;
mod node;
mod process;
mod run;
mod scenarios;
mod server;
mod settings;
mod tokens;
mod trace;
mod wall_clock;

use std::env;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use callers::Workload;
use clap::{Parser, ValueEnum as _};

use run::Report;
use scenarios::Scenario;
use settings::{Settings, WORKLOADS};

/// More than any run takes, on a machine that is busy with other things.
const STUCK_AFTER: Duration = Duration::from_secs(900);

/// The time between two kills or pauses of the runners of `--workload jobs`. What the seed draws
/// would spare them in most short runs.
const RUNNER_FAULT_PAUSE_MS: Range<u64> = 500..3_000;

/// The same for `--workload finishes` under named faults. Its runners should mostly outlive them.
const SPARED_PAUSE_MS: Range<u64> = 30_000..90_000;

/// Most violations of one run that are printed.
const PRINTED_MAX: usize = 5;

/// Runs clusters in virtual time, one a seed.
#[derive(Parser)]
struct Args {
    /// The one seed to run, in this process.
    #[arg(long)]
    seed: Option<u64>,
    /// Prints the log of the run, filtered like `RUST_LOG`.
    #[arg(long, num_args = 0..=1, default_missing_value = trace::FILTER, requires = "seed")]
    trace: Option<String>,
    /// Writes the verdict into this folder, with a timeline for a browser (`report.html`).
    #[arg(long, requires = "seed")]
    report: Option<PathBuf>,
    /// Has only these faults happen, in the place of those that the seed draws.
    #[arg(long, value_delimiter = ',', value_parser = faults::names())]
    faults: Vec<String>,
    /// Has all clients do this work, in the place of what the seed draws.
    #[arg(long, value_parser = parse_workload)]
    workload: Option<Workload>,
    /// The number of nodes, in the place of what the seed draws.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: Option<u8>,
    /// Has five hosts run the jobs of the workload `once` until so many periods have a record.
    #[arg(long, conflicts_with = "workload")]
    periods: Option<u64>,
    /// Runs one kind of fault, and checks the time to recover from it.
    #[arg(long, conflicts_with_all = ["faults", "workload", "nodes", "periods", "report"])]
    scenario: Option<Scenario>,
    /// The format version that nodes read before an update. Only `simulation-next` uses it.
    #[arg(long)]
    older_version: Option<u8>,
    /// Ends at the first seed that fails.
    #[arg(long, conflicts_with = "seed")]
    fail_fast: bool,
    /// Ends the faults of each run after eight seconds, unless it has periods.
    #[arg(long)]
    brief: bool,
    /// The seeds to run, from the first to before the last: `1..100`.
    #[arg(long, value_parser = parse_range, conflicts_with = "seed")]
    seeds: Option<Range<u64>>,
    /// Ends after so many minutes. Without seeds, they begin at a random one.
    #[arg(long)]
    minutes: Option<f64>,
}

impl Args {
    fn settings(&self, seed: u64) -> Settings {
        let mut settings = Settings::draw(seed);
        settings.faults.clone_from(&self.faults);
        settings.nodes = self.nodes.map_or(settings.nodes, usize::from);
        settings.older_version = self.older_version.unwrap_or(settings.older_version);
        if let Some(workload) = self.workload {
            settings.workloads = vec![workload];
        }
        if self.workload == Some(Workload::Jobs) {
            settings.client_pause_ms = RUNNER_FAULT_PAUSE_MS;
        }
        if self.workload == Some(Workload::Finishes) && !self.faults.is_empty() {
            (settings.fault_pause_ms, settings.client_pause_ms) = (1..1_000, SPARED_PAUSE_MS);
        }
        if let Some(periods) = self.periods {
            settings.with_periods(periods)
        } else if self.brief {
            settings.brief()
        } else {
            settings
        }
    }

    /// Returns the arguments that run one seed with the same settings.
    fn of_seed(&self, seed: u64) -> Vec<String> {
        let mut arguments = vec![format!("--seed={seed}")];
        arguments.extend(self.brief.then(|| "--brief".to_owned()));
        arguments.extend(self.nodes.map(|nodes| format!("--nodes={nodes}")));
        arguments.extend(self.periods.map(|periods| format!("--periods={periods}")));
        arguments.extend(self.older_version.map(|it| format!("--older-version={it}")));
        let scenario = self.scenario.and_then(|one| one.to_possible_value());
        arguments.extend(scenario.map(|one| format!("--scenario={}", one.get_name())));
        arguments.extend(self.faults.iter().map(|name| format!("--faults={name}")));
        arguments.extend(
            self.workload
                .map(|work| format!("--workload={}", work.name())),
        );
        arguments
    }
}

fn parse_workload(name: &str) -> Result<Workload, String> {
    let found = WORKLOADS.into_iter().find(|work| work.name() == name);
    found.ok_or_else(|| format!("one of {}", WORKLOADS.map(Workload::name).join(", ")))
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let parts = text
        .split_once("..")
        .ok_or("two numbers with `..` between")?;
    let number = |text: &str| {
        text.parse::<u64>()
            .map_err(|error| format!("{text:?}: {error}"))
    };
    Ok(number(parts.0)?..number(parts.1)?)
}

fn main() -> ExitCode {
    let args = Args::parse();
    let is_clean = match (args.seed, args.scenario) {
        (Some(seed), Some(scenario)) => run_scenario(seed, scenario, &args),
        (Some(seed), None) => run_seed(seed, &args),
        (None, _) => run_seeds(&args),
    };
    if is_clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs `simulate` with the randomness of the seed. Returns `None` if it panics.
fn in_new_thread<T: Send + 'static>(
    seed: u64,
    args: &Args,
    simulate: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    trace::start(args.trace.as_deref());
    end_if_stuck(seed);
    // The randomness of a thread must be set before anything in it has drawn some.
    let thread = thread::spawn(move || {
        entropy::seed(seed);
        wall_clock::simulate();
        simulate()
    });
    let result = thread.join().ok();
    if result.is_none() {
        println!("seed {seed}: panicked: {:?}", trace::panics());
    }
    result
}

/// Runs one seed of a scenario. Returns false if a limit was exceeded.
fn run_scenario(seed: u64, scenario: Scenario, args: &Args) -> bool {
    let Some(result) = in_new_thread(seed, args, move || scenario.run(seed)) else {
        return false;
    };
    match &result {
        Ok(ms) => println!("seed {seed}: {ms} ms"),
        Err(exceeded) => println!("seed {seed}: {exceeded}"),
    }
    has_no_panics() && result.is_ok()
}

/// Prints the panics of tasks, and returns true if there were none.
fn has_no_panics() -> bool {
    let panics = trace::panics();
    for panic in &panics {
        println!("  panic: {panic}");
    }
    panics.is_empty()
}

/// Runs one seed. Returns false if a promise was broken.
fn run_seed(seed: u64, args: &Args) -> bool {
    let (settings, repeat) = (args.settings(seed), repeat(seed, args));
    let Some(report) = in_new_thread(seed, args, move || run::run(&settings, repeat)) else {
        return false;
    };
    print(&report);
    if let Some(folder) = &args.report {
        let made = fs::create_dir_all(folder).map_err(|error| checker::Error(error.to_string()));
        if let Err(error) = made.and_then(|()| report.verdict.write(&report.history, folder)) {
            eprintln!("--report {}: {error}", folder.display());
            return false;
        }
    }
    has_no_panics() && report.verdict.violations.is_empty()
}

/// Ends the process when it takes much longer than any run: a task that never rests stops the time
/// of its host, and with it the run.
fn end_if_stuck(seed: u64) {
    thread::spawn(move || {
        thread::sleep(STUCK_AFTER);
        println!("seed {seed}: stuck");
        std::process::exit(3);
    });
}

/// Returns the command that repeats a run.
fn repeat(seed: u64, args: &Args) -> String {
    let program = env!("CARGO_BIN_NAME");
    format!("{program} {} --trace", args.of_seed(seed).join(" "))
}

fn print(report: &Report) {
    let (run, counts) = (&report.verdict.run, &report.verdict.counts);
    println!(
        "seed {}: {} nodes, {} s, {} faults, {} calls, {} grants, {} renewals, \
         {} sticky events, {} job events{}, {:016x}",
        run.seed,
        run.nodes,
        counts.seconds,
        report.history.faults.len(),
        counts.calls,
        counts.grants,
        counts.renewals,
        report.history.sticky.len(),
        report.history.once.len(),
        counts.judged.text(),
        report.fingerprint
    );
    for violation in report.verdict.violations.iter().take(PRINTED_MAX) {
        let (seconds, ms) = (
            violation.at / 1_000_000_000,
            violation.at / 1_000_000 % 1000,
        );
        println!(
            "  {} at {seconds}.{ms:03}: {}",
            violation.checker, violation.text
        );
    }
}

/// Runs seeds, one per core at a time. Returns false if one of them failed.
fn run_seeds(args: &Args) -> bool {
    let began = Instant::now();
    let time = args
        .minutes
        .map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    let seeds = args.seeds.clone().unwrap_or_else(|| {
        let first = fastrand::u64(..1 << 32);
        first..first + if time.is_some() { 1 << 32 } else { 1 }
    });
    let progress = Mutex::new(Progress {
        left: seeds,
        finished: 0,
        failed: Vec::new(),
    });
    let progress = || progress.lock().unwrap_or_else(PoisonError::into_inner);
    let next_seed = || {
        let mut progress = progress();
        let is_over = time.is_some_and(|time| began.elapsed() >= time)
            || (args.fail_fast && !progress.failed.is_empty());
        if is_over { None } else { progress.left.next() }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let is_clean = run_in_process(seed, args);
                    let mut progress = progress();
                    progress.finished += 1;
                    progress.failed.extend((!is_clean).then_some(seed));
                }
            });
        }
    });
    let Progress {
        finished, failed, ..
    } = &*progress();
    let seconds = began.elapsed().as_secs();
    println!(
        "{finished} seeds in {seconds} s, {} failed: {failed:?}",
        failed.len()
    );
    failed.is_empty()
}

/// The state of a run of several seeds.
struct Progress {
    left: Range<u64>,
    finished: u64,
    failed: Vec<u64>,
}

/// Runs one seed in a new process, and prints its output in one piece. Returns false if it failed.
fn run_in_process(seed: u64, args: &Args) -> bool {
    let program = env::current_exe().expect("a running program has a file");
    let mut command = Command::new(program);
    command.args(args.of_seed(seed));
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.expect("this program can be started");
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        text += &format!("  repeat with {} ({})\n", repeat(seed, args), output.status);
    }
    print!("{text}");
    output.status.success()
}
