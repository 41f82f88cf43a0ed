//! Decides which of a command's other sessions are work that ends with it, and which are daemons.
//! It reads no clock and sends no signal.
//!
//! Handles: *work under `su -c` or `setsid -w` that continues after a stop.* Like a daemon, it has
//! a session of its own. But a daemon's parent has exited, while work is *attached*: its session's
//! leader is the child of one of the command's processes. A signal breaks that link, so sessions
//! are noted before it is sent. In doubt a session is work: a second run is the worse fault.
//!
//! Handles: *a signal that the command survives,* such as HUP for a reload. Only TERM and the end
//! of the lease are a stop from the start. Other signals are judged when the command has ended.
//!
//! Handles: *Ctrl-C, which ends the parent before the supervisor knows of it.* On a terminal the
//! sessions are polled, and one that detached within [`SIGNAL_DELAY_MAX`] counts as attached.
//!
//! Handles: *a noted id that is reused.* The kernel reserves an id while a process or a session has
//! it. Noted ids are polled, and forgotten once they are free. Only descendants are ever selected.
//!
//! Limits: a process that is both started and given a session between the last reading and the
//! signal looks like a daemon, if the signal ends its parent. A daemon that another subreaper has
//! adopted, such as `tini -s`, looks like work. So does one that detaches within 0.4 s of a signal,
//! on a terminal. After Ctrl-C under `sudo` or `script` on an overloaded host, a child that ignores
//! INT can look like a daemon.

use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::process_table::{self, Process};

/// How much later than the command the supervisor may learn of a signal from the terminal.
const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(250);

/// A parent that outlives a signal by this long has survived it. `su` takes 2 s to exit.
const REACTION_TIME_MAX: Duration = Duration::from_secs(5);

/// A session other than the supervisor's.
struct Session {
    id: Pid,
    /// True if a shell started it with `&`, and so may never have waited for it.
    is_background: bool,
    /// When it was first seen detached.
    detached: Option<Duration>,
    /// When the command last got a signal while this session was attached.
    signalled: Option<Duration>,
    /// True if one of those signals was INT or QUIT.
    was_interrupted: bool,
}

impl Session {
    /// Returns true if a signal seems to be why the command no longer waits for this session.
    fn is_abandoned(&self, now: Duration, has_failed: bool) -> bool {
        let detached = self.detached.unwrap_or(now);
        let is_reaction = (self.signalled).is_some_and(|at| detached <= at + REACTION_TIME_MAX);
        match has_failed {
            // The cleanup after Ctrl-C may take any time.
            true => is_reaction || self.was_interrupted,
            false => is_reaction && !self.is_background,
        }
    }

    fn has_just_detached(&self, now: Duration) -> bool {
        self.detached.is_some_and(|at| now < at + SIGNAL_DELAY_MAX)
    }
}

/// The sessions of one command. Times are counted from the start of the supervision.
pub(super) struct Sessions {
    supervisor: Process,
    /// True if the command shares its group with `ticketing lock`, and gets signals directly.
    has_terminal: bool,
    /// The command's first process, until it has ended. It may lead a session itself.
    root: Option<Pid>,
    /// The supervisor's living descendants in the last reading, each after its parent.
    processes: Vec<Process>,
    others: Vec<Session>,
    /// The sessions that count as the command's own. `None` until it is stopped.
    stopped: Option<Vec<Pid>>,
}

impl Sessions {
    pub(super) fn new(supervisor: Process, has_terminal: bool) -> Self {
        Self {
            supervisor,
            has_terminal,
            root: None,
            processes: Vec::new(),
            others: Vec::new(),
            stopped: None,
        }
    }

    /// Returns true if [`Self::observe`] must be called regularly, and not only before a signal.
    pub(super) fn needs_polling(&self) -> bool {
        self.has_terminal || self.is_stopping() || !self.others.is_empty()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopped.is_some()
    }

    /// Returns true if a noted id is missing from this reading.
    pub(super) fn would_forget(&self, all: &[Process]) -> bool {
        let others = self.others.iter().map(|session| &session.id);
        let mut noted = others.chain(self.stopped.iter().flatten());
        noted.any(|&id| !is_used(all, id))
    }

    /// Handles a reading of the process table.
    pub(super) fn observe(&mut self, now: Duration, all: &[Process], root: Option<Pid>) {
        self.others.retain(|session| is_used(all, session.id));
        if let Some(stopped) = &mut self.stopped {
            stopped.retain(|&id| is_used(all, id));
        }
        self.root = root;
        self.processes = process_table::descendants(all, self.supervisor.pid);
        self.processes.retain(|process| !process.is_zombie);

        let attached = self.attached();
        // An orphan's session may have been attached between two polls.
        let orphans = (self.processes.iter())
            .filter(|it| self.has_terminal && it.parent == Some(self.supervisor.pid))
            .filter(|it| !self.is_member(it));
        let orphaned: Vec<_> = orphans.filter_map(|it| it.session).collect();
        for &id in attached.iter().chain(&orphaned) {
            if !self.others.iter().any(|session| session.id == id) {
                self.others.push(Session {
                    id,
                    is_background: self.is_background(id),
                    detached: None,
                    signalled: None,
                    was_interrupted: false,
                });
            }
        }
        for session in &mut self.others {
            let is_detached = !attached.contains(&session.id);
            session.detached = is_detached.then(|| session.detached.unwrap_or(now));
        }
    }

    /// Notes the sessions that the command is waiting for when it gets a signal.
    pub(super) fn note_signal(&mut self, now: Duration, signal: Signal) {
        for session in &mut self.others {
            if session.detached.is_none() || self.has_terminal && session.has_just_detached(now) {
                session.signalled = Some(now);
                session.was_interrupted |= [Signal::INT, Signal::QUIT].contains(&signal);
            }
        }
    }

    /// Returns true if a signal that is still on its way would turn a daemon into work.
    pub(super) fn is_undecided(&self, now: Duration) -> bool {
        self.has_terminal && self.others.iter().any(|it| it.has_just_detached(now))
    }

    /// Returns true if the command, which has ended, left work behind because of a signal.
    pub(super) fn has_abandoned_work(&self, now: Duration, has_failed: bool) -> bool {
        (self.others.iter()).any(|session| session.is_abandoned(now, has_failed))
    }

    /// Makes the attached and the abandoned sessions the command's own. Returns their processes.
    pub(super) fn stop(&mut self, now: Duration) -> Vec<Process> {
        let outside = self.processes.iter().filter(|it| !self.is_member(it));
        let mut added: Vec<_> = outside.cloned().collect();
        let abandoned = self.others.iter().filter(|it| it.is_abandoned(now, true));
        self.include(abandoned.map(|session| session.id).collect());
        self.include(self.attached());
        // A process that is about to start a session will give it its own id.
        self.include(self.members().iter().map(|process| process.pid).collect());
        added.retain(|process| self.is_member(process));
        added
    }

    /// Returns true if this descendant must have ended before the lock is released.
    pub(super) fn is_member(&self, process: &Process) -> bool {
        let mut stopped = self.stopped.iter().flatten();
        self.is_in_first_session(process) || stopped.any(|&id| process.session == Some(id))
    }

    /// Returns true if this process is in the session in which the command started.
    pub(super) fn is_in_first_session(&self, process: &Process) -> bool {
        process.session == self.supervisor.session
    }

    /// Returns the members in the last reading, each after its parent.
    pub(super) fn members(&self) -> Vec<Process> {
        let members = self.processes.iter().filter(|it| self.is_member(it));
        members.cloned().collect()
    }

    /// Returns the descendant with this id in the last reading.
    pub(super) fn find(&self, pid: Pid) -> Option<&Process> {
        self.processes.iter().find(|process| process.pid == pid)
    }

    fn include(&mut self, mut ids: Vec<Pid>) {
        self.others.retain(|session| !ids.contains(&session.id));
        let stopped = self.stopped.get_or_insert_default();
        ids.retain(|id| !stopped.contains(id));
        stopped.extend(ids);
    }

    /// Returns the other sessions that are attached, directly or through one another.
    fn attached(&self) -> Vec<Pid> {
        let mut leaders: Vec<_> = (self.processes.iter())
            .filter(|it| it.session == Some(it.pid) && !self.is_member(it))
            .collect();
        let mut attached = Vec::new();
        loop {
            // The supervisor of an inner `lock` is the parent of that command's daemons.
            let waits = |parent: &Process| {
                let is_attached = parent.session.is_some_and(|id| attached.contains(&id));
                !parent.is_supervisor && (is_attached || self.is_member(parent))
            };
            let found = leaders.extract_if(.., |leader| {
                Some(leader.pid) == self.root || self.parent(leader).is_some_and(waits)
            });
            let found: Vec<_> = found.map(|leader| leader.pid).collect();
            if found.is_empty() {
                return attached;
            }
            attached.extend(found);
        }
    }

    fn is_background(&self, id: Pid) -> bool {
        self.find(id).is_some_and(|leader| {
            let parent = self.parent(leader);
            leader.ignores_keys() && parent.is_some_and(|parent| !parent.ignores_keys())
        })
    }

    fn parent(&self, process: &Process) -> Option<&Process> {
        self.find(process.parent?)
    }
}

fn is_used(all: &[Process], id: Pid) -> bool {
    all.iter().any(|it| it.pid == id || it.session == Some(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process's id, parent and session. The supervisor is 2, and the command starts as 3.
    type Row = (i32, i32, i32);

    const ROOT: Row = (3, 2, 1);
    const ATTACHED: Row = (10, 3, 10);
    const DETACHED: Row = (10, 2, 10);

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn table(rows: &[Row]) -> Vec<Process> {
        let process = |&(id, parent, session): &Row| Process::sample(id, parent, session);
        rows.iter().map(process).collect()
    }

    fn seeing(all: &[Process], has_terminal: bool) -> Sessions {
        let mut sessions = Sessions::new(Process::sample(2, 1, 1), has_terminal);
        sessions.observe(ms(0), all, Pid::from_raw(3));
        sessions
    }

    fn ids(processes: &[Process]) -> Vec<i32> {
        let mut ids: Vec<_> = processes.iter().map(|it| it.pid.as_raw_pid()).collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn a_stop_takes_the_attached_sessions_at_any_depth() {
        for (rows, work) in [
            (&[ROOT, ATTACHED, (11, 10, 10)][..], &[10, 11][..]),
            (&[ROOT, ATTACHED, (11, 2, 10), (12, 11, 12)], &[10, 11, 12]),
            (&[(3, 2, 3), (4, 3, 3)], &[3, 4]),
            // Daemons: with a session for each worker, without a leader, and started by work.
            (&[ROOT, DETACHED, (11, 10, 11)], &[]),
            (&[ROOT, (11, 2, 10)], &[]),
            (&[ROOT, ATTACHED, (11, 2, 11)], &[10]),
            // Another job of the shell that started `lock`.
            (&[ROOT, (20, 1, 1), (21, 20, 21)], &[]),
        ] {
            for has_terminal in [false, true] {
                let stopped = seeing(&table(rows), has_terminal).stop(ms(0));
                assert_eq!(ids(&stopped), work, "{rows:?}");
            }
        }
    }

    #[test]
    fn a_daemon_has_detached_although_its_first_process_was_not_reaped() {
        let mut all = table(&[ROOT, ATTACHED, (11, 2, 10)]);
        all[1].is_zombie = true;
        assert_eq!(seeing(&all, false).stop(ms(0)), []);
    }

    #[test]
    fn a_stopped_session_stays_a_member_until_its_id_is_free() {
        let mut sessions = seeing(&table(&[ROOT, ATTACHED]), false);
        sessions.stop(ms(0));
        for (rows, members) in [(&[(11, 2, 10)][..], 1), (&[], 0), (&[DETACHED], 0)] {
            assert!(sessions.needs_polling());
            sessions.observe(ms(100), &table(rows), None);
            assert_eq!(sessions.members().len(), members, "{rows:?}");
        }
    }

    #[test]
    fn a_reading_that_lacks_a_noted_session_is_recognised() {
        let mut sessions = seeing(&table(&[ROOT, ATTACHED]), false);
        for _ in ["noted", "stopped"] {
            assert!(sessions.would_forget(&table(&[ROOT])));
            assert!(!sessions.would_forget(&table(&[ROOT, (11, 2, 10)])));
            sessions.stop(ms(0));
        }
    }

    #[test]
    fn a_member_does_not_escape_a_stop_by_starting_a_session() {
        let mut sessions = seeing(&table(&[ROOT, (10, 3, 1)]), false);
        sessions.stop(ms(0));
        sessions.observe(ms(1), &table(&[DETACHED, (11, 2, 11)]), None);
        assert_eq!(ids(&sessions.members()), [10]);
    }

    #[test]
    fn another_signal_is_a_stop_unless_the_command_survives_it() {
        for (signal, is_background, detached, has_failed, is_stop) in [
            (Signal::HUP, false, 10, true, true),
            (Signal::HUP, false, 10, false, true),
            (Signal::HUP, true, 10, true, true),
            (Signal::HUP, true, 10, false, false),
            (Signal::HUP, false, 5_001, true, false),
            (Signal::INT, false, 5_001, true, true),
            (Signal::INT, false, 5_001, false, false),
        ] {
            let mut all = table(&[ROOT, ATTACHED]);
            all[1].ignored = if is_background { Process::KEYS } else { 0 };
            let mut sessions = seeing(&all, false);
            sessions.note_signal(ms(0), signal);
            sessions.observe(ms(detached), &table(&[DETACHED]), None);
            let case = (signal, is_background, detached, has_failed);
            let verdict = sessions.has_abandoned_work(ms(60_000), has_failed);
            assert_eq!(verdict, is_stop, "{case:?}");
        }
    }

    #[test]
    fn ctrl_c_counts_for_a_session_that_detached_just_before_it_was_reported() {
        for before in [&[ROOT][..], &[ROOT, ATTACHED]] {
            for (reported, is_work) in [(349, true), (350, false)] {
                let mut sessions = seeing(&table(before), true);
                sessions.observe(ms(100), &table(&[DETACHED]), None);
                assert!(!sessions.has_abandoned_work(ms(reported), true));
                assert_eq!(sessions.is_undecided(ms(reported)), is_work);
                sessions.note_signal(ms(reported), Signal::INT);
                assert_eq!(sessions.has_abandoned_work(ms(reported), true), is_work);
            }
        }
    }

    #[test]
    fn ctrl_c_spares_the_new_worker_of_a_daemon() {
        let mut sessions = seeing(&table(&[ROOT, DETACHED]), true);
        sessions.observe(ms(900), &table(&[DETACHED, (11, 10, 11)]), None);
        sessions.note_signal(ms(900), Signal::INT);
        assert_eq!(sessions.stop(ms(900)), []);
    }
}
