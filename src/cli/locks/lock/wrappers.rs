//! The programs that give their child a session without meaning to shield it, such as `su`.
//!
//! Handles: *a script under `su -c` whose trap never runs.* The wrapper passes TERM only to the
//! script, whose trap waits for the foreground command. So a wrapper's session is signalled with
//! the command's own. Nothing but the name tells a wrapper from `postgres`, which must be left to
//! stop its children itself.
//!
//! Limits: on a terminal, sudo-rs before 0.2.14 passes TERM only to its child.

use rustix::process::{Pid, Signal};

use super::process_table::Process;

fn wraps(parent: &Process, child: &Process) -> bool {
    child.parent == Some(parent.pid)
        && match parent.name.as_str() {
            "su" | "runuser" | "sudo" => true,
            // A user's own file may have this name too.
            "script" => child.has_terminal && child.session == Some(child.pid),
            _ => false,
        }
}

/// Returns true if `parent` signals `child` when it gets this signal. A second one could cut the
/// child's cleanup short.
pub(super) fn relays(parent: &Process, child: &Process, signal: Signal) -> bool {
    // The orphans that `tini` adopts get nothing from it, and hardly lead a group.
    if matches!(&*parent.name, "tini" | "tini-static") && child.group == Some(child.pid) {
        return child.parent == Some(parent.pid) && signal == Signal::TERM;
    }
    wraps(parent, child)
        && match signal {
            _ if parent.name == "sudo" => signal != Signal::CONT,
            // The child gets TERM in their place.
            Signal::INT | Signal::QUIT => child.session == Some(child.pid),
            _ => signal == Signal::TERM,
        }
}

/// Returns the sessions that only wrappers separate from a process that `is_own`, except those of
/// `sudo`, which signals its command's whole group itself. Each member must come after its parent.
pub(super) fn sessions(members: &[Process], is_own: impl Fn(&Process) -> bool) -> Vec<Pid> {
    let (mut reached, mut found) = (Vec::new(), Vec::new());
    for leader in members.iter().filter(|it| it.session == Some(it.pid)) {
        if let Some(wrapper) = members.iter().find(|it| wraps(it, leader))
            && (is_own(wrapper) || reached.contains(&wrapper.session))
        {
            reached.push(leader.session);
            found.extend((wrapper.name != "sudo").then_some(leader.pid));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each program is the child of the one before it, and leads a session.
    #[test]
    fn wrapped_sessions_end_at_the_first_program_that_shields() {
        for (names, wrapped) in [
            ("su job", &[2][..]),
            ("runuser su job", &[2, 3]),
            ("sudo su job", &[3]),
            ("su postgres backend", &[2]),
            ("installer su job", &[]),
            ("script on-terminal", &[2]),
            ("script job", &[]),
        ] {
            let members = (1..).zip(names.split(' ')).map(|(id, name)| Process {
                name: name.to_owned(),
                has_terminal: name == "on-terminal",
                ..Process::sample(id, id - 1, id)
            });
            let found = sessions(&Vec::from_iter(members), |it| it.parent.is_none());
            let found = Vec::from_iter(found.iter().map(|id| id.as_raw_pid()));
            assert_eq!(found, wrapped, "{names}");
        }
    }
}
