//! Breaks real clusters of the Ticketing binary, records what clients saw, and judges it.
//!
//! ```text
//!  workload ── clients ──► nodes ◄── nemesis
//!                 │          ▲          │
//!                 ▼          │          ▼
//!          history.jsonl ◄── monitor ◄──┘
//!                 │
//!                 ▼
//!              checker ──► report: verdict, timelines, exit code
//! ```
//!
//! It sees the service as a user does: client, processes, network. It never names the server's
//! consensus or storage. docs/internals/FAULTS.md says how to use it.
//!
//! In order of reading:
//!
//! 1. The crate [`checker`]: what is written down of a run, the promises that it is held against,
//!    and the verdict. Everything else writes histories or reads them.
//! 2. The crate `workload`: what clients do, as plain data. The crate [`callers`] carries it out,
//!    over the connections of [`dial`]; [`client_process`] is a client that can be stopped.
//! 3. [`nemesis`]: what goes wrong, and when.
//! 4. [`cluster`]: the nodes, with their disks and clocks; [`network`]: their hosts and links;
//!    [`monitor`] and [`admin`]: who leads, and what nodes say of themselves.
//! 5. [`run`]: puts all of that together for `jepsen run`.
//! 6. [`power`]: `jepsen power`, which cuts the power of whole clusters.
//!
//! [`launch`], [`credentials`] and [`command`] are small things that several need.
//!
//! Exit codes: 0 valid and clean, 1 a promise was broken, 2 the run shows nothing (or could not be
//! done).

mod admin;
mod client_process;
mod cluster;
mod command;
mod credentials;
mod dial;
mod launch;
mod monitor;
mod nemesis;
mod network;
mod power;
mod run;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use checker::Error;
use checker::history::History;
use checker::report::{Judgement, Verdict};
use network::{decoy, delay};

/// Breaks real clusters, records what clients saw, and judges it.
#[derive(Parser)]
#[command(name = "jepsen", disable_help_subcommand = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run workloads against a cluster under faults, and judge what came of it
    Run(run::RunArgs),
    /// Judge a stored history again
    Check {
        /// A history, as a run has left it
        file: PathBuf,
    },
    /// Cut the power of whole clusters, and see what comes back
    Power(power::PowerArgs),
    /// Make the calls that the standard input says; started by `run`
    #[command(hide = true)]
    Client(client_process::ClientArgs),
    /// Accept connections in the place of a node and close them; started by `run`
    #[command(hide = true)]
    Decoy(decoy::DecoyArgs),
    /// Hold the packets of a netfilter queue back; started by `run`
    #[command(hide = true)]
    Delay(delay::DelayArgs),
}

fn main() -> ExitCode {
    support::tls::install_crypto_provider();
    let line = match CommandLine::try_parse() {
        Ok(line) => line,
        Err(error) => {
            // A closed standard output is the reader's choice.
            let _ = error.print();
            let code = if error.use_stderr() {
                Judgement::Invalid.exit_code()
            } else {
                0
            };
            return ExitCode::from(code);
        }
    };
    let judged = match line.command {
        Command::Run(args) => run::run(&args),
        Command::Check { file } => check(&file),
        Command::Power(args) => power::run(&args),
        Command::Client(args) => client_process::run(&args).map(|()| Judgement::Clean),
        Command::Decoy(args) => decoy::run(&args)
            .map(|()| Judgement::Clean)
            .map_err(|error| Error::of("listening in the place of a node", error)),
        Command::Delay(args) => delay::run(&args)
            .map(|()| Judgement::Clean)
            .map_err(|error| Error::of("delaying packets", error)),
    };
    match judged {
        Ok(judgement) => ExitCode::from(judgement.exit_code()),
        Err(error) => {
            eprintln!("jepsen: {error}");
            ExitCode::from(Judgement::Invalid.exit_code())
        }
    }
}

/// Judges a stored history again.
fn check(file: &Path) -> Result<Judgement, Error> {
    let history = History::read(file)?;
    let verdict = Verdict::new(&history);
    print!("{}", verdict.text());
    Ok(verdict.judgement)
}
