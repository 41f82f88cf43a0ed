//! `ticketing lock`: runs a command while holding a lock.
//!
//! Three processes, each with one duty. This one holds the lock: it talks to the servers, waits for
//! the grant, and releases at the end. The `supervisor` ends the command before the lease ends, and
//! when this process is gone. `launch` becomes the command. `end_policy` computes the times and
//! `lifecycle` decides; neither reads a clock or sends a signal.
//!
//! Signals that this process gets are meant for the command. While it waits for the lock they end
//! the wait; afterwards the supervisor gets them and passes them on.
//!
//! **Process groups.** Without a terminal the command leads a group of its own, and a signal
//! reaches all of the group in one step. With a controlling terminal it stays in the group of this
//! process, as if it had been typed itself: it may read from the terminal, Ctrl-C, Ctrl-Z, `fg` and
//! `bg` work as usual, for the command and for the script around it. The terminal's signals then
//! reach the command directly and are not passed on again.
//!
//! **The exit code** is the command's, as shells report it, or one of [`exit`](super::exit);
//! `exit_code` decides which, from the answer to the release.

mod clock;
mod end_policy;
mod exit_code;
pub(super) mod launch;
mod lifecycle;
mod process_table;
mod process_tree;
pub(super) mod supervisor;

use std::fs::File;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use client::Ticket;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::time::sleep;

use self::clock::SharedInstant;
use self::end_policy::{EndPolicy, OnLeaseEnd, hold_budget, parse_seconds};
use self::exit_code::{CommandEnd, exit_code};
use self::launch::CommandArgs;
use self::supervisor::SupervisorArgs;
use super::admin_client::ADMIN_TOKEN_VARIABLE;
use super::connect::{AUTH_TOKEN_VARIABLE, ConnectArgs};
use super::exit::{
    EXIT_CANNOT_EXECUTE, EXIT_FAILURE, EXIT_LEASE_OVER, EXIT_NOT_FOUND, signal_code,
};
use super::lock_request::LockRequestArgs;
use super::run::{block_on, or_usage};
use super::signals::{Received, Signals, stop_ignoring_children};

/// Longest time between two readings of the clock while a lock is kept after its command.
const KEEP_TICK: Duration = Duration::from_millis(200);

/// The arguments of `lock`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = super::exit::help())]
pub struct LockArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    request: LockRequestArgs,
    /// The treatment of a command that still runs when the lease is about to end
    #[arg(long, value_enum, ignore_case = true, value_name = "WHAT",
          default_value_t = OnLeaseEnd::Term)]
    on_lease_end: OnLeaseEnd,
    /// How long a command that was told to end has until it is killed, in seconds [default: 5, or a
    /// fifth of the lease if that is less]
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    kill_after: Option<Duration>,
    /// How long the lock is kept at the least, in seconds, however short the command is: the same
    /// job on a host whose clock is late then finds it taken
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    hold_at_least: Option<Duration>,
    /// How long the command needs at the least, in seconds: a lock that comes too late for that is
    /// given back, and the command is not started [default: half of what lease and end leave]
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    work_budget: Option<Duration>,
    /// The lock's name
    key: String,
    #[command(flatten)]
    command: CommandArgs,
}

impl LockArgs {
    /// Returns how long the lock is kept at the least.
    fn hold(&self) -> Duration {
        self.hold_at_least.unwrap_or_default()
    }
}

/// Takes the lock, runs the command, releases; returns the exit code.
pub fn run(args: &LockArgs) -> u8 {
    let lease = args.request.lease();
    let policy = EndPolicy::new(args.on_lease_end, args.kill_after, lease);
    let budget = policy.budget(lease, args.work_budget);
    let budget = budget.and_then(|work| Ok(work.max(hold_budget(lease, args.hold())?)));
    match or_usage(budget) {
        Ok(budget) => block_on(run_locked(args, policy, budget)),
        Err(code) => code,
    }
}

async fn run_locked(args: &LockArgs, policy: EndPolicy, budget: Duration) -> io::Result<u8> {
    let client = match or_usage(args.connect.client()) {
        Ok(client) => client,
        Err(code) => return Ok(code),
    };
    let mut signals = Signals::listen()?;
    let ticket = args
        .request
        .acquire(&args.connect, &client, &args.key, budget, &mut signals);
    let ticket = match ticket.await {
        Ok(ticket) => ticket,
        Err(code) => return Ok(code),
    };
    let granted = SharedInstant::now();
    // In this order, so that the time in between makes the lease look shorter.
    let lease_end = granted + ticket.remaining();
    let (code, is_stopping) = supervised(args, policy, &ticket, lease_end, &mut signals).await?;
    let end = CommandEnd {
        code,
        held: granted.elapsed(),
        lease_over: lease_end.remaining().is_zero().then(|| lease_end.elapsed()),
    };
    let until = granted + args.hold();
    if was_started(end.code) && !keep(until, lease_end, is_stopping, &mut signals).await {
        let _ = ticket.detach();
        return Ok(end.code);
    }
    let released = ticket.release().await;
    let (code, line) = exit_code(&args.key, end, &released);
    if let Some(line) = line {
        complain!("{line}");
    }
    Ok(code)
}

/// True if the command may have done some of its work: a lock for nothing is not kept.
fn was_started(code: u8) -> bool {
    !matches!(code, EXIT_CANNOT_EXECUTE | EXIT_NOT_FOUND | EXIT_LEASE_OVER)
}

/// Keeps the lock until then. Returns false if it is to be left to its lease, which a signal asks
/// for (this host goes down, say, and another one must not begin) or which is over already.
/// `is_stopping` says that such a signal came while the command ran.
async fn keep(
    until: SharedInstant,
    lease_end: SharedInstant,
    is_stopping: bool,
    signals: &mut Signals,
) -> bool {
    while !until.remaining().is_zero() {
        if is_stopping || lease_end.remaining().is_zero() {
            return false;
        }
        tokio::select! {
            // In short steps, as the timer stands still while the machine sleeps.
            () = sleep(until.remaining().min(KEEP_TICK)) => {}
            _ = signals.next() => return false,
        }
    }
    true
}

/// Runs the command under the ticket and waits until none of its processes is left. Returns its
/// exit code, and true if a signal has asked this process to stop meanwhile.
async fn supervised(
    args: &LockArgs,
    policy: EndPolicy,
    ticket: &Ticket,
    lease_end: SharedInstant,
    signals: &mut Signals,
) -> io::Result<(u8, bool)> {
    let in_job = has_terminal();
    let process = SupervisorArgs::new(policy, lease_end, !in_job, &args.command);
    let mut process = process.into_process();
    process
        .env("TICKETING_KEY", &args.key)
        .env("TICKETING_TOKEN", ticket.token().to_string())
        .env(
            "TICKETING_LEASE_SECONDS",
            args.request.lease().as_secs().to_string(),
        )
        // The command, and all that it starts, needs the lock's token and no other.
        .env_remove(AUTH_TOKEN_VARIABLE)
        .env_remove(ADMIN_TOKEN_VARIABLE);
    stop_ignoring_children()?;
    // If the supervisor is killed, this process ends the command.
    process_tree::adopt_descendants()?;
    let mut supervisor = tokio::process::Command::from(process).spawn()?;
    let lease_over = ticket.lease_over();
    tokio::pin!(lease_over);
    let (mut is_over, mut is_stopping) = (false, false);
    loop {
        tokio::select! {
            biased;
            status = supervisor.wait() => return Ok((ended(status?, is_over), is_stopping)),
            signal = signals.next() => {
                is_stopping |= ![Signal::USR1, Signal::USR2].contains(&signal.signal);
                if !(in_job && reached_job(&signal)) {
                    send(&supervisor, signal.signal);
                }
            }
            () = &mut lease_over, if !is_over => {
                is_over = true;
                match policy.on_lease_end {
                    // The supervisor is stopped, or a process that it killed does not end.
                    OnLeaseEnd::Term => send(&supervisor, Signal::KILL),
                    OnLeaseEnd::Warn => complain!(
                        "the lease of {:?} is over and the command still runs: others may hold the \
                         lock",
                        args.key
                    ),
                }
            }
        }
    }
}

/// True if all of the job got the signal as well: a terminal sends the signals of its keys to the
/// whole job in the foreground. HUP, for a terminal that is gone, reaches only the leader of its
/// session, which this process may be.
fn reached_job(signal: &Received) -> bool {
    signal.by_kernel && signal.signal != Signal::HUP
}

/// Returns the exit code after the supervisor's end. If that was killed, kills the command first.
fn ended(status: ExitStatus, lease_is_over: bool) -> u8 {
    use std::os::unix::process::ExitStatusExt as _;
    if let Some(signal) = status.signal() {
        process_tree::kill_descendants();
        return if lease_is_over {
            EXIT_LEASE_OVER
        } else {
            signal_code(signal)
        };
    }
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.unwrap_or(EXIT_FAILURE)
}

fn send(supervisor: &Child, signal: Signal) {
    // The id is the supervisor's as long as it was not waited for.
    let id = supervisor.id().and_then(|id| i32::try_from(id).ok());
    if let Some(id) = id.and_then(Pid::from_raw) {
        // It may have ended just now, which the next wait finds out.
        let _ = kill_process(id, signal);
    }
}

/// True if this process has a controlling terminal.
fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}
