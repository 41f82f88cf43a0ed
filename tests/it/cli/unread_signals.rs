//! A signal that has arrived counts in the next decision, however busy the host is.

use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use super::ctrl_c::{CTRL_C, SLEEP, assert_stops, script};
use super::{Running, client, ran, send};
use crate::harness::process::{await_stopped, detached_shell, status_field};
use crate::harness::{Cluster, PATIENCE, Server, eventually};

/// A command that exits 0 when it is interrupted. It prints its id and its supervisor's.
const GRACEFUL: &str = "trap \"exit 0\" INT TERM; echo supervisor $PPID; echo command $$; \
                        while :; do sleep 0.05; done";

/// An empty set of signals in the status of a process.
pub(super) const NO_SIGNALS: &str = "0000000000000000";

/// Returns the ids of all threads of a process but the first.
fn other_threads(pid: u32) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process is there");
    let ids = threads.map(|thread| thread.expect("it can be read").file_name());
    let ids = ids.map(|id| id.display().to_string());
    ids.filter(|id| *id != pid.to_string()).collect()
}

/// Stops all threads of a process but the first, as a busy host may, until the result is dropped.
/// Only a process that has other threads makes this need Python and ptrace.
fn stall_other_threads(pid: u32) -> Option<Running> {
    let others = other_threads(pid);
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
    let next = ran(
        "once",
        &server.address,
        "--id 1 --remember 1d --wait 0 job -- echo repeated",
    );
    assert_eq!((next.0, next.1.as_str()), (0, "repeated\n"));
}

#[test]
fn a_run_has_no_record_after_term_to_all_of_its_processes() {
    let server = Server::single(&[]);
    let rest = [
        "--id",
        "1",
        "--remember=1d",
        "--lease",
        "250",
        "job",
        "-c",
        GRACEFUL,
    ];
    let mut once = Running::start(client("once", &server.address, &rest));
    let command = Pid::from_raw(once.said("command ").parse().expect("a number"));
    let _stalled = stall_other_threads(once.process.pid());
    once.process.signal(Signal::TERM);
    // The forwarded TERM may have ended it already.
    let _ = kill_process(command.expect("a process id"), Signal::TERM);
    assert_eq!(once.code(), 143);
    assert_is_repeated(&server);
}

#[test]
fn a_run_has_no_record_after_ctrl_c() {
    let server = Server::single(&[]);
    let line = format!("\"$0\" once --id 1 --remember 1d --lease 250 job -c '{GRACEFUL}'");
    let mut script = script(&server, &line);
    let _stalled = stall_other_threads(holder(&script));
    script.process.type_in(CTRL_C);
    assert_eq!(script.said("next "), "130");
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
    let rest = ["--id", "1", "--remember=1d", "job", "-c", &line];
    let once = Running::start(client("once", &server.address, &rest));
    once.said("command ");
    once.process.signal(Signal::USR1);
    once.said("reloaded");
    eventually("it sleeps", PATIENCE, || {
        (status_field(once.process.pid(), "State:") == "S").then_some(())
    });
}

/// A thread that takes a signal could be preempted before it has stored it.
#[test]
fn the_threads_that_look_up_names_block_the_signals_and_the_command_does_not() {
    let cluster = Cluster::start(1);
    // A node that is down is looked up again and again, which keeps such a thread alive.
    let addresses = format!("{},localhost:1", cluster.nodes[0].address);
    let rest = [
        "--id",
        "1",
        "--remember=1d",
        "job",
        "-c",
        "echo command $$; exec sleep 600",
    ];
    let once = Running::start(client("once", &addresses, &rest));
    let (holder, command) = (once.process.pid(), once.pid("command "));
    // HUP, INT, QUIT, USR1, USR2, TERM and CHLD.
    let expected = "SigBlk:\t0000000000014a07\n";
    eventually("the other threads block those alone", PATIENCE, || {
        let others = other_threads(holder);
        let blocks = |id| {
            let status = std::fs::read_to_string(format!("/proc/{holder}/task/{id}/status"));
            status.is_ok_and(|status| status.contains(expected))
        };
        (!others.is_empty() && others.iter().all(blocks)).then_some(())
    });
    eventually("the command blocks none", PATIENCE, || {
        (status_field(command, "SigBlk:") == NO_SIGNALS).then_some(())
    });
}

/// Sends TERM to the process that holds the lock, and waits until it has forwarded that.
fn await_forwarded_term(holder: &Running) {
    holder.process.signal(Signal::TERM);
    let field = |name| status_field(holder.process.pid(), name);
    eventually("it has taken the signal and sleeps again", PATIENCE, || {
        (field("ShdPnd:") == NO_SIGNALS && field("State:") == "S").then_some(())
    });
}

#[test]
fn a_term_to_the_supervisor_does_not_hide_the_forwarded_one() {
    let server = Server::single(&[]);
    let rest = [
        "--id",
        "1",
        "--remember=1d",
        "--lease",
        "250",
        "job",
        "-c",
        GRACEFUL,
    ];
    let mut once = Running::start(client("once", &server.address, &rest));
    once.said("command ");
    let supervisor = once.supervisor();
    send(supervisor, Signal::STOP);
    await_stopped(supervisor);
    send(supervisor, Signal::TERM);
    await_forwarded_term(&once);
    send(supervisor, Signal::CONT);
    assert_eq!(once.code(), 143);
    assert_is_repeated(&server);
}

#[test]
#[ignore = "needs strace"]
fn a_command_does_not_start_after_a_term_while_its_supervisor_starts() {
    let server = Server::single(&[]);
    let strace = "strace -D -f -P /proc/self/exe -e trace=execve -e inject=execve:signal=STOP";
    let mut once = Running::start(detached_shell(&format!(
        "exec {strace} \"$0\" once --addrs {} --id 1 --remember 1d --lease 250 job \
         -c 'echo started'",
        server.address
    )));
    eventually("the supervisor is stopped", PATIENCE, || {
        (once.process.log().contains("stopped by SIGSTOP")).then_some(())
    });
    await_forwarded_term(&once);
    send(once.supervisor(), Signal::CONT);
    assert_eq!((once.code(), once.count("started")), (143, 0));
    assert_is_repeated(&server);
}

/// Runs `once` in a script, with an INT from the kernel as it writes its first message. That is
/// after the reply to the begin. Returns the messages, once it has ended of that INT.
fn interrupt_first_message(server: &Server) -> String {
    let dir = tempfile::TempDir::new().expect("a temporary directory");
    let messages = dir.path().join("messages");
    let path = messages.display();
    let strace = format!("strace -o /dev/null -P {path} -e inject=write:signal=INT:when=1");
    let line = format!("{strace} \"$0\" once --id 1 --remember 1d job -- echo started 2>{path}");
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
    assert_eq!(
        ran("once", &server.address, "--id 1 --remember 1d job -- false").0,
        1
    );
    assert!(interrupt_first_message(&server).contains("skipped \"job@1\""));
    assert_eq!(ran("lock", &server.address, "--wait 0 job -- true").0, 0);
}
