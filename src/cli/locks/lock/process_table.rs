//! The processes of this machine, read from `/proc`, and the descendants of one of them.
//!
//! A reading is not of one moment: a process may begin or end meanwhile. To be sure that none is
//! left, [`process_tree`](super::process_tree) reads again until the kernel has no child to report.
//!
//! Handles: *`hidepid`,* which hides even a user's own processes if they are undumpable, as after a
//! setgid `exec`. Their parents' `children` files still list them. Those files only add to a
//! reading, because some kernels lack them, and they can skip a child while another one exits. A
//! hidden process with a hidden parent and its own session is not found, and counts as a daemon.
//!
//! Handles: *a main thread that has exited.* Its process has the state of a zombie while the other
//! threads work, so the threads are counted too.

use std::collections::HashMap;
use std::ffi::{CStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::DirEntryExt as _;

use rustix::process::{Pid, Signal, getpgid, getpid, getsid};

/// The name that a supervisor gives its process. `pkill ticketing` must not match it.
pub(super) const SUPERVISOR_NAME: &CStr = c"lease-reaper";

/// Stands for the name of a process that `/proc` hides.
const HIDDEN_NAME: &str = "(hidden)";

/// One process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: Option<Pid>,
    /// `None` if it was made outside this PID namespace, for processes of the kernel, and for one
    /// that is just being waited for.
    pub(super) group: Option<Pid>,
    /// `None` if it was begun outside this PID namespace, and else as the group.
    pub(super) session: Option<Pid>,
    /// Ended, and not waited for by its parent yet.
    pub(super) is_zombie: bool,
    /// True if it runs, or waits only for a processor or a disk.
    pub(super) is_busy: bool,
    /// True if its session has a controlling terminal.
    pub(super) has_terminal: bool,
    /// The name of its program, which the kernel cuts to 15 bytes.
    pub(super) name: String,
    /// The [`signal_mask`] of the signals that it ignores.
    pub(super) ignored: u64,
    /// True if it has a handler for TERM.
    pub(super) catches_term: bool,
    /// True if it is the supervisor of a `lock` or `once`.
    pub(super) is_supervisor: bool,
}

impl Process {
    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored & signal_mask(signal) != 0
    }

    /// Returns true if it ignores INT and QUIT, as it does if a script started it with `&`.
    pub(super) fn ignores_keys(&self) -> bool {
        self.ignores(Signal::INT) && self.ignores(Signal::QUIT)
    }
}

/// Returns the bit of a signal in the masks of `/proc`.
const fn signal_mask(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// Reads all visible processes.
pub(super) fn read() -> io::Result<Vec<Process>> {
    Ok(list("/proc")?
        .filter_map(|(pid, _)| read_process(pid))
        .collect())
}

/// Reads this process and its descendants, at a cost that does not grow with the host's other
/// processes. It may miss some, and follows only main threads, of which ours adopts the orphans.
/// Returns `None` if the kernel does not list children.
pub(super) fn read_quickly() -> Option<Vec<Process>> {
    let mut unread = vec![read_process(getpid())?];
    let mut found = Vec::new();
    while let Some(parent) = unread.pop() {
        match children(parent.pid, parent.pid) {
            Some(ids) => unread.extend(ids.into_iter().filter_map(|id| read_child(&parent, id))),
            None if found.is_empty() => return None,
            None => {}
        }
        found.push(parent);
    }
    Some(found)
}

/// Reads the table repeatedly. To keep that quick on a large host, it skips the processes that it
/// knows not to descend from this one.
#[derive(Default)]
pub(super) struct Poller {
    /// Their ids and inodes. A process that reuses an id has a new inode in `/proc`.
    unrelated: HashMap<Pid, u64>,
}

impl Poller {
    /// Reads this process, its descendants, and maybe others.
    pub(super) fn read(&mut self) -> io::Result<Vec<Process>> {
        let (known, me) = (std::mem::take(&mut self.unrelated), getpid());
        let mut found = Vec::new();
        for (pid, inode) in list("/proc")? {
            if known.get(&pid) == Some(&inode) {
                self.unrelated.insert(pid, inode);
            } else if let Some(process) = read_process(pid) {
                let is_unrelated = |parent| self.unrelated.contains_key(&parent);
                if pid != me && process.parent.is_none_or(is_unrelated) {
                    self.unrelated.insert(pid, inode);
                } else {
                    found.push(process);
                }
            }
        }
        add_hidden(&mut found, me);
        Ok(found)
    }
}

/// Adds the descendants of `ancestor` that only their parents list.
fn add_hidden(all: &mut Vec<Process>, ancestor: Pid) {
    let mut unread = Vec::from_iter(all.iter().find(|it| it.pid == ancestor).cloned());
    unread.extend(descendants(all, ancestor));
    // The ancestor comes last, so that it lists a child whose parent ends meanwhile.
    while let Some(parent) = unread.pop() {
        let threads = list(&format!("/proc/{}/task", parent.pid.as_raw_nonzero()));
        let lists = (threads.into_iter().flatten()).filter_map(|(id, _)| children(parent.pid, id));
        for id in lists.flatten() {
            if let Some(known) = all.iter_mut().find(|it| it.pid == id) {
                known.parent = Some(parent.pid);
            } else if let Some(child) = read_child(&parent, id) {
                unread.extend(descendants(all, id));
                all.push(child);
            }
        }
    }
}

/// Returns the children of one thread, if the kernel shows them.
fn children(process: Pid, thread: Pid) -> Option<Vec<Pid>> {
    let (process, thread) = (process.as_raw_nonzero(), thread.as_raw_nonzero());
    let text = fs::read_to_string(format!("/proc/{process}/task/{thread}/children")).ok()?;
    let ids = text.split_ascii_whitespace();
    Some(Vec::from_iter(
        ids.filter_map(|id| Pid::from_raw(id.parse().ok()?)),
    ))
}

/// Reads a child, with system calls if `/proc` hides it. Returns `None` if it has ended.
fn read_child(parent: &Process, pid: Pid) -> Option<Process> {
    read_process(pid).or_else(|| {
        let (group, session) = match parent.session {
            Some(_) => (
                Some(getpgid(Some(pid)).ok()?),
                Some(getsid(Some(pid)).ok()?),
            ),
            // Those calls could return 0 here, which rustix does not allow for.
            None => (parent.group, None),
        };
        Some(Process {
            pid,
            parent: Some(parent.pid),
            group,
            session,
            is_zombie: false,
            is_busy: false,
            has_terminal: false,
            name: HIDDEN_NAME.to_owned(),
            ignored: 0,
            catches_term: false,
            is_supervisor: false,
        })
    })
}

/// Lists the ids and inodes lazily, so that a process which starts during a reading is still found.
fn list(folder: &str) -> io::Result<impl Iterator<Item = (Pid, u64)> + use<>> {
    let entries = fs::read_dir(folder)?.map_while(Result::ok);
    Ok(entries.filter_map(|entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        Some((pid, entry.ino()))
    }))
}

/// Returns `None` if the process has ended, or is hidden.
pub(super) fn read_process(pid: Pid) -> Option<Process> {
    parse(&fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?)
}

/// Returns the file name of a process's executable. The kernel hides that for another user's
/// process, and for one with capabilities, so the first word of the command line stands in.
pub(super) fn executable(process: &Process) -> Option<String> {
    let folder = format!("/proc/{}", process.pid.as_raw_nonzero());
    let path = fs::read_link(format!("{folder}/exe")).ok().or_else(|| {
        let words = BufReader::new(File::open(format!("{folder}/cmdline")).ok()?);
        Some(OsString::from_vec(words.split(0).next()?.ok()?).into())
    })?;
    // A login shell has a dash before its name.
    let name = path.file_name()?.to_string_lossy();
    Some(name.trim_start_matches('-').to_owned())
}

/// Reads `/proc/PID/stat`: the id, the name in brackets, the state, then numbers.
fn parse(stat: &[u8]) -> Option<Process> {
    // The name may contain anything, brackets as well.
    let name_end = stat.iter().rposition(|&byte| byte == b')')?;
    let id_end = stat.iter().position(|&byte| byte == b' ')?;
    let rest = std::str::from_utf8(stat.get(name_end + 1..)?).ok()?;
    // A process that is just being waited for has -1 as its group and session.
    let pid = |text: &str| {
        let raw = text.parse().ok().filter(|raw: &i32| *raw > 0);
        raw.and_then(Pid::from_raw)
    };
    let name = stat.get(id_end + 2..name_end)?;
    let fields: Vec<_> = rest.split_ascii_whitespace().collect();
    let [state, parent, group, session, ..] = fields[..] else {
        return None;
    };
    // In proc(5), the state is field 3, the terminal 7, the threads 20, the ignored signals 33, and
    // the caught ones 34.
    let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
    let [terminal, threads, ignored, caught] =
        [7, 20, 33, 34].map(|field| number(field).unwrap_or_default());
    Some(Process {
        pid: pid(std::str::from_utf8(&stat[..id_end]).ok()?)?,
        parent: pid(parent),
        group: pid(group),
        session: pid(session),
        is_zombie: matches!(state, "Z" | "X") && threads <= 1,
        is_busy: matches!(state, "R" | "D"),
        has_terminal: terminal != 0,
        name: String::from_utf8_lossy(name).into_owned(),
        ignored,
        catches_term: caught & signal_mask(Signal::TERM) != 0,
        is_supervisor: name == SUPERVISOR_NAME.to_bytes(),
    })
}

/// Returns the descendants of `ancestor`, each after its parent.
pub(super) fn descendants(all: &[Process], ancestor: Pid) -> Vec<Process> {
    let mut found = Vec::new();
    let mut parents = vec![ancestor];
    // Ids that were used again while the table was read could make it look like a circle.
    while !parents.is_empty() && found.len() <= all.len() {
        let is_child = |process: &&Process| {
            process
                .parent
                .is_some_and(|parent| parents.contains(&parent))
        };
        let children: Vec<Process> = all.iter().filter(is_child).cloned().collect();
        parents = children.iter().map(|child| child.pid).collect();
        found.extend(children);
    }
    found
}

#[cfg(test)]
impl Process {
    /// The signals that a script's background job ignores.
    pub(super) const KEYS: u64 = signal_mask(Signal::INT) | signal_mask(Signal::QUIT);

    pub(super) fn sample(id: i32, parent: i32, session: i32) -> Self {
        parse(format!("{id} (sh) S {parent} {id} {session}").as_bytes()).expect("it is a process")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pid(raw: i32) -> Pid {
        Pid::from_raw(raw).expect("not zero")
    }

    fn process(id: i32, parent: i32) -> Process {
        Process::sample(id, parent, 1)
    }

    #[test]
    fn a_line_is_read_whatever_the_name_of_the_process() {
        for name in ["sh", "a b", ") R 1 (", "(", "a\nb"] {
            let line = format!(
                "42 ({name}) S 7 40 30 34817 42 4194304 100 0 0 0 0 0 0 0 20 0 1 0 555 \
                 0 0 0 0 0 0 0 0 0 0 6 16384\n"
            );
            let expected = Process {
                pid: pid(42),
                parent: Some(pid(7)),
                group: Some(pid(40)),
                session: Some(pid(30)),
                is_zombie: false,
                is_busy: false,
                has_terminal: true,
                name: name.to_owned(),
                ignored: Process::KEYS,
                catches_term: true,
                is_supervisor: false,
            };
            assert_eq!(parse(line.as_bytes()), Some(expected), "{name:?}");
        }
        let kernel = parse(b"2 (kthreadd) S 0 0 0 0 -1").expect("it is a process");
        assert_eq!(
            (kernel.parent, kernel.group, kernel.session),
            (None, None, None)
        );
        assert!(parse(b"9 (sh) Z 1 9 9 0").is_some_and(|process| process.is_zombie));
        let leaving = parse(b"9 (sh) Z 0 -1 -1 0 -1").expect("it is a process");
        assert_eq!((leaving.group, leaving.session), (None, None));
        for wrong in [
            &b""[..],
            b"42",
            b"42 (sh)",
            b"42 (sh) S 1 2",
            b"(sh) S 1 2 3",
        ] {
            assert_eq!(parse(wrong), None);
        }
    }

    #[test]
    fn a_process_is_no_zombie_while_one_of_its_threads_runs() {
        for (threads, is_zombie) in [(1, true), (2, false)] {
            let line = format!("9 (job) Z 1 9 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 555");
            assert_eq!(parse(line.as_bytes()).unwrap().is_zombie, is_zombie);
        }
    }

    #[test]
    fn descendants_are_found_at_every_depth() {
        let all = [
            process(30, 20),
            process(1, 0),
            process(20, 10),
            process(10, 1),
            process(11, 1),
            process(21, 10),
        ];
        let ids = |found: Vec<Process>| -> Vec<i32> {
            found
                .iter()
                .map(|process| process.pid.as_raw_nonzero().get())
                .collect()
        };
        assert_eq!(ids(descendants(&all, pid(10))), [20, 21, 30]);
        assert!(descendants(&all, pid(30)).is_empty());
    }

    #[test]
    fn a_circle_comes_to_an_end() {
        let all = [process(10, 20), process(20, 10)];
        assert!(descendants(&all, pid(10)).len() <= 4);
    }

    #[test]
    fn a_poller_does_not_skip_a_process_that_has_reused_an_id() {
        let mut poller = Poller::default();
        poller.unrelated.insert(getpid(), u64::MAX);
        for _ in 0..2 {
            assert!(poller.read().unwrap().iter().any(|it| it.pid == getpid()));
        }
    }

    #[test]
    fn this_process_is_in_the_table() {
        let me = rustix::process::getpid();
        let all = read().expect("/proc can be read");
        let mine = all.iter().find(|process| process.pid == me);
        assert_eq!(
            mine.map(|process| process.parent),
            Some(rustix::process::getppid())
        );
    }
}
