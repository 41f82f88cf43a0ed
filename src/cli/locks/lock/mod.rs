//! `ticketing lock`: runs a command while holding a lock.
//!
//! Three processes, each with one duty. This one holds the lock: it talks to the servers, waits for
//! the grant, renews, and releases at the end. The `supervisor` ends the command before the lease
//! ends, and when this process is gone. `launch` becomes the command. `end_policy` computes the
//! times and `lifecycle` decides; neither reads a clock or sends a signal.
//!
//! Signals that this process gets are meant for the command. While it waits for the lock they end
//! the wait; afterwards the supervisor gets them and passes them on.
//!
//! **Process groups.** Without a terminal the command leads a group of its own, and a signal
//! reaches all of the group in one step. With a controlling terminal it stays in the group of this
//! process, as if it had been typed itself: it may read from the terminal, Ctrl-C, Ctrl-Z, `fg` and
//! `bg` work as usual, for the command and for the script around it. The terminal's signals then
//! reach the command directly and are not passed on again, unless it has left the group.
//!
//! **The exit code** is the command's, as shells report it, or one of [`exit`](crate::cli::exit);
//! `exit_code` decides which, from the answer to the release.

mod channel;
mod clock;
mod end_policy;
mod exit_code;
pub(in crate::cli) mod launch;
mod leftovers;
mod lifecycle;
mod nesting;
mod not_found;
mod process_table;
mod process_tree;
mod sessions;
mod shell;
mod shell_syntax;
mod shield;
mod stop_signal;
mod supervised;
pub(in crate::cli) mod supervisor;
mod wrappers;

use std::ffi::OsString;
use std::time::Duration;

use client::{Client, Error, Key, Loss, ReleaseOutcome, TicketSet};
use rustix::process::Signal;
use tokio::time::sleep;

pub(super) use self::channel::Ending;
pub(super) use self::clock::SharedInstant;
use self::end_policy::{EndPolicy, OnLeaseEnd, parse_max_hold, parse_seconds};
pub(super) use self::exit_code::CommandEnd;
use self::exit_code::{StopCause, exit_code};
use self::launch::CommandArgs;
use self::nesting::{HELD_VARIABLE, WantedLocks};
use self::supervised::SupervisedCommand;
use super::lock_request::{LockRequest, LockRequestArgs, Renewal, WaitStyle};
use crate::cli::admin_client::ADMIN_TOKEN_VARIABLE;
use crate::cli::connect::{AUTH_TOKEN_VARIABLE, ConnectArgs};
use crate::cli::diagnosis::obstacle;
use crate::cli::error::{CliError, exit_with};
use crate::cli::exit::EXIT_NOT_ACQUIRED;
use crate::cli::runtime::block_on;
use crate::cli::signals::Signals;

/// Longest time between two readings of the clock while a lock is kept after its command.
const KEEP_TICK: Duration = Duration::from_millis(200);

/// The arguments of `lock`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = crate::cli::exit::help())]
#[command(override_usage = "ticketing lock [OPTIONS] <KEY> (-c <LINE> | -- <COMMAND>...)")]
pub struct LockArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    request: LockRequestArgs,
    /// Fail if the server is too old to renew a lease. Any other server renews it without this flag
    #[arg(long)]
    renew: bool,
    #[command(flatten)]
    stop: StopArgs,
    /// Another lock to hold as well, up to 16 in all; the order does not matter
    #[arg(long, value_name = "KEY")]
    also: Vec<String>,
    /// Minimum time to hold the lock, even if the command exits sooner. This keeps a
    /// host with a slow clock from running the same job again
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    hold_at_least: Option<Duration>,
    /// Minimum time that the command needs. It does not start if less remains of --max-hold, or of
    /// a lease that the server is too old to renew [default: 0, or for such a lease half of what
    /// remains after the time to stop the command]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    work_budget: Option<Duration>,
    /// Check the arguments, the line's syntax, the connection and this identity's rights except
    /// `urgent`, and print the shell. Nothing is locked or started
    #[arg(long)]
    dry_run: bool,
    /// The lock's name. If it begins with a dash, write `-- KEY -- COMMAND`
    key: String,
    #[command(flatten)]
    command: CommandArgs,
}

/// The flags about stopping a command that is still running.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct StopArgs {
    /// Hold the lock for at most this long after the grant of the first key: seconds, or a
    /// duration such as 10m or 2h. The command is stopped in time, unless --on-lease-end is warn.
    /// Work that it starts through docker or ssh is not stopped, and needs a limit of its own
    #[arg(long, value_name = "DURATION", value_parser = parse_max_hold)]
    max_hold: Option<Duration>,
    /// Action to take if the command is still running when the lease is about to expire
    #[arg(long, value_enum, ignore_case = true, value_name = "WHAT",
          default_value_t = OnLeaseEnd::Term)]
    on_lease_end: OnLeaseEnd,
    /// Signal that asks the command to stop, when the lease is about to expire or this process gets
    /// TERM: TERM, INT, HUP, QUIT, USR1 or USR2. psql cancels its statement only on INT
    #[arg(long, value_name = "NAME", default_value = "TERM", value_parser = stop_signal::parse)]
    signal: Signal,
    /// Grace period between --signal and KILL [default: 5s, or a fifth of the lease if that
    /// is less]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    kill_after: Option<Duration>,
}

impl LockArgs {
    /// Returns the arguments of `lock --renew` for one key.
    pub(super) fn renewing(
        connect: ConnectArgs,
        request: LockRequestArgs,
        stop: StopArgs,
        key: String,
        command: CommandArgs,
    ) -> Self {
        Self {
            connect,
            request,
            renew: true,
            stop,
            also: Vec::new(),
            hold_at_least: None,
            work_budget: None,
            dry_run: false,
            key,
            command,
        }
    }

    /// Returns how long the lock is kept at the least.
    fn hold(&self) -> Duration {
        self.hold_at_least.unwrap_or_default()
    }

    /// Returns true if no flag asks for renewal, or needs more time than one lease has.
    fn can_do_without_renewal(&self) -> bool {
        !self.renew && self.stop.max_hold.is_none() && self.plain_budget().is_some()
    }

    fn renewal(&self) -> Renewal {
        match self.stop.on_lease_end {
            OnLeaseEnd::Term => Renewal::UntilExpired,
            OnLeaseEnd::Warn => Renewal::UntilRefused,
        }
    }

    fn policy(&self) -> EndPolicy {
        let lease = self.request.lease();
        let shortest = self
            .stop
            .max_hold
            .map_or(lease, |max_hold| max_hold.min(lease));
        EndPolicy::new(self.stop.on_lease_end, self.stop.kill_after, shortest)
    }

    /// Returns how much of the lease must be left when the grant arrives.
    fn budget(&self) -> Result<Duration, CliError> {
        let (lease, policy) = (self.request.lease(), self.policy());
        if let Some(max_hold) = self.stop.max_hold {
            let work = self.work_budget.unwrap_or_default();
            policy.check_max_hold(max_hold, work.max(self.hold()))?;
        }
        // Renewals provide the time for the work, so only its end must fit into a lease.
        policy.check_lease(lease)?;
        Ok(policy.end_duration())
    }

    /// Returns how much must be left of a lease that the server cannot renew, or `None` if the
    /// whole lease is too short.
    fn plain_budget(&self) -> Option<Duration> {
        self.policy()
            .plain_budget(self.request.lease(), self.work_budget, self.hold())
    }

    /// Checks that a plain lease in place of a renewed one has enough time left.
    fn check_lease_left(&self, tickets: &TicketSet) -> Result<(), CliError> {
        let left = tickets.remaining();
        match self.plain_budget() {
            Some(needed) if !tickets.is_renewed() && left < needed => Err(CliError::new(
                EXIT_NOT_ACQUIRED,
                format!(
                    "the command was not started: it needs {needed:.1?}, and {left:.1?} are \
                         left of a lease that this server cannot renew"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the wait for `--also` keys has left enough of `--max-hold`. A single key has all
    /// of it, which [`Self::budget`] has checked.
    fn check_hold_left(&self, tickets: &TicketSet) -> Result<(), CliError> {
        let work = self.work_budget.unwrap_or_default().max(self.hold());
        let needed = self.policy().end_duration() + work;
        match tickets.hold_remaining().filter(|_| !self.also.is_empty()) {
            Some(left) if left <= needed => Err(CliError::new(
                EXIT_NOT_ACQUIRED,
                format!(
                    "the command was not started: it needs {needed:.1?}, and the wait for the \
                     later keys left {left:.1?} of --max-hold"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Returns why the command was stopped, if it was.
    fn stop_cause(&self, tickets: &TicketSet) -> StopCause {
        // The supervisor counts from a little earlier.
        let stopping = self.policy().end_duration() + KEEP_TICK;
        match tickets.loss() {
            Some(Loss::Refused) => StopCause::Refused,
            _ if tickets
                .hold_remaining()
                .is_some_and(|left| left <= stopping) =>
            {
                StopCause::MaxHold
            }
            _ if !tickets.is_renewed() => StopCause::NotRenewable,
            _ => StopCause::NotRenewed,
        }
    }
}

/// Takes the lock, runs the command, releases.
pub fn run(args: &LockArgs) -> Result<(), CliError> {
    block_on(async {
        let mut job = LockedJob::new(args)?;
        let result = run_locked(args, &mut job).await;
        result.map_err(|error| job.note_ctrl_c(error))
    })
}

async fn run_locked(args: &LockArgs, job: &mut LockedJob<'_>) -> Result<(), CliError> {
    if args.dry_run {
        job.check_locks(WaitStyle::Interactive).await?;
        return job.end_dry_run(&format!("key {}", args.key));
    }
    let tickets = job.acquire(WaitStyle::Interactive).await?;
    let until = SharedInstant::now() + args.hold();
    let end = job.run_command(&tickets, &[]).await?;
    // A lock that may be lost is released at once, because only the reply decides the exit
    // code. So is one under which nothing was done.
    let may_be_lost =
        end.is_out_of_time() || end.lease_over.is_some() || end.cause == StopCause::Refused;
    let is_kept = end.ending != Ending::NotStarted && !may_be_lost;
    if is_kept
        && !keep(
            until,
            &tickets,
            end.interruption.is_some(),
            &mut job.signals,
        )
        .await
    {
        let _ = tickets.detach();
        return exit_with(end.code);
    }
    job.exit(end, &tickets.release().await)
}

/// The steps of a command under its locks, for `lock` and `once`.
pub(super) struct LockedJob<'a> {
    args: &'a LockArgs,
    /// The command's program and its arguments.
    words: Vec<OsString>,
    wanted: WantedLocks,
    budget: Duration,
    /// True if the command has exited with a code of its own choice.
    has_exited: bool,
    pub(super) client: Client,
    pub(super) signals: Signals,
}

impl<'a> LockedJob<'a> {
    /// Checks the arguments, and catches signals from now on.
    pub(super) fn new(args: &'a LockArgs) -> Result<Self, CliError> {
        let keys = args.request.names().parse_keys(&args.key, &args.also)?;
        let budget = args.budget()?;
        let words = args.command.words()?;
        let wanted = WantedLocks {
            keys,
            limit: args.request.limit(),
            addresses: args.connect.addresses()?,
        };
        // If the supervisor is killed, this process ends the command. Where it cannot, it fails
        // now, before it has used up an attempt at a run.
        process_tree::adopt_descendants()?;
        Ok(Self {
            args,
            words,
            wanted,
            budget,
            has_exited: false,
            client: args.connect.client()?,
            signals: Signals::listen()?,
        })
    }

    /// Returns the request for the locks, and the signals that end a wait for it.
    fn request<'s>(&'s mut self, style: WaitStyle<'s>) -> (LockRequest<'s>, &'s mut Signals) {
        let args = self.args;
        let request = LockRequest {
            flags: &args.request,
            connect: &args.connect,
            client: &self.client,
            keys: &self.wanted.keys,
            label: args.request.label(std::process::id(), None),
            budget: self.budget,
            renewal: args.renewal(),
            is_renewal_optional: args.can_do_without_renewal(),
            max_hold: args.stop.max_hold,
            held_by_parent: self.wanted.held_by_parent(),
            style,
        };
        (request, &mut self.signals)
    }

    /// Returns the refusal that [`Self::acquire`] would get, and locks nothing.
    pub(super) async fn check_locks(&mut self, style: WaitStyle<'_>) -> Result<(), CliError> {
        let (request, signals) = self.request(style);
        tokio::select! {
            biased;
            signal = signals.next() => Err(CliError::silent(signal.exit_code())),
            checked = request.dry_run() => checked,
        }
    }

    /// Checks that the command could start, and prints `name` and the shell.
    pub(super) fn end_dry_run(&self, name: &str) -> Result<(), CliError> {
        let shell = self.args.command.dry_run(&self.words)?;
        say!("{name}");
        say!("shell {shell}");
        Ok(())
    }

    /// Waits for the locks.
    pub(super) async fn acquire(&mut self, style: WaitStyle<'_>) -> Result<TicketSet, CliError> {
        let args = self.args;
        let (request, signals) = self.request(style);
        let tickets = request.acquire(signals).await?;
        if let Err(error) = args
            .check_lease_left(&tickets)
            .and(args.check_hold_left(&tickets))
        {
            // The reason for not starting is reported, not a failure to release.
            let _ = tickets.release().await;
            return Err(error);
        }
        Ok(tickets)
    }

    /// Runs the command with these additional variables, and waits until none of its processes
    /// is left.
    pub(super) async fn run_command(
        &mut self,
        tickets: &TicketSet,
        variables: &[(&str, Option<String>)],
    ) -> Result<CommandEnd, CliError> {
        let (args, granted) = (self.args, SharedInstant::now());
        let mut command =
            SupervisedCommand::new(tickets, args.policy(), args.stop.signal, &self.words)?;
        set_environment(&mut command.process, args, &self.wanted, tickets);
        set_or_remove(&mut command.process, variables);
        let ran = command.run(&args.key, &mut self.signals).await?;
        self.has_exited = ran.ending == Ending::Exited;
        let lease_end = ran.lease_end;
        let end = CommandEnd {
            code: ran.code,
            ending: ran.ending,
            interruption: ran.interruption,
            has_killed_leftovers: ran.has_killed_leftovers,
            held: granted.elapsed(),
            lease_over: lease_end.remaining().is_zero().then(|| lease_end.elapsed()),
            cause: args.stop_cause(tickets),
        };
        if (end.is_out_of_time() || end.lease_over.is_some())
            && end.cause == StopCause::NotRenewed
            && let Some(obstacle) = obstacle(&args.connect, &self.client)
        {
            complain!("the lease of {:?} was not renewed: {obstacle}", args.key);
        }
        Ok(end)
    }

    /// Returns the exit code that the command's end and the reply to the release give.
    pub(super) fn exit(
        &self,
        end: CommandEnd,
        released: &Result<ReleaseOutcome, Error>,
    ) -> Result<(), CliError> {
        let (code, line) = exit_code(&self.args.key, end, released);
        if let Some(line) = line {
            complain!("{line}");
        }
        exit_with(code)
    }

    /// Marks the final error if Ctrl-C has caused it. A command that handles INT keeps its exit
    /// code, even if that is 130.
    pub(super) fn note_ctrl_c(&mut self, error: CliError) -> CliError {
        match self.has_exited {
            true => error,
            false => self.signals.note_ctrl_c(error),
        }
    }
}

fn set_environment(
    process: &mut std::process::Command,
    args: &LockArgs,
    wanted: &WantedLocks,
    tickets: &TicketSet,
) {
    let keys: Vec<_> = wanted.keys.iter().map(Key::as_str).collect();
    let tokens = keys.iter().filter_map(|key| tickets.token(key));
    let tokens: Vec<_> = tokens.map(|token| token.to_string()).collect();
    process
        .env("TICKETING_KEY", keys[0])
        .env("TICKETING_TOKEN", &tokens[0])
        .env("TICKETING_KEYS", keys.join(" "))
        .env("TICKETING_TOKENS", tokens.join(" "))
        .env(
            "TICKETING_LEASE_SECONDS",
            args.request.lease().as_secs().to_string(),
        )
        .env(HELD_VARIABLE, wanted.variable())
        // The command, and all that it starts, needs the locks' tokens and no other.
        .env_remove(AUTH_TOKEN_VARIABLE)
        .env_remove(ADMIN_TOKEN_VARIABLE);
    let slot = |key: &Key| {
        let ticket = tickets.iter().find(|ticket| ticket.key() == key)?;
        Some(ticket.slot()?.to_string())
    };
    let slots: Option<Vec<_>> = wanted.keys.iter().map(slot).collect();
    let variables = [
        ("TICKETING_SLOT", slot(&wanted.keys[0])),
        ("TICKETING_SLOTS", slots.map(|slots| slots.join(" "))),
    ];
    set_or_remove(process, &variables);
}

/// Removes the variables without a value, so that the command does not get an enclosing one's.
fn set_or_remove(process: &mut std::process::Command, variables: &[(&str, Option<String>)]) {
    for (name, value) in variables {
        match value {
            Some(value) => process.env(name, value),
            None => process.env_remove(name),
        };
    }
}

/// Keeps the lock until then. Returns false if it is to be left to its lease, which a signal asks
/// for (this host goes down, say, and another one must not begin) or which is over already.
/// `is_stopping` says that such a signal came while the command ran.
async fn keep(
    until: SharedInstant,
    tickets: &TicketSet,
    is_stopping: bool,
    signals: &mut Signals,
) -> bool {
    while !until.remaining().is_zero() {
        if is_stopping || tickets.remaining().is_zero() {
            return false;
        }
        tokio::select! {
            // In short steps, as the timer stands still while the machine sleeps.
            () = sleep(until.remaining().min(KEEP_TICK)) => {}
            _ = signals.next() => return false,
        }
    }
    // The lease may have expired during the last step. The command had ended by then, but the
    // release of a lost ticket would count against it. A refusal still does.
    !tickets.remaining().is_zero() || tickets.loss() == Some(Loss::Refused)
}
