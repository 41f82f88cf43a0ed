//! `ticketing bench`: the reference workload, with its own check of exclusion.
//!
//! Many tasks share a few keys. Throughput under contention is bounded by the hand-over of a key,
//! which is what the default workload measures.

mod renewals;
mod report;
mod workload;

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::value_parser;
use client::Client;
use ticketing_server::input::duration::{Unit, counter};
use wire::LABEL_BYTES_MAX;

use crate::cli::connect::ConnectArgs;
use crate::cli::diagnosis::diagnose;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::format::FormatArgs;
use crate::cli::runtime::block_on;
use report::BenchReport;
use workload::Workload;

/// Most operations of a run, also with `--seconds`. The latencies of each take 12 bytes.
const OPERATIONS_MAX: u32 = 100_000_000;

/// The arguments of `bench`.
#[derive(clap::Args, Clone, Debug)]
pub struct BenchArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Number of locks to spread the operations over
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u32).range(1..=1_000_000))]
    keys: u32,
    /// Number of concurrent tasks
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u16).range(1..=10_000))]
    tasks: u16,
    /// Number of connections to each node, shared by the tasks
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=8192))]
    connections: u16,
    /// How long each lock is held: milliseconds, or a duration up to 10s
    #[arg(long, value_name = "MS", default_value_t = 0,
          value_parser = counter(Unit::Milliseconds, 0..=10_000))]
    hold_ms: u64,
    /// Percentage of acquires that try once instead of waiting
    #[arg(long, value_name = "PERCENT", default_value_t = 0,
          value_parser = value_parser!(u32).range(..=100))]
    tries: u32,
    /// Total number of acquires
    #[arg(long, default_value_t = 40_000,
          value_parser = value_parser!(u32).range(1..=i64::from(OPERATIONS_MAX)))]
    operations: u32,
    /// Run for this long instead of a fixed number of operations
    #[arg(long, value_name = "DURATION", conflicts_with = "operations",
          value_parser = counter(Unit::Seconds, 1..=u64::MAX))]
    seconds: Option<u64>,
    /// Warm-up time before measuring
    #[arg(long, value_name = "DURATION", default_value_t = 0,
          value_parser = counter(Unit::Seconds, 0..=u64::MAX))]
    warm_up: u64,
    /// The lease of each lock
    #[arg(long, value_name = "DURATION", default_value_t = 30,
          value_parser = counter(Unit::Seconds, 2..=wire::LEASE_SECONDS_MAX.into()))]
    lease: u64,
    /// The length of each holder's label
    #[arg(long, value_name = "BYTES", default_value_t = 0,
          value_parser = value_parser!(u8).range(..=LABEL_BYTES_MAX as i64))]
    label_bytes: u8,
    /// Hold all keys for --seconds and renew each at a third of its lease, instead of taking turns
    #[arg(long, requires = "seconds", conflicts_with_all = ["hold_ms", "tries"])]
    renew: bool,
    #[command(flatten)]
    format: FormatArgs,
}

/// Runs the workload and prints what it measured.
pub fn run(args: &BenchArgs) -> Result<(), CliError> {
    // On one thread: the tasks do next to nothing, and the servers need the other cores.
    block_on(bench(args))
}

async fn bench(args: &BenchArgs) -> Result<(), CliError> {
    let (operations, time) = match args.seconds {
        Some(seconds) => (OPERATIONS_MAX, Duration::from_secs(seconds)),
        None => (args.operations, Duration::MAX),
    };
    let hold = Duration::from_millis(args.hold_ms);
    let lease = Duration::from_secs(args.lease);
    let workload = Workload::new(args.keys, operations, args.tries, hold);
    let workload = Arc::new(workload.with_terms(lease, args.label_bytes.into()));
    let mut clients = Vec::new();
    // One after the other: a server limits the handshakes that are under way.
    for _ in 0..args.connections {
        let client = args.connect.client()?;
        if let Err(error) = workload.connect(&client).await {
            return Err(diagnose(&args.connect, &client, &error).await);
        }
        clients.push(client);
    }
    if args.renew {
        return hold_and_renew(args, &workload, &clients, time).await;
    }
    let tasks = || clients.iter().cycle().take(args.tasks.into());
    workload
        .run(tasks(), OPERATIONS_MAX, Duration::from_secs(args.warm_up))
        .await;
    let started = Instant::now();
    let results = workload.run(tasks(), operations, time).await;
    let report = BenchReport::new(&results, started.elapsed(), workload.violations());
    if args.format.is_json() {
        say!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        report.print(&format!("{} keys, {} tasks", args.keys, args.tasks));
    }
    exit_with(report.exit_code)
}

async fn hold_and_renew(
    args: &BenchArgs,
    workload: &Workload,
    clients: &[Client],
    time: Duration,
) -> Result<(), CliError> {
    let keys = (0..args.keys as usize).zip(clients.iter().cycle());
    let requests = keys.map(|(key, client)| workload.request(client, key, Duration::ZERO));
    let warm_up = Duration::from_secs(args.warm_up);
    let report = match renewals::run(requests, args.tasks.into(), warm_up, time).await {
        Ok(report) => report,
        Err(error) => return Err(diagnose(&args.connect, &clients[0], &error).await),
    };
    if args.format.is_json() {
        say!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        report.print();
    }
    exit_with(if report.lost == 0 { 0 } else { EXIT_FAILURE })
}
