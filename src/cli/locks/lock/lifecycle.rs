//! The life of a command under its lock, as a state machine without clock or processes.
//!
//! [`Lifecycle`] gets events with their times and returns effects. Its rules:
//!
//! - a signal is passed on to the command;
//! - after a forwarded TERM the command leads its own shutdown, because it may have given a child
//!   a session in order to shield it. Signals for other sessions are *deferred* until the command's
//!   own session is empty, or its time to finish has expired. The first process alone would not do:
//!   the shell of `-c` dies at once. Waiting is safe, because the end of the lease cuts it short;
//! - a second forwarded TERM ends the deferring and all shields, so it reaches every process;
//! - when the lease is about to end the command gets TERM, and KILL when its time for an end is
//!   over; its own exit code is replaced by [`EXIT_LEASE_OVER`];
//! - halfway to any KILL, no member is [shielded](super::shield) from its TERM any more;
//! - a renewal moves those times, but only until the command has got that TERM, or has ended
//!   with nothing deferred;
//! - when the process that holds the lock is gone, everything is killed at once: no process is left
//!   to release the lock after the command, or to end the command before the lease;
//! - the command has ended when its first process has *and* no other one runs in its session, or
//!   in one that [a stop has added](super::sessions). The others have the time from TERM to KILL to
//!   finish, with the lock still held, and are killed then. A lock that is released while a part of
//!   the work goes on protects nothing.
//!
//! Times are counted from the start of the supervision.

use std::time::Duration;

use rustix::process::Signal;

use super::end_policy::{EndPolicy, EndSchedule};
use crate::cli::exit::{EXIT_LEASE_OVER, signal_code};

/// A TERM that follows the first more closely is the same request: `timeout` signals its child, and
/// then its whole group.
const SAME_TERM_WITHIN: Duration = Duration::from_millis(250);

/// After this long, the user learns which programs a shutdown waits for. Most end sooner.
const SLOW_SHUTDOWN: Duration = Duration::from_secs(3);

/// An observation of the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandEvent {
    /// A signal for the command came.
    Signal(Signal),
    /// The process that holds the lock is gone.
    Orphaned,
    /// The command's first process ended, with this code. While signals are deferred, this comes
    /// only when the [leaders](super::shield::leaders) of the shutdown have ended too.
    Ended(u8),
    /// Other processes of the command run, or none does; sent once the first one has ended.
    OthersRun(bool),
    /// Takes the place of `Tick` once the first process has ended, while work in other sessions
    /// awaits its deferred TERM. It `is_alone` if the command's own session is empty.
    WorkWaits { is_alone: bool },
    /// Time passed.
    Tick,
}

/// An act of the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandEffect {
    /// Sends the signal to the processes of the command, except those for which it is deferred.
    PassOn(Signal),
    /// Sends the deferred TERM to the work in other sessions.
    TerminateWork,
    /// Sends TERM to all processes of the command, and lets stopped ones act on it.
    Terminate,
    /// Kills all descendants of the command, waits for them, and ends with this code.
    KillAll(u8),
    /// Kills the processes left in the command's sessions, waits for them, and ends with this code.
    KillOthers(u8),
    /// Ends with this code.
    Exit(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandPhase {
    Runs,
    /// It got a forwarded TERM, which is deferred for other sessions.
    ShutsDown,
    /// Its first process has ended in that shutdown; the rest of its session may run until then.
    SessionFinishes {
        code: u8,
        until: Duration,
    },
    /// It got TERM because the lease is about to end.
    Terminating,
    /// Its first process has ended; others may run until then.
    OthersFinish {
        code: u8,
        until: Duration,
    },
}

/// The state of one command.
#[derive(Debug)]
pub(super) struct Lifecycle {
    /// `None` if the command may outlive the lease.
    schedule: Option<EndSchedule>,
    policy: EndPolicy,
    phase: CommandPhase,
    /// True if the command got TERM because the lease was about to end.
    was_stopped: bool,
    /// Halfway to the first KILL that was scheduled.
    shields_until: Duration,
    /// When the first TERM was forwarded.
    first_term: Option<Duration>,
    has_second_term: bool,
}

impl Lifecycle {
    /// A command that starts with `remaining` of its lease left.
    pub(super) fn new(policy: &EndPolicy, remaining: Duration) -> Self {
        Self {
            schedule: policy.schedule(remaining),
            policy: *policy,
            phase: CommandPhase::Runs,
            was_stopped: false,
            shields_until: Duration::MAX,
            first_term: None,
            has_second_term: false,
        }
    }

    /// True if the command's first process has ended.
    pub(super) fn has_ended(&self) -> bool {
        matches!(
            self.phase,
            CommandPhase::SessionFinishes { .. } | CommandPhase::OthersFinish { .. }
        )
    }

    /// True while work in other sessions must get no signal.
    pub(super) fn is_deferring(&self) -> bool {
        self.is_shutting_down() && !self.has_second_term
    }

    fn is_shutting_down(&self) -> bool {
        matches!(
            self.phase,
            CommandPhase::ShutsDown | CommandPhase::SessionFinishes { .. }
        )
    }

    /// True once the first TERM is [`SLOW_SHUTDOWN`] old.
    pub(super) fn is_slow(&self, now: Duration) -> bool {
        self.first_term.is_some_and(|at| now >= at + SLOW_SHUTDOWN)
    }

    /// True while a program may shield its descendants from TERM.
    pub(super) fn allows_shields(&self, now: Duration) -> bool {
        now < self.shields_until && !self.has_second_term
    }

    /// True if the command did not end by itself, but because of its lease.
    pub(super) fn was_stopped(&self) -> bool {
        self.was_stopped
    }

    /// Moves the end of the lease to this time.
    pub(super) fn set_lease_end(&mut self, lease_end: Duration) {
        if self.phase == CommandPhase::Runs || self.is_shutting_down() {
            self.schedule = self.policy.schedule(lease_end);
        }
    }

    /// Handles an event.
    pub(super) fn step(&mut self, now: Duration, event: CommandEvent) -> Option<CommandEffect> {
        match (event, self.phase) {
            (CommandEvent::Orphaned, _) => {
                Some(CommandEffect::KillAll(signal_code(Signal::KILL.as_raw())))
            }
            (CommandEvent::Signal(signal), phase) => {
                if signal == Signal::TERM {
                    let first = *self.first_term.get_or_insert(now);
                    self.has_second_term = now >= first + SAME_TERM_WITHIN;
                    if phase == CommandPhase::Runs {
                        self.phase = CommandPhase::ShutsDown;
                    }
                }
                Some(CommandEffect::PassOn(signal))
            }
            (CommandEvent::Ended(code), CommandPhase::Runs) => {
                let until = self.kill_time(now);
                self.limit_shields(now, until);
                self.others_finish(code, until)
            }
            (CommandEvent::Ended(code), CommandPhase::ShutsDown) => {
                let until = self.kill_time(now);
                self.limit_shields(now, until);
                self.phase = CommandPhase::SessionFinishes { code, until };
                None
            }
            (
                CommandEvent::WorkWaits { is_alone },
                CommandPhase::SessionFinishes { code, until },
            ) => {
                let is_lease_ending = self.schedule.is_some_and(|schedule| now >= schedule.term);
                (is_alone || now >= until || is_lease_ending).then(|| {
                    self.others_finish(code, self.kill_time(now));
                    CommandEffect::TerminateWork
                })
            }
            (CommandEvent::Ended(_), CommandPhase::Terminating) => {
                let kill = self.schedule.map_or(now, |schedule| schedule.kill);
                self.others_finish(EXIT_LEASE_OVER, kill)
            }
            (
                CommandEvent::OthersRun(false),
                CommandPhase::SessionFinishes { code, .. }
                | CommandPhase::OthersFinish { code, .. },
            ) => Some(CommandEffect::Exit(code)),
            (
                CommandEvent::Tick,
                CommandPhase::SessionFinishes { code, until }
                | CommandPhase::OthersFinish { code, until },
            ) => (now >= until).then_some(CommandEffect::KillOthers(code)),
            (CommandEvent::Tick, phase) => self.lease_end(now, phase),
            (
                CommandEvent::Ended(_),
                CommandPhase::SessionFinishes { .. } | CommandPhase::OthersFinish { .. },
            )
            | (CommandEvent::OthersRun(_) | CommandEvent::WorkWaits { .. }, _) => None,
        }
    }

    /// Returns the end of a time to finish that begins `now`.
    fn kill_time(&self, now: Duration) -> Duration {
        let until = now + self.policy.kill_after;
        (self.schedule).map_or(until, |schedule| until.min(schedule.kill))
    }

    fn limit_shields(&mut self, now: Duration, kill: Duration) {
        self.shields_until = self.shields_until.min((now + kill) / 2);
    }

    fn others_finish(&mut self, code: u8, until: Duration) -> Option<CommandEffect> {
        self.phase = CommandPhase::OthersFinish { code, until };
        None
    }

    fn lease_end(&mut self, now: Duration, phase: CommandPhase) -> Option<CommandEffect> {
        let schedule = self.schedule?;
        if phase == CommandPhase::Terminating {
            return (now >= schedule.kill).then_some(CommandEffect::KillAll(EXIT_LEASE_OVER));
        }
        (now >= schedule.term).then(|| {
            self.phase = CommandPhase::Terminating;
            self.was_stopped = true;
            self.limit_shields(now, schedule.kill);
            CommandEffect::Terminate
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::end_policy::OnLeaseEnd;
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// TERM at 24.5 s, KILL at 29.5 s.
    fn lifecycle(on_lease_end: OnLeaseEnd) -> Lifecycle {
        let policy = EndPolicy {
            on_lease_end,
            kill_after: ms(5_000),
        };
        Lifecycle::new(&policy, ms(30_000))
    }

    /// Feeds events at their times and expects the effects beside them.
    fn check(mut lifecycle: Lifecycle, story: &[(u64, CommandEvent, Option<CommandEffect>)]) {
        for &(at, event, effect) in story {
            assert_eq!(
                lifecycle.step(ms(at), event),
                effect,
                "{event:?} at {at} ms"
            );
        }
    }

    #[test]
    fn a_command_that_ends_by_itself_gives_its_code() {
        let story = [
            (0, CommandEvent::Tick, None),
            (20, CommandEvent::Ended(7), None),
            (
                21,
                CommandEvent::OthersRun(false),
                Some(CommandEffect::Exit(7)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
        check(lifecycle(OnLeaseEnd::Warn), &story);
    }

    #[test]
    fn a_command_that_ignores_the_request_to_stop_is_killed_before_the_lease_ends() {
        let story = [
            (24_499, CommandEvent::Tick, None),
            (24_500, CommandEvent::Tick, Some(CommandEffect::Terminate)),
            (24_501, CommandEvent::Tick, None),
            (29_499, CommandEvent::Tick, None),
            (
                29_500,
                CommandEvent::Tick,
                Some(CommandEffect::KillAll(EXIT_LEASE_OVER)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
    }

    #[test]
    fn shields_end_halfway_to_kill_and_last_while_none_is_scheduled() {
        let term = (1_000, CommandEvent::Signal(Signal::TERM));
        for (story, end) in [
            (&[term][..], None),
            (&[term, (2_000, CommandEvent::Ended(143))], Some(4_500)),
            (&[(2_000, CommandEvent::Ended(0)), term], Some(4_500)),
            (&[term, (24_500, CommandEvent::Tick)], Some(27_000)),
        ] {
            let mut lifecycle = lifecycle(OnLeaseEnd::Term);
            for &(at, event) in story {
                lifecycle.step(ms(at), event);
            }
            let found = (0..30_000).find(|&at| !lifecycle.allows_shields(ms(at)));
            assert_eq!(found, end, "{story:?}");
        }
    }

    #[test]
    fn a_renewal_moves_the_end_unless_the_command_is_already_stopping() {
        let mut lifecycle = lifecycle(OnLeaseEnd::Term);
        lifecycle.set_lease_end(ms(40_000));
        assert_eq!(lifecycle.step(ms(34_499), CommandEvent::Tick), None);
        let term = lifecycle.step(ms(34_500), CommandEvent::Tick);
        assert_eq!(term, Some(CommandEffect::Terminate));
        lifecycle.set_lease_end(ms(60_000));
        let kill = lifecycle.step(ms(39_500), CommandEvent::Tick);
        assert_eq!(kill, Some(CommandEffect::KillAll(EXIT_LEASE_OVER)));
    }

    #[test]
    fn a_machine_that_slept_through_both_times_is_told_both_at_once() {
        let story = [
            (100, CommandEvent::Tick, None),
            (90_000, CommandEvent::Tick, Some(CommandEffect::Terminate)),
            (
                90_000,
                CommandEvent::Tick,
                Some(CommandEffect::KillAll(EXIT_LEASE_OVER)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
    }

    #[test]
    fn a_command_that_stops_when_told_reports_the_lease_whatever_its_code() {
        let story = [
            (24_500, CommandEvent::Tick, Some(CommandEffect::Terminate)),
            (25_000, CommandEvent::Ended(0), None),
            (25_000, CommandEvent::OthersRun(true), None),
            (25_000, CommandEvent::Tick, None),
            (
                26_000,
                CommandEvent::OthersRun(false),
                Some(CommandEffect::Exit(EXIT_LEASE_OVER)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
    }

    #[test]
    fn what_a_stopped_command_leaves_is_killed_before_the_lease_ends() {
        let story = [
            (24_500, CommandEvent::Tick, Some(CommandEffect::Terminate)),
            (24_600, CommandEvent::Ended(143), None),
            (29_499, CommandEvent::OthersRun(true), None),
            (29_499, CommandEvent::Tick, None),
            (
                29_500,
                CommandEvent::Tick,
                Some(CommandEffect::KillOthers(EXIT_LEASE_OVER)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
    }

    #[test]
    fn what_a_command_leaves_has_its_time_to_finish() {
        let story = [
            (1_000, CommandEvent::Ended(0), None),
            (1_000, CommandEvent::OthersRun(true), None),
            (5_999, CommandEvent::Tick, None),
            (
                6_000,
                CommandEvent::Tick,
                Some(CommandEffect::KillOthers(0)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
        check(lifecycle(OnLeaseEnd::Warn), &story);
    }

    #[test]
    fn what_a_command_leaves_shortly_before_the_lease_ends_has_no_longer_than_the_lease() {
        let story = [
            (24_400, CommandEvent::Ended(0), None),
            (29_399, CommandEvent::Tick, None),
            (
                29_400,
                CommandEvent::Tick,
                Some(CommandEffect::KillOthers(0)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
        // The command's end was seen before the time for TERM was.
        let story = [
            (26_000, CommandEvent::Ended(0), None),
            (29_499, CommandEvent::Tick, None),
            (
                29_500,
                CommandEvent::Tick,
                Some(CommandEffect::KillOthers(0)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
    }

    #[test]
    fn a_command_that_may_outlive_its_lease_does() {
        let story = [
            (30_000, CommandEvent::Tick, None),
            (100_000, CommandEvent::Tick, None),
            (100_000, CommandEvent::Ended(0), None),
            (
                100_000,
                CommandEvent::OthersRun(false),
                Some(CommandEffect::Exit(0)),
            ),
        ];
        check(lifecycle(OnLeaseEnd::Warn), &story);
    }

    const WAITS: CommandEvent = CommandEvent::WorkWaits { is_alone: false };
    const ALONE: CommandEvent = CommandEvent::WorkWaits { is_alone: true };

    fn after_forwarded_term() -> Lifecycle {
        let mut lifecycle = lifecycle(OnLeaseEnd::Term);
        lifecycle.step(ms(0), CommandEvent::Signal(Signal::TERM));
        assert!(lifecycle.is_deferring());
        lifecycle
    }

    #[test]
    fn deferred_work_gets_term_and_its_full_time_within_the_lease() {
        for (ended, event, term) in [
            (10_000, ALONE, 11_000),
            (10_000, WAITS, 15_000),
            (24_000, WAITS, 24_500),
        ] {
            let killed = Some(CommandEffect::KillOthers(3));
            let story = [
                (ended, CommandEvent::Tick, None),
                (ended, CommandEvent::Ended(3), None),
                (term - 1, WAITS, None),
                (term, event, Some(CommandEffect::TerminateWork)),
                (term + 4_999, CommandEvent::Tick, None),
                (term + 5_000, CommandEvent::Tick, killed),
            ];
            check(after_forwarded_term(), &story);
        }
    }

    #[test]
    fn a_second_term_spares_nothing_unless_it_comes_with_the_first() {
        let mut lifecycle = after_forwarded_term();
        for (at, is_patient) in [(249, true), (250, false)] {
            lifecycle.step(ms(at), CommandEvent::Signal(Signal::TERM));
            let found = (lifecycle.allows_shields(ms(at)), lifecycle.is_deferring());
            assert_eq!(found, (is_patient, is_patient));
        }
        lifecycle.set_lease_end(ms(40_000));
        assert_eq!(lifecycle.step(ms(34_499), CommandEvent::Tick), None);
    }

    #[test]
    fn a_shutdown_lasts_as_long_as_the_lease_is_renewed() {
        let mut lifecycle = after_forwarded_term();
        lifecycle.set_lease_end(ms(40_000));
        assert_eq!(lifecycle.step(ms(34_499), CommandEvent::Tick), None);
        let term = lifecycle.step(ms(34_500), CommandEvent::Tick);
        assert_eq!(term, Some(CommandEffect::Terminate));
        assert!(!lifecycle.is_deferring());
    }

    #[test]
    fn signals_are_passed_on_in_every_phase() {
        let hangup = CommandEvent::Signal(Signal::HUP);
        let passed = Some(CommandEffect::PassOn(Signal::HUP));
        let story = [
            (0, hangup, passed),
            (24_500, CommandEvent::Tick, Some(CommandEffect::Terminate)),
            (24_500, hangup, passed),
            (25_000, CommandEvent::Ended(0), None),
            (25_000, hangup, passed),
        ];
        check(lifecycle(OnLeaseEnd::Term), &story);
    }

    #[test]
    fn nothing_outlives_the_process_that_holds_the_lock() {
        let killed = Some(CommandEffect::KillAll(137));
        for before in [
            &[][..],
            &[(24_500, CommandEvent::Tick, Some(CommandEffect::Terminate))],
            &[(10, CommandEvent::Ended(0), None)],
        ] {
            for on_lease_end in [OnLeaseEnd::Term, OnLeaseEnd::Warn] {
                let mut lifecycle = lifecycle(on_lease_end);
                for &(at, event, _) in before {
                    lifecycle.step(ms(at), event);
                }
                assert_eq!(lifecycle.step(ms(25_000), CommandEvent::Orphaned), killed);
            }
        }
    }
}
