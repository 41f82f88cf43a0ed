//! The last step before the command: this process becomes it by `exec`, so that no shell and no
//! other process stands between the command and its supervisor.
//!
//! Handles: a command that starts although its lock is lost, because the machine slept or was busy
//! since the grant. So the lease is checked right before the `exec`: more must be left than the end
//! of the command takes. And the kernel is asked to kill this process when its parent, the
//! supervisor, is gone; the `exec` keeps that, except for a program with privileges of its own,
//! like sudo.
//!
//! A command may itself exit with 126 or 127. So this process tells the supervisor whether it has
//! become the command: `true` before the `exec`, and `false` if that returns.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

use super::channel::Channel;
use super::clock::SharedInstant;
use super::end_policy::{EndPolicy, parse_seconds};
use super::{not_found, shell};
use crate::cli::error::CliError;
use crate::cli::exit::{EXIT_CANNOT_EXECUTE, EXIT_FAILURE, EXIT_LEASE_OVER, EXIT_NOT_FOUND};
use crate::cli::own_binary::own_binary;

/// The subcommand's name.
pub(in crate::cli) const NAME: &str = "lock-launch";

/// A command with its arguments, or a line for the shell.
#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli::locks) struct CommandArgs {
    /// Run this line in place of COMMAND: with bash if SHELL names it or the line needs it, and
    /// otherwise with /bin/sh. Use it for a line with |, > or &&: outside the quotes, those also
    /// act if the command is not run. A line with a pipe must begin with `set -o pipefail;`, which
    /// selects bash, if every part must succeed, or `set +o pipefail;` if only the last counts. In
    /// a crontab, write \% for %
    #[arg(short = 'c', long = "command", value_name = "LINE", conflicts_with = "command",
          value_parser = OsStringValueParser::new().try_map(check_line))]
    line: Option<OsString>,
    /// Command to run, after `--`; TICKETING_KEY, TICKETING_TOKEN, TICKETING_SLOT, TICKETING_KEYS,
    /// TICKETING_TOKENS, TICKETING_SLOTS and TICKETING_LEASE_SECONDS are set for it
    #[arg(
        required_unless_present = "line",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<OsString>,
}

impl CommandArgs {
    /// Returns the program and its arguments. Refuses a line that could not report its failure.
    pub(super) fn words(&self) -> Result<Vec<OsString>, CliError> {
        match &self.line {
            Some(line) => shell::words(line).map_err(CliError::usage),
            // The parser keeps the second `--` of `-- KEY -- COMMAND`.
            None => Ok((self.command.strip_prefix(&["--".into()]))
                .unwrap_or(&self.command)
                .to_vec()),
        }
    }

    /// Checks that these [`Self::words`] could start now. Returns the shell, or `none`.
    pub(super) fn dry_run(&self, words: &[OsString]) -> Result<String, CliError> {
        let program = words.first().cloned().unwrap_or_default();
        not_found::check(&program).map_err(|error| refused(&program, &error))?;
        match self.line {
            Some(_) => shell::check_syntax(words).map(|()| program.display().to_string()),
            None => Ok("none".to_owned()),
        }
    }
}

/// Refuses a blank line, as from an unset variable. It would count as a successful run.
fn check_line(line: OsString) -> Result<OsString, &'static str> {
    match line.as_encoded_bytes().trim_ascii() {
        [] => Err("the line is empty"),
        _ => Ok(line),
    }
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
    /// The program and its arguments
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Returns a child of the calling process that gets these [`LaunchArgs`].
pub(super) fn process(
    policy: EndPolicy,
    lease_end: SharedInstant,
    command: &[OsString],
) -> Command {
    let end_duration = policy.end_duration().as_secs_f64();
    let mut process = own_binary("ticketing-lock-launch");
    process
        .arg(NAME)
        .args(["--parent", &getpid().as_raw_nonzero().to_string()])
        .args(["--lease-end", &lease_end.to_string()])
        .args(["--end-duration", &end_duration.to_string()])
        .arg("--")
        .args(command);
    process
}

/// Becomes the command; returns only if it can't.
pub(crate) fn run(args: &LaunchArgs) -> Result<(), CliError> {
    let asked = set_parent_process_death_signal(Some(Signal::KILL));
    // The supervisor may have ended before the kernel was asked.
    let parent = getppid().map(|parent| parent.as_raw_nonzero().get());
    if asked.is_err() || parent != Some(args.parent) {
        return Err(CliError::silent(EXIT_FAILURE));
    }
    let [program, arguments @ ..] = args.command.as_slice() else {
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

fn refused(program: &OsString, error: &io::Error) -> CliError {
    let (code, hint) = match error.kind() {
        io::ErrorKind::NotFound => (EXIT_NOT_FOUND, not_found::hint(program)),
        _ => (EXIT_CANNOT_EXECUTE, None),
    };
    let hint = hint.map(|hint| format!(". {hint}")).unwrap_or_default();
    // A whole line in place of the program may contain a password.
    let name = program.to_string_lossy();
    let name = match name.split_once(char::is_whitespace) {
        Some((first, _)) if !Path::new(program).exists() => format!("{first} ...").into(),
        _ => name,
    };
    CliError::new(code, format!("{name}: {error}{hint}"))
}
