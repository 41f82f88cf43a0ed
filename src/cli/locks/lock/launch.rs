//! The last step before the command: this process becomes it by `exec`, so that no shell and no
//! other process stands between the command and its supervisor.
//!
//! Fault answered: a command that starts although its lock is lost, because the machine slept or
//! was busy since the grant. So the lease is checked right before the `exec`: more must be left
//! than the end of the command takes. And the kernel is asked to kill this process when its parent,
//! the supervisor, is gone; the `exec` keeps that, except for a program with privileges of its own,
//! like sudo.
//!
//! A command may itself exit with 126 or 127. So this process tells the supervisor whether it has
//! become the command: `true` before the `exec`, and `false` if that returns.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

use super::channel::Channel;
use super::clock::SharedInstant;
use super::end_policy::{EndPolicy, parse_seconds};
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_CANNOT_EXECUTE, EXIT_FAILURE, EXIT_LEASE_OVER, EXIT_NOT_FOUND};

/// The subcommand's name.
pub(in crate::cli) const NAME: &str = "lock-launch";

/// A command with its arguments.
#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli::locks) struct CommandArgs {
    /// Command to run; TICKETING_KEY, TICKETING_TOKEN, TICKETING_SLOT, TICKETING_KEYS,
    /// TICKETING_TOKENS, TICKETING_SLOTS and TICKETING_LEASE_SECONDS are set for it
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub(super) command: Vec<OsString>,
}

/// The arguments of the launching process.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct LaunchArgs {
    /// The supervisor
    #[arg(long)]
    parent: i32,
    /// When the lease ends
    #[arg(long)]
    lease_end: SharedInstant,
    /// How much of the lease the end of the command takes
    #[arg(long, value_parser = parse_seconds)]
    end_duration: Duration,
    #[command(flatten)]
    command: CommandArgs,
}

impl LaunchArgs {
    /// The arguments for a child of the calling process.
    pub(super) fn new(policy: EndPolicy, lease_end: SharedInstant, command: &CommandArgs) -> Self {
        Self {
            parent: getpid().as_raw_nonzero().get(),
            lease_end,
            end_duration: policy.end_duration(),
            command: command.clone(),
        }
    }

    /// Returns the process to start.
    pub(super) fn into_process(self) -> Command {
        let mut process = own_binary("ticketing-lock-launch");
        process
            .arg(NAME)
            .args(["--parent", &self.parent.to_string()])
            .args(["--lease-end", &self.lease_end.to_string()])
            .args([
                "--end-duration",
                &self.end_duration.as_secs_f64().to_string(),
            ])
            .arg("--")
            .args(self.command.command);
        process
    }
}

/// Becomes the command; returns only if it can't.
pub(crate) fn run(args: &LaunchArgs) -> Result<(), CliError> {
    let asked = set_parent_process_death_signal(Some(Signal::KILL));
    // The supervisor may have ended before the kernel was asked.
    let parent = getppid().map(|parent| parent.as_raw_nonzero().get());
    if asked.is_err() || parent != Some(args.parent) {
        return Err(CliError::silent(EXIT_FAILURE));
    }
    let [program, arguments @ ..] = args.command.command.as_slice() else {
        return Err(CliError::silent(EXIT_FAILURE));
    };
    let (channel, stdin) = Channel::from_stdin()?;
    if args.lease_end.remaining() <= args.end_duration {
        return Err(CliError::silent(EXIT_LEASE_OVER));
    }
    channel.send(true);
    let error = Command::new(program).args(arguments).stdin(stdin).exec();
    channel.send(false);
    Err(refused(program, &error))
}

/// Returns this program as a process to start, even if its file was replaced meanwhile.
pub(super) fn own_binary(name: &str) -> Command {
    let mut process = Command::new("/proc/self/exe");
    process.arg0(name);
    process
}

fn refused(program: &OsString, error: &io::Error) -> CliError {
    let code = match error.kind() {
        io::ErrorKind::NotFound => EXIT_NOT_FOUND,
        _ => EXIT_CANNOT_EXECUTE,
    };
    CliError::new(code, format!("{}: {error}", program.display()))
}
