//! One process of the binary under test: started, signalled, and gone when it is dropped.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Once};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2};

use super::{PATIENCE, eventually, programs};

/// Lines of a log that are shown when a test fails.
const LAST_LINES: usize = 80;

/// The binary under test, with none of the caller's settings in its environment. Its admin endpoint
/// is off unless a flag says otherwise: tests run side by side.
pub(crate) fn binary() -> Command {
    clean(Command::new(binary_path()))
}

/// The one that cargo built, or SHIPPED_BINARY.
pub(crate) fn binary_path() -> PathBuf {
    let shipped = std::env::var_os("SHIPPED_BINARY");
    shipped.map_or_else(|| env!("CARGO_BIN_EXE_ticketing").into(), PathBuf::from)
}

/// The path of the version that follows the binary under test.
pub(crate) fn next_version() -> PathBuf {
    let path = Path::new(env!("CARGO_BIN_EXE_ticketing")).with_file_name("ticketing-next");
    assert!(path.exists(), "run tests/it/next_version/build first");
    path
}

/// The path of the server of the last release.
pub(crate) fn released_version() -> PathBuf {
    release_of("3d0cdc61")
}

/// The path of the last command line that speaks protocol levels 2 and 3.
pub(crate) fn caller_of_old_levels() -> PathBuf {
    release_of("b11b5691")
}

fn release_of(commit: &str) -> PathBuf {
    let name = format!("ticketing-{commit}");
    let path = Path::new(env!("CARGO_BIN_EXE_ticketing")).with_file_name(name);
    assert!(
        path.exists(),
        "run `tests/it/released_version/build {commit}` first"
    );
    path
}

/// The path of a server that reads no format above this version, so that its cluster offers no
/// higher protocol level. It is [`next_version`] under a name that tells it so.
pub(crate) fn older_format(version: u8) -> PathBuf {
    next_version().with_file_name(format!("ticketing-format-{version}"))
}

/// The binary under test in a session of its own: without the terminal that the tests may have.
pub(crate) fn detached() -> Command {
    let mut command = heeding("setsid");
    command.arg(binary_path());
    command
}

/// A shell's line in a session of its own; `$0` is the binary under test.
pub(crate) fn detached_shell(line: &str) -> Command {
    let mut command = heeding("setsid");
    command.args(["sh", "-c", line]).arg(binary_path());
    command
}

/// A line typed to a shell with job control, on a terminal of its own; `$0` is the binary under
/// test. What is written to the standard input is what a person types.
pub(crate) fn on_terminal(line: &str) -> Command {
    programs::require(&["script"]);
    let mut command = heeding("script");
    command
        .args(["--quiet", "--return", "--flush", "--command"])
        .args(["exec bash -mc \"$LINE\" \"$BINARY\"", "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("LINE", line)
        .env("BINARY", binary_path())
        .stdin(Stdio::piped());
    command
}

/// The binary under test as the first process of a PID namespace, as in a container, in the session
/// of the process that made it: it sees neither its parent nor its session.
pub(crate) fn contained() -> Command {
    let mut command = heeding("unshare");
    // In a user namespace, root could not reach a binary in another user's private home.
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command
        .args(["--pid", "--fork", "--mount-proc"])
        .arg(binary_path());
    command
}

/// A program that handles every signal, also when the parent of the tests ignores some (`nohup`, a
/// job in a script's background): what is ignored at the start stays so, and is not what is tested
/// here.
fn heeding(program: &str) -> Command {
    static CAUGHT: Once = Once::new();
    CAUGHT.call_once(catch_ignored_signals);
    programs::require(&programs::OF_SHELL_LINES);
    clean(Command::new(program))
}

/// Gives the ignored signals a handler that does nothing. That is the same to this process, but
/// `exec` resets a handler to the default. Only GNU's `env` has an option for this.
fn catch_ignored_signals() {
    let mask = u64::from_str_radix(&status_field("self", "SigIgn:"), 16);
    let ignored = mask.expect("the mask is hexadecimal");
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2] {
        if ignored & (1 << (signal - 1)) != 0 {
            signal_hook::flag::register(signal, Arc::default()).expect("it can be caught");
        }
    }
}

/// Returns the first word after `name` in the status of a process.
pub(crate) fn status_field(pid: impl Display, name: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is there");
    let rest = status.lines().find_map(|line| line.strip_prefix(name));
    let value = rest.and_then(|rest| rest.split_whitespace().next());
    value.expect("the kernel reports it").to_owned()
}

/// Takes the caller's settings out of a command's environment, switches the admin endpoint off, and
/// asks for small files.
pub(crate) fn clean(mut command: Command) -> Command {
    let inherited = [
        "PATH",
        "HOME",
        "TMPDIR",
        "LD_LIBRARY_PATH",
        "LLVM_PROFILE_FILE",
    ];
    command.env_clear().stdin(Stdio::null());
    for name in inherited {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }
    command.env("ADMIN_BIND", "off");
    command.env("TEST_SMALL_FILES", "1");
    command
}

/// Runs a command to its end and gives back what it said; kills it when it takes too long.
pub(crate) fn output(mut command: Command, within: Duration) -> Output {
    let child = spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let pid = Pid::from_child(&child);
    let (done, finished) = std::sync::mpsc::channel();
    // A thread of its own reads both pipes, so that a talkative command is not blocked on them.
    std::thread::spawn(move || done.send(child.wait_with_output().expect("it can be awaited")));
    finished.recv_timeout(within).unwrap_or_else(|_| {
        let _ = kill_process(pid, Signal::KILL);
        // A process that it has started may keep the pipes open.
        let output = finished.recv_timeout(PATIENCE);
        panic!("{command:?} did not end within {within:?}: {output:?}")
    })
}

fn spawn(command: &mut Command) -> Child {
    let child = command.spawn();
    child.unwrap_or_else(|error| panic!("cannot start {:?}: {error}", command.get_program()))
}

/// A process in the background, with everything it says in a file.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
    name: String,
}

impl Process {
    /// Starts it; `log` is appended to.
    pub(crate) fn spawn(name: &str, mut command: Command, log: &Path) -> Self {
        let file = File::options()
            .create(true)
            .append(true)
            .open(log)
            .expect("the log file can be written");
        let copy = file.try_clone().expect("a file handle can be copied");
        let child = spawn(command.stdout(copy).stderr(file));
        Self {
            child,
            log: log.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Types on its terminal, or whatever its standard input is.
    pub(crate) fn type_in(&mut self, text: &str) {
        let stdin = self.child.stdin.as_mut().expect("its input is a pipe");
        stdin.write_all(text.as_bytes()).expect("it reads");
    }

    /// Its process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its process id, for system calls.
    pub(crate) fn id(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Sends a signal. After SIGSTOP it waits for all threads, because one of them takes the signal
    /// and stops the others. Until that one gets the CPU, a follower still acknowledges entries.
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.id(), signal).expect("the process is there");
        if signal == Signal::STOP {
            await_stopped(self.pid());
        }
    }

    /// SIGKILL, and waits until it is gone.
    pub(crate) fn kill(&mut self) {
        // An error says that it ended before; the wait sees that as well.
        let _ = self.child.kill();
        self.child.wait().expect("a child can be awaited");
    }

    /// How it ended, if it has.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be looked at")
    }

    /// Waits for its end.
    pub(crate) fn wait(&mut self, within: Duration) -> ExitStatus {
        let what = format!("the end of {}", self.name);
        eventually(&what, within, || self.ended())
    }

    /// Everything it has said.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Resident memory in KiB.
    pub(crate) fn resident_kib(&self) -> u64 {
        status_field(self.pid(), "VmRSS:")
            .parse()
            .expect("the kernel says VmRSS in KiB")
    }

    /// User and system time used so far, in milliseconds.
    pub(crate) fn busy_ms(&self) -> u64 {
        let path = format!("/proc/{}/stat", self.pid());
        let stat = fs::read_to_string(path).expect("the process is there");
        // The name in brackets may contain spaces; fields 14 and 15 count from its end.
        let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        let ticks: u64 = fields
            .skip(11)
            .take(2)
            .filter_map(|field| field.parse::<u64>().ok())
            .sum();
        // USER_HZ is 100 on every Linux that Rust runs on.
        ticks * 10
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Shows the end of a log beside the panic of a test.
pub(crate) fn show(name: &str, state: &str, log: &str) {
    let lines: Vec<_> = log.lines().collect();
    eprintln!("--- {name} {state}; its last words:");
    for line in &lines[lines.len().saturating_sub(LAST_LINES)..] {
        eprintln!("    {line}");
    }
}

/// True while a process with this id exists and is no zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    state(Path::new(&format!("/proc/{pid}"))).is_some_and(|state| state != 'Z')
}

/// Waits until all threads of a process have stopped.
pub(crate) fn await_stopped(pid: u32) {
    eventually("all threads stop", PATIENCE, || {
        let threads = fs::read_dir(format!("/proc/{pid}/task"));
        let threads = threads.into_iter().flatten().flatten();
        // A thread may end meanwhile.
        let mut states = threads.filter_map(|thread| state(&thread.path()));
        let is_stopped = states.all(|state| matches!(state, 'T' | 't' | 'Z'));
        is_stopped.then_some(())
    });
}

/// Returns the state of the process or thread with this folder in `/proc`, if it still exists.
fn state(folder: &Path) -> Option<char> {
    let stat = fs::read_to_string(folder.join("stat")).ok()?;
    let (_name, rest) = stat.rsplit_once(") ")?;
    rest.chars().next()
}

/// The processes that `parent` started and that are still there.
pub(crate) fn children(parent: u32) -> Vec<u32> {
    let path = format!("/proc/{parent}/task/{parent}/children");
    let list = fs::read_to_string(path).unwrap_or_default();
    list.split_whitespace()
        .filter_map(|pid| pid.parse().ok())
        .collect()
}
