//! The arguments of `once`.

use std::time::{Duration, UNIX_EPOCH};

use clap::ArgGroup;
use client::{FOREVER, Label, Once, RunOutcome};
use ticketing_server::schedule::NamedRun;
use wire::{ATTEMPTS_MAX, GRACE_SECONDS_MAX};

use super::naming::NamingArgs;
use super::notices;
use crate::cli::connect::ConnectArgs;
use crate::cli::format::FormatArgs;
use crate::cli::locks::durations::{parse_wait, parse_whole};
use crate::cli::locks::lock::StopArgs;
use crate::cli::locks::lock::launch::CommandArgs;
use crate::cli::locks::lock_request::CommonLockArgs;

/// The arguments of `once`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
#[command(override_usage = "ticketing once [OPTIONS] <KEY> [-c <LINE> | -- <COMMAND>...]")]
#[command(group(ArgGroup::new("operator").args(["show", "forget"])))]
#[command(mut_arg("command", |command| {
    command.required_unless_present("operator").conflicts_with("operator")
        .help("Command to run, after `--`; it gets the run's id in TICKETING_RUN, \
               TICKETING_ATTEMPT, TICKETING_LAST_SUCCESS, and the variables of `lock`")
}))]
#[command(mut_arg("line", |line| line.conflicts_with("operator")))]
// This flag does not apply to a skip, so the help leaves out its misleading alias.
#[command(mut_arg("conflict_exit_code", |code| code.visible_alias(None).alias("skip-code")))]
#[command(mut_arg("output", |output| output.requires("show").help("Output format of --show")))]
#[command(mut_arg("json", |json| json.requires("show")))]
pub struct OnceArgs {
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
    #[command(flatten)]
    pub(super) naming: NamingArgs,
    /// How late the next run may begin before `ticketing jobs` and the alerts report the job as
    /// overdue. It is due at the next tick, or at the end of the next period [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_grace, conflicts_with = "id")]
    grace: Option<Duration>,
    /// Leave a run that fails unrecorded, so that the next caller runs the command again
    #[arg(long, conflicts_with = "at_most_once")]
    pub(super) retry_failed: bool,
    /// Record the run before the command starts, so that no one takes over if this host dies
    #[arg(long)]
    pub(super) at_most_once: bool,
    /// Start the run at most N times on all hosts together, 1 to 1000: after a crash, and with
    /// --retry-failed after a failure
    #[arg(long, value_name = "N", conflicts_with = "at_most_once",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(ATTEMPTS_MAX)))]
    pub(super) max_attempts: Option<u16>,
    /// How long to wait while another run holds the key: seconds, a duration, or `forever`
    /// [default: until the next tick, one period with --per, or forever with --id]
    #[arg(long, value_name = "DURATION", value_parser = parse_wait)]
    pub(super) wait: Option<Duration>,
    #[command(flatten)]
    pub(super) common: CommonLockArgs,
    #[command(flatten)]
    pub(super) stop: StopArgs,
    /// Print who ran the job and how it ended. Without --schedule, --per or --id, list all its
    /// records through the admin endpoints in TICKETING_ADMIN_ADDRS
    #[arg(long)]
    pub(super) show: bool,
    #[command(flatten)]
    pub(super) format: FormatArgs,
    /// Delete the run's record, so that the next caller runs the command again
    #[arg(long)]
    pub(super) forget: bool,
    /// Check the arguments, the line's syntax, the connection and this identity's rights, and print
    /// the run's name and the shell. Nothing is locked, recorded or started
    #[arg(long, conflicts_with = "operator")]
    pub(super) dry_run: bool,
    /// The job's name, which is also the key of its lock. If it begins with a dash, write
    /// `-- KEY -- COMMAND`
    pub(super) key: String,
    #[command(flatten)]
    pub(super) command: CommandArgs,
}

impl OnceArgs {
    /// Returns the options of the begin.
    pub(super) fn describe(&self, run: &NamedRun, label: &Label) -> Once {
        let mut once = Once::id(&run.id)
            .remember(run.remember)
            .wait(run.wait.unwrap_or(FOREVER))
            .label(label.as_str());
        if let Some(due) = run.due {
            once = once.due(UNIX_EPOCH + Duration::from_secs(due));
            if let Some(grace) = self.grace {
                once = once.grace(grace);
            }
        }
        if let Some(ticks) = run.ticks {
            once = once.ticks(ticks, run.late);
        }
        match self.max_attempts {
            Some(attempts) => once.max_attempts(attempts),
            None if self.at_most_once => once.at_most_once(),
            None => once,
        }
    }

    /// Reports a run that has begun, and that this caller does not record as ended.
    pub(super) fn report_unfinished(&self, run: &client::Run, state: RunOutcome) {
        match self.max_attempts {
            // A cluster that does not count attempts accepts only a limit of 1.
            Some(max) => notices::attempt_used(&self.key, &run.id, run.attempt.unwrap_or(1), max),
            None => notices::unfinished(&self.key, &run.id, self.at_most_once.then_some(state)),
        }
    }
}

fn parse_grace(text: &str) -> Result<Duration, String> {
    let grace = parse_whole(text)?;
    if grace.as_secs() > GRACE_SECONDS_MAX.into() {
        return Err("it must be at most 366 days".to_owned());
    }
    Ok(grace)
}
