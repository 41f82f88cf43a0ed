//! Recognises a `lock` that runs under another one on the same key.
//!
//! Handles: a script that calls itself, and waits for a lock that is released only when it has
//! ended. Each `lock` lists its keys in the environment of its command. An entry counts only if its
//! process is still in the same session: `lock` does not wait for a daemon that inherited it. The
//! variable is no interface for scripts, so its format may change.

use client::Key;
use rustix::process::getpid;
use wire::Limit;

use super::process_table;

/// One line for each key that an enclosing `lock` holds: its process id, the limit, the servers'
/// addresses and the key.
pub(super) const HELD_VARIABLE: &str = "TICKETING_HELD";

/// The locks that this process asks for.
pub(super) struct WantedLocks {
    pub(super) keys: Vec<Key>,
    pub(super) limit: Limit,
    pub(super) addresses: Vec<String>,
}

impl WantedLocks {
    /// Returns the value of [`HELD_VARIABLE`] for the command.
    pub(super) fn variable(&self) -> String {
        let (pid, limit) = (getpid().as_raw_nonzero(), self.limit.get());
        let addresses = self.addresses.join(",");
        let line = |key| format!("{pid} {limit} {addresses} {key}\n");
        inherited() + &self.keys.iter().map(line).collect::<String>()
    }

    /// Returns a key for which this process could wait forever, because an enclosing `lock` has it.
    pub(super) fn held_by_parent(&self) -> Option<&Key> {
        let inherited = inherited();
        let mut conflicts = inherited.split('\n').filter_map(|line| self.conflict(line));
        conflicts.find_map(|(pid, key)| is_in_our_session(pid).then_some(key))
    }

    fn conflict(&self, line: &str) -> Option<(i32, &Key)> {
        let [pid, limit, addresses, key] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let key = self.keys.iter().find(|ours| ours.as_str() == key)?;
        let is_ours = |address| self.addresses.iter().any(|ours| ours == address);
        let limits = [Limit::new(limit.parse().ok()?).ok()?, self.limit];
        // A reader waits only behind a writer, which waits for the enclosing reader. A permit may
        // be freed by any other holder.
        let blocks = limits.contains(&Limit::EXCLUSIVE) || limits == [Limit::SHARED; 2];
        (blocks && addresses.split(',').any(is_ours)).then_some((pid.parse().ok()?, key))
    }
}

fn inherited() -> String {
    std::env::var(HELD_VARIABLE).unwrap_or_default()
}

fn is_in_our_session(pid: i32) -> bool {
    let processes = process_table::read().unwrap_or_default();
    let session = |pid: i32| {
        let found = processes
            .iter()
            .find(|process| process.pid.as_raw_nonzero().get() == pid);
        found
            .filter(|process| !process.is_zombie)
            .map(|process| process.session)
    };
    session(pid).is_some_and(|theirs| Some(theirs) == session(getpid().as_raw_nonzero().get()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lock_that_cannot_be_freed_by_others_conflicts() {
        for (line, limit, conflicts) in [
            ("7 1 b:1,a:1 job", 1, true),
            ("7 1 a:1 job", 1024, true),
            ("7 3 a:1 job", 1, true),
            ("7 1024 a:1 job", 1024, true),
            ("7 3 a:1 job", 3, false),
            ("7 1 other-cluster:1 job", 1, false),
            ("7 1 a:1 job2", 1, false),
            ("nonsense", 1, false),
        ] {
            let wanted = WantedLocks {
                keys: vec!["job".parse().unwrap()],
                limit: Limit::new(limit).unwrap(),
                addresses: vec!["a:1".to_owned()],
            };
            assert_eq!(wanted.conflict(line).is_some(), conflicts, "{line} {limit}");
        }
    }
}
