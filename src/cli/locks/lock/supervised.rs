//! The job of `ticketing lock` while its command runs: it forwards signals and renewals to the
//! supervisor, and steps in if that has not ended the command when the lease does.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use client::{Loss, TicketSet};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::time::sleep;

use super::channel::{Channel, Ending, Report, Update};
use super::clock::SharedInstant;
use super::end_policy::{EndPolicy, OnLeaseEnd};
use super::leftovers::Leftovers;
use super::process_tree;
use super::supervisor;
use crate::cli::exit::{EXIT_FAILURE, EXIT_LEASE_OVER, signal_code};
use crate::cli::signals::{Received, Signals, stop_ignoring_children};

/// The longest time between two checks of a lease whose end only causes a warning. Timers stand
/// still while the machine sleeps.
const WARNING_TICK: Duration = Duration::from_secs(1);

/// A command that is about to run under its locks.
pub(super) struct SupervisedCommand<'a> {
    tickets: &'a TicketSet,
    policy: EndPolicy,
    /// The supervisor, not yet started.
    pub(super) process: Command,
    channel: Channel,
    lease_end: SharedInstant,
    in_job: bool,
}

/// How a command ended.
pub(super) struct SupervisedEnd {
    pub(super) code: u8,
    pub(super) ending: Ending,
    /// The first signal that has asked this process to stop meanwhile.
    pub(super) interruption: Option<Received>,
    /// True if processes outlasted the command, and were killed.
    pub(super) has_killed_leftovers: bool,
    /// The last end of the lease that was known.
    pub(super) lease_end: SharedInstant,
}

impl<'a> SupervisedCommand<'a> {
    pub(super) fn new(
        tickets: &'a TicketSet,
        policy: EndPolicy,
        signal: Signal,
        command: &[OsString],
    ) -> io::Result<Self> {
        let (lease_end, in_job) = (lease_end(tickets), has_terminal());
        let mut process = supervisor::process(policy, signal, lease_end, !in_job, command);
        let (channel, stdin) = Channel::open(io::stdin())?;
        process.stdin(stdin);
        Ok(Self {
            tickets,
            policy,
            process,
            channel,
            lease_end,
            in_job,
        })
    }

    /// Runs the command and waits until none of its processes is left.
    pub(super) async fn run(self, key: &str, signals: &mut Signals) -> io::Result<SupervisedEnd> {
        let (tickets, policy, mut lease_end) = (self.tickets, self.policy, self.lease_end);
        let announce = |lease_end: SharedInstant| self.channel.send(Update::LeaseEnd(lease_end));
        stop_ignoring_children()?;
        // A command that starts after Ctrl-C would never get it. So this still ends the wait.
        if let Some(signal) = signals.pending() {
            return Ok(SupervisedEnd {
                code: signal.exit_code(),
                ending: Ending::NotStarted,
                interruption: Some(signal),
                has_killed_leftovers: false,
                lease_end,
            });
        }
        let mut supervisor = tokio::process::Command::from(self.process).spawn()?;
        let (mut renewed, mut lost) = (Box::pin(tickets.renewed()), Box::pin(tickets.lost()));
        let mut last_resort = Box::pin(sleep(Duration::MAX));
        let mut awaited = Box::pin(self.channel.peek::<Leftovers>());
        let mut has_peeked = false;
        let (mut is_lost, mut interruption) = (false, None);
        // True if the end of the lease calls for a warning that has not been printed yet.
        let mut may_warn = policy.on_lease_end == OnLeaseEnd::Warn;
        loop {
            tokio::select! {
                biased;
                status = supervisor.wait() => {
                    let code = ended(status?, is_lost);
                    // Ctrl-C reaches the command directly, which may end before the signal is read.
                    while let Some(signal) = signals.pending() {
                        interruption = interruption.or(signal.asks_to_stop().then_some(signal));
                    }
                    // A supervisor that was killed has reported nothing.
                    let report = self.channel.newest().unwrap_or_else(|| Report {
                        ending: Ending::Stopped,
                        killed: Leftovers::default(),
                        survivors: process_tree::surviving_descendants(),
                    });
                    report_leftovers(&report, interruption.is_some());
                    return Ok(SupervisedEnd {
                        code,
                        ending: report.ending,
                        interruption,
                        has_killed_leftovers: report.killed.count > 0,
                        lease_end,
                    });
                }
                signal = signals.next() => {
                    interruption = interruption.or(signal.asks_to_stop().then_some(signal));
                    self.channel.send(match self.in_job && reached_job(&signal) {
                        true => Update::Typed(signal.signal),
                        false => Update::Forwarded(signal.signal),
                    });
                    // This only wakes the supervisor. But one that is still starting dies of it,
                    // so that the command does not start either.
                    send(&supervisor, signal.signal);
                }
                loss = &mut lost, if !is_lost => {
                    is_lost = true;
                    match (policy.on_lease_end, loss) {
                        // There was no warning, so the command gets TERM now and its usual time.
                        (OnLeaseEnd::Term, Loss::Refused) => {
                            let grace = policy.end_duration().min(lease_end.remaining());
                            announce(SharedInstant::now() + grace);
                            last_resort.set(sleep(grace));
                        }
                        (OnLeaseEnd::Term, _) => last_resort.set(sleep(Duration::ZERO)),
                        (OnLeaseEnd::Warn, Loss::Refused) => {
                            may_warn = false;
                            complain!(
                                "a renewal of {key:?} was refused and the command is still \
                                 running: others may hold the lock"
                            );
                        }
                        // Nothing is left of the lease, so the warning below is due.
                        (OnLeaseEnd::Warn, _) => {}
                    }
                }
                () = &mut renewed, if !is_lost => {
                    renewed.set(tickets.renewed());
                    let extended = self::lease_end(tickets);
                    // Nothing remains after a loss, or while another key still awaits its renewal.
                    if !tickets.remaining().is_zero() {
                        lease_end = extended;
                        announce(lease_end);
                        if policy.on_lease_end == OnLeaseEnd::Warn && !may_warn {
                            may_warn = true;
                            complain!("the lease of {key:?} was renewed: the lock was never lost");
                        }
                    }
                }
                () = sleep(tickets.remaining().min(WARNING_TICK)), if may_warn => {
                    if tickets.remaining().is_zero() {
                        may_warn = false;
                        complain!(
                            "the lease of {key:?} has expired and the command is still running: \
                             others may hold the lock"
                        );
                    }
                }
                programs = &mut awaited, if !has_peeked => {
                    has_peeked = true;
                    programs.inspect(Leftovers::report_awaited);
                }
                () = &mut last_resort => {
                    // The supervisor is stopped, or a process that it killed does not end.
                    send(&supervisor, Signal::KILL);
                    last_resort.set(sleep(Duration::MAX));
                }
            }
        }
    }
}

fn report_leftovers(report: &Report, is_stopping: bool) {
    // A command that was stopped gets a line and an exit code of its own.
    if report.ending != Ending::Stopped {
        report.killed.report_killed(is_stopping);
    }
    report.survivors.report_surviving();
}

fn lease_end(tickets: &TicketSet) -> SharedInstant {
    // In this order, so that the time in between makes the lease look shorter.
    let now = SharedInstant::now();
    now + tickets.remaining()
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
