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
//! Limits: a program that catches TERM and only keeps waiting lets its children finish under the
//! lock. A child to which it has passed TERM gets a second one if it outlives the shield.

use rustix::process::Pid;

use super::process_table::Process;

/// The names of shells' executables, up to the first character that is not a letter.
const SHELLS: [&str; 14] = [
    "ash", "bash", "bsd", "busybox", "csh", "dash", "fish", "ksh", "mksh", "oksh", "sh", "tcsh",
    "yash", "zsh",
];

/// Programs that catch TERM only to pass it on.
const WRAPPERS: [&str; 5] = ["runuser", "script", "su", "sudo", "timeout"];

/// Returns true if `process` leads the shutdown of its descendants. A script's process has the
/// script's name, so only its `executable` shows a shell. If that is unknown, it shields nothing.
pub(super) fn shields(process: &Process, executable: impl FnOnce() -> Option<String>) -> bool {
    process.catches_term
        && !WRAPPERS.contains(&process.name.as_str())
        && executable().is_some_and(|name| {
            let stem = name.split(|c: char| !c.is_ascii_alphabetic()).next();
            !stem.is_some_and(|stem| SHELLS.contains(&stem))
        })
}

/// Returns the members that have an ancestor which `shields`. Each must come after its parent.
pub(super) fn shielded(members: &[Process], shields: impl Fn(&Process) -> bool) -> Vec<Pid> {
    let (mut covering, mut found) = (Vec::new(), Vec::new());
    for member in members {
        let is_shielded = member.parent.is_some_and(|id| covering.contains(&id));
        if is_shielded {
            found.push(member.pid);
        }
        if is_shielded || shields(member) {
            covering.push(member.pid);
        }
    }
    found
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
    pub(super) fn take_due(&mut self, members: &[Process], shielded: &[Pid]) -> Vec<Process> {
        // A process that does not catch TERM has had none, so its new children are more work.
        for parent in members.iter().filter(|it| !it.catches_term) {
            if self.0.contains(&parent.pid) {
                let children = members.iter().filter(|it| it.parent == Some(parent.pid));
                children.for_each(|child| self.add(child.pid));
            }
        }
        let is_due = |it: &&Process| self.0.contains(&it.pid) && !shielded.contains(&it.pid);
        let due = Vec::from_iter(members.iter().filter(is_due).cloned());
        self.0.retain(|&id| !due.iter().any(|it| it.pid == id));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each program is the child of the one before it. `!` marks those that catch TERM.
    fn chain(names: &str) -> Vec<Process> {
        let process = |(id, name): (i32, &str)| Process {
            name: name.trim_end_matches('!').to_owned(),
            catches_term: name.ends_with('!'),
            ..Process::sample(id, id - 1, 1)
        };
        (1..).zip(names.split(' ')).map(process).collect()
    }

    fn shielded_in(members: &[Process]) -> Vec<Pid> {
        let executable = |it: &Process| Some(it.name.clone()).filter(|name| name != "hidden");
        shielded(members, |it| shields(it, || executable(it)))
    }

    fn numbers(ids: impl IntoIterator<Item = Pid>) -> Vec<i32> {
        ids.into_iter().map(Pid::as_raw_pid).collect()
    }

    #[test]
    fn only_a_program_that_catches_term_shields_its_descendants() {
        for (names, expected) in [
            ("tofu! provider", &[2][..]),
            ("bash! restic! sh ssh", &[3, 4]),
            ("sudo! su! timeout! celery! worker!", &[5]),
            ("shfmt! child", &[2]),
            ("python sleep", &[]),
            ("dash! zsh-5.9! ksh93! sleep", &[]),
            ("hidden! sleep", &[]),
        ] {
            assert_eq!(numbers(shielded_in(&chain(names))), expected, "{names}");
        }
    }

    #[test]
    fn term_is_due_once_when_the_shield_ends_and_spares_a_cleanup() {
        for (at_stop, later, expected) in [
            ("make! sh sleep", "make sh sleep", &[2, 3][..]),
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
                let due = delayed.take_due(&members, &shielded_in(&members));
                assert_eq!(numbers(due.iter().map(|it| it.pid)), expected, "{later}");
            }
        }
    }
}
