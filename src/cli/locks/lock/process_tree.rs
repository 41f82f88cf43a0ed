//! The process tree of one command: signalled together, and waited for to the last process.
//!
//! Handles: a process of the command that is still at work after the lock was given to another
//! client. A process group is not enough: `timeout` and shells with job control make groups of
//! their own. So this process is the *reaper of its descendants* (`PR_SET_CHILD_SUBREAPER`, see
//! <https://man7.org/linux/man-pages/man2/prctl.2.html>): a descendant that loses its parent
//! becomes our child, however it was started, so that none can end unseen. That all have ended is
//! not read from a table but known from the kernel: no child is left to wait for.
//!
//! Killing goes from the top: our children are killed and waited for, by which theirs become ours,
//! and so on until the kernel has no child to report. A killed process starts no other one, so this
//! ends. There is no bound on the rounds in which a process was killed: to give up would be to
//! report an end that has not come.
//!
//! [`sessions`](super::sessions) decides which descendants are *members*, and which are daemons.
//! [`shield`] decides which members get their TERM later.
//!
//! Limits: a process that changed its user (sudo) can't be signalled by ours unless we
//! are root; it is reported, and has to end by itself. One that is stuck in the kernel (a dead
//! network file system) ends when the kernel lets it, and is waited for.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, getpid, kill_process,
    kill_process_group, set_child_subreaper, test_kill_process, wait, waitid,
};

use super::clock::SharedInstant;
use super::leftovers::Leftovers;
use super::process_table::{self, Poller, Process};
use super::sessions::Sessions;
use super::shield::{self, Delayed, Shield, Shielded};
use super::wrappers;
use crate::cli::exit::{EXIT_FAILURE, signal_code};

/// Pause between two readings while processes act on a signal.
const READ_INTERVAL: Duration = Duration::from_millis(5);

/// How many readings of the table in a row must show no process: one whose parent ends while the
/// table is read has no parent of ours in that reading.
const EMPTY_READINGS: usize = 2;

/// The maximum time for all wrappers to pass a signal on. It is one tick of the supervisor, so that
/// a wrapper which stays busy cannot hold up a stop.
const RELAY_TIME_MAX: Duration = Duration::from_millis(100);

/// Makes this process the new parent of descendants that lose theirs.
pub(super) fn adopt_descendants() -> io::Result<()> {
    set_child_subreaper(Some(getpid())).map_err(|error| {
        io::Error::other(format!(
            "the command was not started: this system does not let a process become a child \
             subreaper (PR_SET_CHILD_SUBREAPER: {error}), which is needed to stop all of the \
             command's processes in time. Use Linux itself, without an emulator such as qemu-user \
             or a seccomp filter that blocks prctl"
        ))
    })
}

/// A selection of a command's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Those in the session in which it started, in one that its first process leads, or in those
    /// of its [`wrappers`].
    OwnSession,
    OtherSessions,
}

/// The processes of a command that this process started.
pub(super) struct ProcessTree {
    /// The first process of the command.
    root: Pid,
    /// True if it leads a process group of its own.
    leads_group: bool,
    /// Its exit code, once it was waited for; its id is not used again before.
    code: Option<u8>,
    /// True if a signal ended it.
    was_signalled: bool,
    started: SharedInstant,
    table: Poller,
    sessions: Sessions,
    /// The sessions of its wrappers, which stay its own when a wrapper has exited.
    wrapped: Vec<Pid>,
    delayed: Delayed,
    /// The members that lead their own shutdown after a forwarded TERM.
    leaders: Vec<Pid>,
}

impl ProcessTree {
    /// Starts the command, in a process group of its own or in ours. No other part of this process
    /// may wait for children.
    pub(super) fn start(mut command: Command, leads_group: bool) -> io::Result<Self> {
        use std::os::unix::process::CommandExt as _;
        adopt_descendants()?;
        // An unreadable table is an error now and not at the end of the lease. It has our session
        // even where its id is 0, which `getsid` takes for an error.
        let me = getpid();
        let mut table = Poller::default();
        let all = table.read()?;
        let own = all.into_iter().find(|process| process.pid == me);
        let own = own.ok_or(io::ErrorKind::NotFound)?;
        if leads_group {
            command.process_group(0);
        }
        Ok(Self {
            root: Pid::from_child(&command.spawn()?),
            leads_group,
            code: None,
            was_signalled: false,
            started: SharedInstant::now(),
            table,
            sessions: Sessions::new(own, !leads_group),
            wrapped: Vec::new(),
            delayed: Delayed::default(),
            leaders: Vec::new(),
        })
    }

    /// Waits for all children that have ended. Returns the exit code of the command's first process
    /// if that is among them.
    pub(super) fn reap(&mut self) -> Option<u8> {
        let mut code = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if Some(pid) == self.running_root() {
                self.was_signalled = status.signaled();
                code = Some(exit_code(status));
                self.code = code;
            }
        }
        // `sudo` and `script` pass Ctrl-C to a terminal of their own, so only the code shows it.
        if !self.leads_group && code == Some(signal_code(Signal::INT.as_raw())) {
            self.note_signal(Signal::INT);
        }
        code
    }

    /// True if a signal has ended the command's first process.
    pub(super) fn was_signalled(&self) -> bool {
        self.was_signalled
    }

    /// Keeps track of the command's sessions, if that is needed.
    pub(super) fn poll(&mut self) {
        if !self.sessions.needs_polling() {
            return;
        }
        // A quick reading may miss a process. So it decides neither that a session has ended, nor
        // what the command has left behind.
        let root = self.running_root();
        match root.and_then(|_| process_table::read_quickly()) {
            Some(all) if !self.sessions.would_forget(&all) => {
                self.sessions.observe(self.started.elapsed(), &all, root);
            }
            _ => self.read(),
        }
    }

    /// Notes what the command is waiting for, before it gets a signal that may end it.
    pub(super) fn note_signal(&mut self, signal: Signal) {
        let now = self.started.elapsed();
        self.read();
        self.sessions.note_signal(now, signal);
    }

    /// Makes the work that the command is waiting for a member, in whatever session it runs.
    pub(super) fn include_work(&mut self) {
        self.read();
        self.sessions.stop(self.started.elapsed());
    }

    /// Adds the members under the command's wrappers to [`Scope::OwnSession`].
    pub(super) fn note_wrappers(&mut self) {
        let is_own = |process: &Process| self.is_in(Scope::OwnSession, process);
        let mut found = wrappers::sessions(&self.sessions.members(), is_own);
        found.retain(|id| !self.wrapped.contains(id));
        self.wrapped.extend(found);
    }

    /// Notes the members that will [lead their shutdown](shield::leaders) once they get `signal`.
    pub(super) fn note_leaders(&mut self, signal: Signal) {
        // A TERM that is repeated at once finds the shell gone, and must not forget its program.
        if !self.leaders.is_empty() {
            return;
        }
        let mut members = self.sessions.members();
        members.retain(|it| self.is_in(Scope::OwnSession, it));
        let first = self.sessions.find(self.root);
        self.leaders = shield::leaders(&members, first, signal, shield_of);
    }

    /// Returns those of them that still run.
    pub(super) fn leaders(&mut self) -> Vec<Process> {
        let found = (self.leaders.iter()).filter_map(|&id| process_table::read_process(id));
        let running = Vec::from_iter(found.filter(|it| !it.is_zombie));
        self.leaders = running.iter().map(|it| it.pid).collect();
        running
    }

    /// Makes the work that the command has left behind because of a signal a member, and sends it
    /// `signal` if it is in `scope`.
    pub(super) fn stop_abandoned_work(&mut self, scope: Scope, signal: Signal) {
        let now = self.started.elapsed();
        if self.sessions.has_abandoned_work(now, self.code != Some(0)) {
            let work = self.sessions.stop(now);
            self.send_unless_shielded(work.clone(), scope, None, signal);
            self.send(&work, scope, None, Signal::CONT);
        }
    }

    /// Sends a signal to the members of the last reading: to the command's group in one step, so
    /// that no process that is just being started escapes, and to the others one by one.
    pub(super) fn signal(&mut self, scope: Scope, signal: Signal) {
        let group = self.own_group().filter(|_| scope != Scope::OtherSessions);
        self.send_unless_shielded(self.sessions.members(), scope, group, signal);
    }

    /// Sends the delayed TERM to the members that are no longer [shielded](shield), or to all of
    /// them unless shields `are_allowed`.
    pub(super) fn send_delayed_term(&mut self, are_allowed: bool) {
        (self.delayed).retain(|id| test_kill_process(id) != Err(Errno::SRCH));
        if self.delayed.is_empty() {
            return;
        }
        self.read();
        let shielded = match are_allowed {
            true => self.shielded(),
            false => Shielded::default(),
        };
        let due = self.delayed.take_due(&self.sessions.members(), &shielded);
        self.send(&due, Scope::All, None, Signal::TERM);
    }

    /// True if the last reading has a member in this scope.
    pub(super) fn runs_in(&self, scope: Scope) -> bool {
        (self.sessions.members().iter()).any(|it| self.is_in(scope, it))
    }

    /// Sends a signal of the terminal to a command that has left the terminal's foreground group,
    /// as `timeout` and `setsid` do.
    pub(super) fn signal_if_missed(&self, signal: Signal) {
        self.send(&[], Scope::All, self.own_group(), signal);
    }

    /// True while a member runs, or a process that may yet turn out to be one.
    pub(super) fn has_members(&mut self) -> bool {
        // Mostly there is no child, and the table is not read.
        has_children()
            && (0..EMPTY_READINGS).any(|_| {
                let now = self.started.elapsed();
                self.read();
                self.sessions.is_undecided(now) || !self.sessions.members().is_empty()
            })
    }

    /// Kills the members and waits for them.
    pub(super) fn kill_members(&mut self) -> Leftovers {
        if self.sessions.is_stopping() {
            // A cleanup may have started more work.
            self.include_work();
        }
        let is_member = |process: &Process| self.sessions.is_member(process);
        Leftovers::new(&kill_children(&mut self.table, is_member))
    }

    /// Kills all descendants and waits for them.
    pub(super) fn kill_all(&mut self) {
        // This works even where `/proc` shows the command in no way.
        self.send(&[], Scope::All, self.own_group(), Signal::KILL);
        if let Some(root) = self.running_root() {
            let _ = kill_process(root, Signal::KILL);
        }
        kill_children(&mut self.table, |_| true);
    }

    /// Returns the members that this process is not permitted to kill.
    pub(super) fn survivors(&mut self) -> Leftovers {
        self.read();
        unkillable(self.sessions.members())
    }

    fn is_in(&self, scope: Scope, process: &Process) -> bool {
        let is_own = self.sessions.is_in_first_session(process)
            || (process.session).is_some_and(|id| id == self.root || self.wrapped.contains(&id));
        match scope {
            Scope::All => true,
            Scope::OwnSession => is_own,
            Scope::OtherSessions => !is_own,
        }
    }

    fn shielded(&self) -> Shielded {
        Shielded::among(&self.sessions.members(), shield_of)
    }

    /// Delays TERM for the shielded. Programs expect every other signal to reach all processes.
    fn send_unless_shielded(
        &mut self,
        mut processes: Vec<Process>,
        scope: Scope,
        mut group: Option<Pid>,
        signal: Signal,
    ) {
        if signal == Signal::TERM {
            let shielded = self.shielded();
            for process in processes.extract_if(.., |it| shielded.contains(it.pid)) {
                group = group.filter(|&id| process.group != Some(id));
                if self.is_in(scope, &process) {
                    self.delayed.add(process.pid);
                }
            }
        }
        self.send(&processes, scope, group, signal);
    }

    /// Signals each parent before its children. Otherwise a script could see its child die, and run
    /// its next line.
    fn send(&self, processes: &[Process], scope: Scope, group: Option<Pid>, signal: Signal) {
        let relay_of = |process: &Process| {
            let relay = (processes.iter()).find(|it| wrappers::relays(it, process, signal));
            relay.filter(|_| signal == Signal::TERM || !self.sessions.is_in_first_session(process))
        };
        // A signal to the group would also reach the child of a wrapper in it, which then gets two.
        let is_relayed = |it: &Process| it.group == group && relay_of(it).is_some();
        let group = group.filter(|_| !processes.iter().any(is_relayed));
        if let Some(group) = group {
            // An error means that the group has ended.
            let _ = kill_process_group(group, signal);
        }
        let began = SharedInstant::now();
        for process in processes {
            if let Some(relay) = relay_of(process) {
                // The signal has woken the wrapper, which sleeps again once it has passed it on.
                while began.elapsed() < RELAY_TIME_MAX
                    && process_table::read_process(relay.pid).is_some_and(|it| it.is_busy)
                {
                    thread::sleep(READ_INTERVAL);
                }
            } else if self.is_in(scope, process) && (group.is_none() || process.group != group) {
                let _ = kill_process(process.pid, signal);
            }
        }
    }

    fn running_root(&self) -> Option<Pid> {
        self.code.is_none().then_some(self.root)
    }

    /// Returns the group that the command's first process leads, if it does.
    fn own_group(&self) -> Option<Pid> {
        let root = self.running_root()?;
        let group = self.sessions.find(root).and_then(|process| process.group);
        (self.leads_group || group == Some(root)).then_some(root)
    }

    fn read(&mut self) {
        // A failed reading must not look as if all work had ended.
        if let Ok(all) = self.table.read() {
            let (now, root) = (self.started.elapsed(), self.running_root());
            self.sessions.observe(now, &all, root);
        }
    }
}

fn shield_of(process: &Process) -> Option<Shield> {
    Shield::of(process, process_table::executable)
}

/// Kills all descendants of this process and waits for them.
pub(super) fn kill_descendants() {
    kill_children(&mut Poller::default(), |_| true);
}

/// Returns the descendants of this process that it is not permitted to kill.
pub(super) fn surviving_descendants() -> Leftovers {
    let all = Poller::default().read().unwrap_or_default();
    unkillable(process_table::descendants(&all, getpid()))
}

/// Asks the kernel, because a member also survives if its parent is a daemon.
fn unkillable(mut left: Vec<Process>) -> Leftovers {
    left.retain(|it| {
        !it.is_zombie && test_kill_process(it.pid).is_err_and(|error| error != Errno::SRCH)
    });
    Leftovers::new(&left)
}

/// Kills the children that `is_chosen`, and those that become children by that, until none is left.
/// Returns those that were still running.
fn kill_children(table: &mut Poller, is_chosen: impl Fn(&Process) -> bool) -> Vec<Process> {
    // A process that is slow to end is in several readings.
    let mut running = BTreeMap::new();
    let mut empty_readings = 0;
    while has_children() && empty_readings < EMPTY_READINGS {
        let me = Some(getpid());
        let all = table.read().unwrap_or_default();
        let chosen = all
            .iter()
            .filter(|process| process.parent == me && is_chosen(process));
        let killed = chosen.filter(|process| kill_process(process.pid, Signal::KILL).is_ok());
        let killed: Vec<_> = killed.collect();
        let alive = killed.iter().filter(|it| !it.is_zombie);
        running.extend(alive.map(|&it| (it.pid.as_raw_nonzero(), it.clone())));
        empty_readings = match killed.len() {
            0 => empty_readings + 1,
            _ => 0,
        };
        thread::sleep(READ_INTERVAL);
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    }
    running.into_values().collect()
}

fn has_children() -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(WaitId::All, options), Err(Errno::CHILD))
}

fn exit_code(status: WaitStatus) -> u8 {
    let code = status
        .exit_status()
        .and_then(|code| u8::try_from(code).ok());
    code.unwrap_or_else(|| {
        status
            .terminating_signal()
            .map_or(EXIT_FAILURE, signal_code)
    })
}
