//! A signal that has arrived counts in the next decision, however busy the host is.

use std::process::Command;

use rustix::process::{Pid, PidfdFlags, Signal, getpid, kill_process, pidfd_open};

use super::ctrl_c::{CTRL_C, SLEEP, assert_stops, script};
use super::{Running, client, ran};
use crate::harness::process::status_field;
use crate::harness::{PATIENCE, Server, eventually};

/// A command that exits 0 when it is interrupted. It prints its id and its supervisor's.
const GRACEFUL: &str = "trap \"exit 0\" INT TERM; echo supervisor $PPID; echo command $$; \
                        while :; do sleep 0.05; done";

/// Stops all threads of a process but the first, as a busy host may, until the result is dropped.
/// Only a process that has other threads makes this need Python and ptrace.
fn stall_other_threads(pid: u32) -> Option<Running> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process is there");
    let threads = threads.map(|thread| thread.expect("it can be read").file_name());
    let others: Vec<_> = threads.filter(|id| *id != *pid.to_string()).collect();
    (!others.is_empty()).then(|| {
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("stall_threads.py")]);
        command.args(others);
        let tracer = Running::start(command);
        tracer.said("stalled");
        tracer
    })
}

/// Returns the process that holds the lock, once the command has printed its supervisor's id.
fn holder(script: &Running) -> u32 {
    let parent = status_field(script.pid("supervisor "), "PPid:");
    parent.parse().expect("a process id")
}

fn assert_is_repeated(server: &Server) {
    let next = ran("once", &server.address, "--id 1 --wait 0 job echo repeated");
    assert_eq!((next.0, next.1.as_str()), (0, "repeated\n"));
}

#[test]
fn a_run_has_no_record_after_term_to_all_of_its_processes() {
    let server = Server::single(&[]);
    let rest = ["--id", "1", "--lease", "250", "job", "-c", GRACEFUL];
    let mut once = Running::start(client("once", &server.address, &rest));
    let command = Pid::from_raw(once.said("command ").parse().expect("a number"));
    let _stalled = stall_other_threads(once.process.pid());
    once.process.signal(Signal::TERM);
    // The forwarded TERM may have ended it already.
    let _ = kill_process(command.expect("a process id"), Signal::TERM);
    assert_eq!(once.code(), 0);
    assert_is_repeated(&server);
}

#[test]
fn a_run_has_no_record_after_ctrl_c() {
    let server = Server::single(&[]);
    let line = format!("\"$0\" once --id 1 --lease 250 job -c '{GRACEFUL}'");
    let mut script = script(&server, &line);
    let _stalled = stall_other_threads(holder(&script));
    script.process.type_in(CTRL_C);
    assert_eq!(script.said("next "), "0");
    assert_is_repeated(&server);
}

#[test]
fn ctrl_c_stops_the_script_around_a_lock() {
    let server = Server::single(&[]);
    let command = SLEEP.replace("ready", "supervisor $PPID");
    let line = format!("\"$0\" lock --lease 250 job -- {command}");
    let script = script(&server, &line);
    let _stalled = stall_other_threads(holder(&script));
    assert_stops(script);
}

#[test]
fn it_sleeps_again_after_a_signal_that_is_no_stop() {
    let server = Server::single(&[]);
    let line = format!("trap 'echo reloaded' USR1; {GRACEFUL}");
    let rest = ["--id", "1", "job", "-c", &line];
    let once = Running::start(client("once", &server.address, &rest));
    once.said("command ");
    once.process.signal(Signal::USR1);
    once.said("reloaded");
    eventually("it sleeps", PATIENCE, || {
        (status_field(once.process.pid(), "State:") == "S").then_some(())
    });
}

/// With CHLD behind it, a thread that looks up names could take the TERM, and be preempted.
#[test]
fn the_end_of_the_command_raises_no_second_signal() {
    let server = Server::single(&[]);
    let rest = ["--id", "1", "job", "-c", GRACEFUL];
    let once = Running::start(client("once", &server.address, &rest));
    once.said("command ");
    let caught = u64::from_str_radix(&status_field(once.process.pid(), "SigCgt:"), 16);
    let is_caught = caught.expect("it is hexadecimal") >> (Signal::CHILD.as_raw() - 1) & 1 == 1;
    // An old kernel has no other way to wait.
    assert!(!is_caught || pidfd_open(getpid(), PidfdFlags::NONBLOCK).is_err());
}

/// Runs `once` in a script, with an INT from the kernel as it writes its first message. That is
/// after the reply to the begin. Returns the messages, once it has ended of that INT.
fn interrupt_first_message(server: &Server) -> String {
    let dir = tempfile::TempDir::new().expect("a temporary directory");
    let messages = dir.path().join("messages");
    let path = messages.display();
    let strace = format!("strace -o /dev/null -P {path} -e inject=write:signal=INT:when=1");
    let line = format!("{strace} \"$0\" once --id 1 job -- echo started 2>{path}");
    let script = script(server, &line);
    // Only the traced process gets that INT, so the script continues.
    assert_eq!(script.said("next "), "130");
    assert!(!script.process.log().contains("started"));
    std::fs::read_to_string(messages).expect("it was written")
}

#[test]
#[ignore = "needs strace"]
fn a_command_does_not_start_after_ctrl_c() {
    let server = Server::single(&[]);
    // The first message is the warning about single mode.
    assert!(interrupt_first_message(&server).contains("\"job@1\" was not recorded"));
    assert_is_repeated(&server);
}

#[test]
#[ignore = "needs strace"]
fn a_skip_does_not_hide_ctrl_c() {
    let server = Server::single(&[]);
    assert_eq!(ran("once", &server.address, "--id 1 job false").0, 1);
    assert!(interrupt_first_message(&server).contains("skipped \"job@1\""));
    assert_eq!(ran("lock", &server.address, "--wait 0 job true").0, 0);
}
