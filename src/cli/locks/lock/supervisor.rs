//! The process between `ticketing lock` and its command. It ends the command in time and does
//! nothing else.
//!
//! Handles: `ticketing lock` is killed (`kill -9`, the OOM killer), stopped (Ctrl-Z, a debugger),
//! or stuck in its network, while the command works on. The end of the command must not depend on
//! any of that. So a process of its own sees to it, which knows the end of the lease and needs no
//! network. A renewal moves that end only if it is [announced](super::channel) in time. The
//! supervisor is the command's parent, and the reaper of all processes that the command starts
//! ([`process_tree`](super::process_tree)).
//!
//! - The kernel signals it when its own parent is gone (`PR_SET_PDEATHSIG`); it then kills
//!   everything.
//! - It is in a process group of its own, so that neither the terminal's Ctrl-Z nor a signal to the
//!   group of `ticketing lock` reaches it. A signal only wakes it: those for the command come
//!   through the channel.
//! - It never writes to the terminal, which could stop it; its parent does.
//! - If it is itself killed, the kernel kills the command's first process
//!   ([`launch`](super::launch)), and its parent adopts and kills the others.
//!
//! Limits: when both are killed in the same moment only the command's first process is certain to
//! end, not those that it has started. And both can be stopped at once.

use std::ffi::OsString;
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, getppid, set_parent_process_death_signal, setpgid};

use super::channel::{Channel, Ending, Report, Update};
use super::clock::SharedInstant;
use super::end_policy::{EndPolicy, OnLeaseEnd, parse_seconds};
use super::launch;
use super::leftovers::Leftovers;
use super::lifecycle::{CommandEffect, CommandEvent, Lifecycle};
use super::process_table::{Process, SUPERVISOR_NAME};
use super::process_tree::{ProcessTree, Scope};
use super::stop_signal;
use crate::cli::error::{CliError, exit_with};
use crate::cli::own_binary::own_binary;
use crate::cli::signals::{REQUESTS, wake_on};

/// The subcommand's name.
pub(in crate::cli) const NAME: &str = "lock-supervisor";

/// Longest time between two readings of the clock. The timer stands still while the machine sleeps
/// and the clock does not, so the end of a lease is seen this late after waking.
const TICK: Duration = Duration::from_millis(100);

/// The arguments of the supervisor.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct SupervisorArgs {
    /// The process that holds the lock
    #[arg(long)]
    parent: i32,
    /// When the lease ends
    #[arg(long)]
    lease_end: SharedInstant,
    /// The time from TERM to KILL
    #[arg(long, value_parser = parse_seconds)]
    kill_after: Duration,
    /// The signal that takes the place of TERM
    #[arg(long, value_parser = stop_signal::parse)]
    signal: Signal,
    /// The treatment of the command at the end of the lease
    #[arg(long)]
    on_lease_end: OnLeaseEnd,
    /// Gives the command a process group of its own
    #[arg(long)]
    own_group: bool,
    /// The program and its arguments
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Returns a child of the calling process that gets these [`SupervisorArgs`].
pub(super) fn process(
    policy: EndPolicy,
    signal: Signal,
    lease_end: SharedInstant,
    own_group: bool,
    command: &[OsString],
) -> Command {
    let mut process = own_binary("ticketing-lock-supervisor");
    process
        .arg(NAME)
        .args(["--parent", &getpid().as_raw_nonzero().to_string()])
        .args(["--lease-end", &lease_end.to_string()])
        .args(["--kill-after", &policy.kill_after.as_secs_f64().to_string()])
        .args(["--signal", &signal.as_raw().to_string()])
        .args(["--on-lease-end", policy.on_lease_end.name()]);
    if own_group {
        process.arg("--own-group");
    }
    process.arg("--").args(command);
    process
}

impl SupervisorArgs {
    fn policy(&self) -> EndPolicy {
        EndPolicy {
            on_lease_end: self.on_lease_end,
            kill_after: self.kill_after,
        }
    }
}

/// Starts the command and supervises it to its end.
pub(crate) fn run(args: &SupervisorArgs) -> Result<(), CliError> {
    // A supervisor that fails must end as if it had been killed: then its parent ends the command.
    // The exit code of a panic could as well be the command's.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    let mut supervisor = Supervisor::start(args)
        .map_err(|error| CliError::failure(format!("the command can't be supervised: {error}")))?;
    let code = supervisor.supervise();
    supervisor.to_parent.send(Report {
        ending: supervisor.ending(),
        killed: supervisor.killed,
        survivors: supervisor.survivors,
    });
    exit_with(code)
}

struct Supervisor {
    parent: Option<Pid>,
    processes: ProcessTree,
    lifecycle: Lifecycle,
    stop_signal: Signal,
    started: SharedInstant,
    /// The exit code of the first process, until the lifecycle gets it.
    ended: Option<u8>,
    has_named_leaders: bool,
    woken: Receiver<()>,
    to_parent: Channel,
    to_launch: Channel,
    killed: Leftovers,
    survivors: Leftovers,
}

impl Supervisor {
    fn start(args: &SupervisorArgs) -> std::io::Result<Self> {
        // The signal only wakes this process, which then checks its parent itself. It is the one
        // that children send, since a parent can't pass on that it is ignored.
        set_parent_process_death_signal(Some(Signal::CHILD))?;
        // Only an enclosing `lock` needs the name, so a failure is no reason not to start.
        let _ = rustix::thread::set_name(SUPERVISOR_NAME);
        stop_signal::stop_ignoring(args.signal)?;
        let (wake, woken) = sync_channel(1);
        // A Ctrl-Z that comes before this process has a group of its own would stop it, and with it
        // the lease's end. One that is caught does not; the command starts with the default again.
        let others = [Signal::CHILD, Signal::TSTP];
        let signals_heard: Vec<_> = REQUESTS.into_iter().chain(others).collect();
        wake_on(&signals_heard, move || {
            // A full queue wakes it too.
            let _ = wake.try_send(());
        })?;
        let started = SharedInstant::now();
        let lifecycle = Lifecycle::new(&args.policy(), args.lease_end.remaining());
        let (to_parent, stdin) = Channel::from_stdin()?;
        let (to_launch, stdin) = Channel::open(stdin)?;
        let mut launch = launch::process(args.policy(), args.lease_end, &args.command);
        launch.stdin(stdin);
        let processes = ProcessTree::start(launch, args.own_group)?;
        // Not before: a command without a group of its own must start in that of `ticketing lock`,
        // else a Ctrl-C might miss it.
        setpgid(None, None)?;
        Ok(Self {
            parent: Pid::from_raw(args.parent),
            processes,
            lifecycle,
            stop_signal: args.signal,
            started,
            ended: None,
            has_named_leaders: false,
            woken,
            to_parent,
            to_launch,
            killed: Leftovers::default(),
            survivors: Leftovers::default(),
        })
    }

    /// Returns how the command ended, once it has.
    fn ending(&self) -> Ending {
        if self.to_launch.newest() != Some(true) {
            Ending::NotStarted
        } else if self.lifecycle.was_stopped() {
            Ending::Stopped
        } else if self.processes.was_signalled() {
            Ending::Signalled
        } else {
            Ending::Exited
        }
    }

    fn supervise(&mut self) -> u8 {
        loop {
            if let Some(code) = self.observe() {
                return code;
            }
            if self.woken.recv_timeout(TICK) == Err(RecvTimeoutError::Disconnected) {
                thread::sleep(TICK);
            }
        }
    }

    /// Handles all that can be observed now; returns the exit code at the end.
    fn observe(&mut self) -> Option<u8> {
        if getppid() != self.parent
            && let Some(code) = self.handle(CommandEvent::Orphaned)
        {
            return Some(code);
        }
        for update in self.to_parent.receive() {
            match update {
                Update::LeaseEnd(lease_end) => {
                    // In this order, so that the time in between makes the lease look shorter.
                    let now = self.started.elapsed();
                    self.lifecycle.set_lease_end(now + lease_end.remaining());
                }
                Update::Typed(signal) => {
                    self.processes.note_signal(signal);
                    self.processes.signal_if_missed(signal);
                }
                Update::Forwarded(signal) => {
                    self.handle(CommandEvent::Signal(signal));
                }
            }
        }
        self.ended = self.processes.reap().or(self.ended);
        // The shell of `-c` dies of TERM at once. The program under it must still get its time.
        let leaders = self.processes.leaders();
        if self.lifecycle.is_deferring() && !leaders.is_empty() {
            self.name_leaders(&leaders);
        } else if let Some(code) = self.ended.take() {
            self.handle(CommandEvent::Ended(code));
        }
        self.processes.poll();
        let allows_shields = self.lifecycle.allows_shields(self.started.elapsed());
        self.processes.send_delayed_term(allows_shields);
        if self.lifecycle.has_ended() {
            self.processes
                .stop_abandoned_work(self.scope(), self.stop_signal);
            let others = CommandEvent::OthersRun(self.processes.has_members());
            if let Some(code) = self.handle(others) {
                return Some(code);
            }
            if self.lifecycle.is_deferring() && self.processes.runs_in(Scope::OtherSessions) {
                let is_alone = !self.processes.runs_in(Scope::OwnSession);
                return self.handle(CommandEvent::WorkWaits { is_alone });
            }
        }
        self.handle(CommandEvent::Tick)
    }

    /// Reports once which programs delay a slow shutdown. While the first process runs, the wait is
    /// no surprise, and a second TERM need not end it.
    fn name_leaders(&mut self, leaders: &[Process]) {
        let is_due = self.ended.is_some() && self.lifecycle.is_slow(self.started.elapsed());
        if is_due && !self.has_named_leaders {
            self.has_named_leaders = true;
            self.to_parent.send(Leftovers::new(leaders));
        }
    }

    /// Returns the members that may get a signal now.
    fn scope(&self) -> Scope {
        match self.lifecycle.is_deferring() {
            true => Scope::OwnSession,
            false => Scope::All,
        }
    }

    /// Applies the effect of one event; returns the exit code at the end.
    fn handle(&mut self, event: CommandEvent) -> Option<u8> {
        match self.lifecycle.step(self.started.elapsed(), event)? {
            CommandEffect::PassOn(signal) => {
                self.processes.note_signal(signal);
                let scope = self.scope();
                if signal == Signal::TERM {
                    self.processes.include_work();
                    self.processes.note_wrappers();
                    self.processes.note_leaders(self.stop_signal);
                    self.processes.signal(scope, self.stop_signal);
                } else {
                    self.processes.signal(scope, signal);
                }
                None
            }
            CommandEffect::TerminateWork => {
                // The work has continued, and may have started more.
                self.processes.include_work();
                self.processes
                    .signal(Scope::OtherSessions, self.stop_signal);
                None
            }
            CommandEffect::Terminate => {
                self.processes.include_work();
                self.processes.signal(Scope::All, self.stop_signal);
                // A stopped process can't act on it.
                self.processes.signal(Scope::All, Signal::CONT);
                None
            }
            CommandEffect::KillAll(code) => {
                self.processes.kill_all();
                self.survivors = self.processes.survivors();
                Some(code)
            }
            CommandEffect::KillOthers(code) => {
                self.killed = self.processes.kill_members();
                self.survivors = self.processes.survivors();
                Some(code)
            }
            CommandEffect::Exit(code) => Some(code),
        }
    }
}
