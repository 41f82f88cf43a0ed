//! Decides which members get the TERM of a stop at once, and which get it later.
//!
//! Handles: *a program that needs its children to stop cleanly.* Terraform saves its state through
//! its providers, and restic removes its lock through `ssh`. So a member is *shielded* while one of
//! its ancestors catches TERM, and gets its TERM when none does any more. Shells and wrappers
//! shield nothing: a trap waits for the foreground command, which must get the signal too.
//!
//! This is safe because it only delays TERM. KILL comes as before, and halfway to it the
//! [`lifecycle`](super::lifecycle) ends all shields.
//!
//! Handles: *a cleanup that starts programs.* What a process that catches TERM has started since
//! the stop gets no TERM, because it may be that cleanup.
//!
//! Handles: *a second TERM in mid-cleanup,* at which Terraform gives up. `make` drops its handler,
//! and then passes TERM to its children, so those stay shielded. Only the name tells it from Python
//! and Node.js, which drop their handler while they exit.
//!
//! Limits: a program that catches TERM and only keeps waiting lets its children finish under the
//! lock. A child to which it has passed TERM gets a second one if it outlives the shield.

use rustix::process::{Pid, Signal};

use super::process_table::Process;

/// The names of shells' executables, up to the first character that is not a letter.
const SHELLS: [&str; 14] = [
    "ash", "bash", "bsd", "busybox", "csh", "dash", "fish", "ksh", "mksh", "oksh", "sh", "tcsh",
    "yash", "zsh",
];

/// Programs that catch TERM only to pass it on.
const WRAPPERS: [&str; 5] = ["runuser", "script", "su", "sudo", "timeout"];

/// The descendants that a process shields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shield {
    /// It leads their shutdown.
    Descendants,
    /// It passes TERM to them.
    Children,
}

impl Shield {
    /// A script's process has the script's name, so only its `executable` shows a shell. If that is
    /// unknown, it shields nothing.
    pub(super) fn of(
        process: &Process,
        executable: fn(&Process) -> Option<String>,
    ) -> Option<Self> {
        let shield = match process.name.as_str() {
            name if process.catches_term && !WRAPPERS.contains(&name) => Self::Descendants,
            "make" | "gmake" => Self::Children,
            _ => return None,
        };
        let name = executable(process)?;
        let stem = name.split(|c: char| !c.is_ascii_alphabetic()).next()?;
        (!SHELLS.contains(&stem)).then_some(shield)
    }
}

/// The members whose TERM must wait.
#[derive(Debug, Default)]
pub(super) struct Shielded {
    /// Those below a program that leads their shutdown.
    covered: Vec<Pid>,
    /// Those that get TERM from their parent.
    relayed: Vec<Pid>,
}

impl Shielded {
    /// Each member must come after its parent.
    pub(super) fn among(members: &[Process], shield: fn(&Process) -> Option<Shield>) -> Self {
        let (mut covering, mut relaying, mut found) = (Vec::new(), Vec::new(), Self::default());
        for member in members {
            if member.parent.is_some_and(|id| covering.contains(&id)) {
                found.covered.push(member.pid);
                covering.push(member.pid);
                continue;
            }
            if member.parent.is_some_and(|id| relaying.contains(&id)) {
                found.relayed.push(member.pid);
            }
            match shield(member) {
                Some(Shield::Descendants) => covering.push(member.pid),
                Some(Shield::Children) => relaying.push(member.pid),
                None => {}
            }
        }
        found
    }

    pub(super) fn contains(&self, id: Pid) -> bool {
        self.covered.contains(&id) || self.relayed.contains(&id)
    }
}

/// Returns the members whose shutdown has no time limit, even if the `first` process ends earlier:
/// those with a shield, and what it runs in the foreground if it dies of TERM, as a shell does.
///
/// A helper that ignores the stop's `signal`, as `ssh -N &` does INT, would never begin a shutdown.
/// A program in the foreground is awaited even so: it ignores the signal to finish its work.
pub(super) fn leaders(
    members: &[Process],
    first: Option<&Process>,
    signal: Signal,
    shield: fn(&Process) -> Option<Shield>,
) -> Vec<Pid> {
    let is_in_foreground = |member: &Process| {
        first.is_some_and(|first| {
            let is_in_background = member.ignores_keys() && !first.ignores_keys();
            member.parent == Some(first.pid) && !first.catches_term && !is_in_background
        })
    };
    let leads = |it: &&Process| is_in_foreground(it) || !it.ignores(signal) && shield(it).is_some();
    members.iter().filter(leads).map(|it| it.pid).collect()
}

/// The members that were shielded at a stop, and still await their TERM.
#[derive(Debug, Default)]
pub(super) struct Delayed(Vec<Pid>);

impl Delayed {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, id: Pid) {
        if !self.0.contains(&id) {
            self.0.push(id);
        }
    }

    /// Forgets the processes that have ended. A reading cannot tell, because it may miss one.
    pub(super) fn retain(&mut self, exists: impl Fn(Pid) -> bool) {
        self.0.retain(|&id| exists(id));
    }

    /// Removes and returns the members whose TERM is due, because they are not `shielded`.
    pub(super) fn take_due(&mut self, members: &[Process], shielded: &Shielded) -> Vec<Process> {
        // A process that does not catch TERM has had none, so its new children are more work. But
        // one that has had it from its parent may have reset its trap.
        for parent in members.iter().filter(|it| !it.catches_term) {
            if self.0.contains(&parent.pid) && !shielded.relayed.contains(&parent.pid) {
                let children = members.iter().filter(|it| it.parent == Some(parent.pid));
                children.for_each(|child| self.add(child.pid));
            }
        }
        let is_due = |it: &&Process| self.0.contains(&it.pid) && !shielded.contains(it.pid);
        let due = Vec::from_iter(members.iter().filter(is_due).cloned());
        self.0.retain(|&id| !due.iter().any(|it| it.pid == id));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each program is the child of the one before it. `!` marks those that catch TERM, and `&`
    /// those in the background.
    fn chain(names: &str) -> Vec<Process> {
        let process = |(id, name): (i32, &str)| Process {
            name: name.trim_end_matches(['!', '&']).to_owned(),
            catches_term: name.contains('!'),
            ignored: if name.contains('&') { Process::KEYS } else { 0 },
            ..Process::sample(id, id - 1, 1)
        };
        (1..).zip(names.split(' ')).map(process).collect()
    }

    fn shield(process: &Process) -> Option<Shield> {
        Shield::of(process, |it| (it.name != "hidden").then(|| it.name.clone()))
    }

    fn shielded_in(members: &[Process]) -> Vec<Pid> {
        let shielded = Shielded::among(members, shield);
        let ids = members.iter().map(|it| it.pid);
        ids.filter(|&id| shielded.contains(id)).collect()
    }

    fn numbers(ids: impl IntoIterator<Item = Pid>) -> Vec<i32> {
        ids.into_iter().map(Pid::as_raw_pid).collect()
    }

    #[test]
    fn only_make_and_a_program_that_catches_term_shield() {
        for (names, expected) in [
            ("tofu! provider", &[2][..]),
            ("bash! restic! sh ssh", &[3, 4]),
            ("sudo! su! timeout! celery! worker!", &[5]),
            ("shfmt! child", &[2]),
            ("python sleep", &[]),
            ("make make tofu! provider", &[2, 3, 4]),
            ("dash! zsh-5.9! ksh93! sleep", &[]),
            ("hidden! sleep", &[]),
        ] {
            assert_eq!(numbers(shielded_in(&chain(names))), expected, "{names}");
        }
    }

    #[test]
    fn a_shutdown_is_awaited_unless_a_script_in_the_background_leads_it() {
        for (names, expected) in [
            ("sh celery! worker", &[2][..]),
            ("sh tini sh!", &[2]),
            ("sh sh! sleep", &[2]),
            ("sh& sudo!& sleep&", &[2]),
            ("sh sh!&", &[]),
            ("sh flock sh!", &[2]),
            ("python! sh!", &[1]),
        ] {
            let members = chain(names);
            let found = leaders(&members, members.first(), Signal::TERM, shield);
            assert_eq!(numbers(found), expected, "{names}");
        }
    }

    #[test]
    fn a_helper_that_ignores_the_signal_is_not_awaited() {
        for (names, signal, expected) in [
            ("sh ssh!&", Signal::INT, &[][..]),
            ("sh make&", Signal::QUIT, &[]),
            ("sh ssh!&", Signal::TERM, &[2]),
            ("sh flock celery!", Signal::INT, &[2, 3]),
        ] {
            let members = chain(names);
            let found = leaders(&members, members.first(), signal, shield);
            assert_eq!(numbers(found), expected, "{names}: {signal:?}");
        }
    }

    #[test]
    fn term_is_due_once_when_the_shield_ends_and_spares_a_cleanup() {
        for (at_stop, later, expected) in [
            ("python! sh! sleep", "python sh! sleep", &[2, 3][..]),
            ("make! sh! sleep", "make sh! sleep", &[3]),
            ("make! sh!", "make sh cleanup", &[]),
            ("app! tofu! provider", "app tofu! provider", &[2]),
            ("app! sh", "app sh next-step", &[2, 3]),
            ("app! sh!", "app sh! cleanup", &[2]),
            ("app!", "app cleanup", &[]),
            ("app! sh", "app! sh", &[]),
        ] {
            let mut delayed = Delayed::default();
            for id in shielded_in(&chain(at_stop)) {
                delayed.add(id);
            }
            let members = chain(later);
            for expected in [expected, &[]] {
                let due = delayed.take_due(&members, &Shielded::among(&members, shield));
                assert_eq!(numbers(due.iter().map(|it| it.pid)), expected, "{later}");
            }
        }
    }
}
