//! Whatever a process is started with and in must not change what it promises.

use rustix::process::Signal;

use std::process::Command;

use super::{Running, code, code_of, result_of, send, stubborn_tree, tree, with_tree};
use crate::harness::metrics::Page;
use crate::harness::ports::Ports;
use crate::harness::process::{Process, binary_path, detached_shell, is_alive};
use crate::harness::{PATIENCE, Raw, SETTLE, Server, acquire, eventually, release};

/// Runs the rest of a line with SIGCHLD ignored.
const IGNORING_CHILDREN: &str = r#"exec bash -c 'trap "" CHLD; exec "$@"' bash"#;

/// `ticketing lock` of `job` with this command, started by a process that ignores its children.
fn childless(server: &Server, command: &str) -> Command {
    detached_shell(&format!(
        "{IGNORING_CHILDREN} \"$0\" lock --addrs {} --lease 250 job -- {command}",
        server.address
    ))
}

#[test]
fn how_a_command_ends_is_seen_although_children_were_ignored() {
    // Signal 17 is the lowest bit of the fifth digit from the right.
    let line = format!("{IGNORING_CHILDREN} grep 'SigIgn:.*1....$' /proc/self/status");
    assert_eq!(code_of(detached_shell(&line)), 0, "bash passes it on");
    let server = Server::single(&[]);
    assert_eq!(code_of(childless(&server, "sh -c 'exit 4'")), 4);
    assert_eq!(code_of(childless(&server, "no-such-command")), 127);
}

/// gVisor's `/proc/self/status` has no `SigIgn`. Here that whole file reads as empty.
#[test]
#[ignore = "needs strace"]
fn a_run_is_recorded_although_children_were_ignored_and_the_kernel_does_not_show_that() {
    let server = Server::single(&[]);
    let strace = "strace -D -P /proc/$$/status -e trace=read -e inject=read:retval=0";
    let once = format!(
        "{IGNORING_CHILDREN} \"$0\" once --addrs {} --id 1 --remember 1d job -c 'echo ran; exit 4'",
        server.address
    );
    let line = once.replacen("exec ", &format!("exec {strace} "), 1);
    let (code, output, error) = result_of(detached_shell(&line));
    assert!(error.contains("(INJECTED)"), "{error}");
    assert_eq!((code, output.as_str()), (4, "ran\n"), "{error}");
    let (code, output, error) = result_of(detached_shell(&line));
    assert_eq!((code, output.as_str()), (1, ""));
    assert!(error.contains("exit 4\". To run it again"), "{error}");
}

#[test]
fn nothing_outlives_a_killed_supervisor_although_children_were_ignored() {
    let server = Server::single(&[]);
    let mut command = with_tree(childless(&server, "sh -c \"$TREE\""));
    command.env("TREE", stubborn_tree());
    let mut running = Running::start(command);
    let pids = tree(&running);
    send(running.supervisor(), Signal::KILL);
    assert_eq!(running.code(), code::KILLED);
    assert_eq!(pids.iter().filter(|&&pid| is_alive(pid)).count(), 0);
}

/// A single server that a shell starts like this.
fn serves(redirections: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut ports = Ports::reserve(1);
    let port = ports.next();
    let line = format!("exec \"$0\" serve --port {port} {redirections}");
    let mut process = Process::spawn("server", detached_shell(&line), &dir.path().join("log"));
    let address = format!("127.0.0.1:{port}");
    eventually("it accepts connections", SETTLE, || {
        let ended = process.ended();
        assert!(ended.is_none(), "it has ended: {ended:?}");
        Raw::open(&address).ok()
    });
    Raw::connect(&address).ask(acquire("job", 0, 30, 1)).token();
    // The end is something to log as well.
    process.signal(Signal::TERM);
    assert_eq!(process.wait(2 * PATIENCE).code(), Some(0));
}

#[test]
fn a_server_does_not_depend_on_its_log_being_written() {
    serves("2> /dev/full");
}

#[test]
fn a_server_needs_no_standard_streams() {
    serves("<&- >&- 2>&-");
}

#[test]
fn a_command_under_a_lock_needs_no_standard_streams() {
    let server = Server::single(&[]);
    let line = format!(
        "exec \"$0\" lock --addrs {} job -- sh -c 'exit 4' <&- >&- 2>&-",
        server.address
    );
    assert_eq!(code_of(detached_shell(&line)), 4);
    // Nor can the error be written.
    let line = format!(
        "exec \"$0\" lock --addrs {} job -- no-such-command 2> /dev/full",
        server.address
    );
    assert_eq!(code_of(detached_shell(&line)), 127);
}

#[test]
fn a_program_that_was_replaced_during_the_wait_still_runs_its_command() {
    let server = Server::single(&[]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let program = dir.path().join("ticketing");
    // If this process wrote it, another test's fork could keep it open, and `exec` would fail.
    let copied = Command::new("cp").arg(binary_path()).arg(&program).status();
    assert!(copied.expect("cp is there").success());
    let mut holder = Raw::connect(&server.address);
    let token = holder.ask(acquire("job", 0, 250, 1)).token();
    let line = format!(
        "exec '{}' lock --addrs {} --wait 200 job -- sh -c 'exit 4'",
        program.display(),
        server.address
    );
    let mut running = Running::start(detached_shell(&line));
    eventually("it waits", PATIENCE, || {
        (Page::of(&server.admin).get("ticketing_waiters") == 1.0).then_some(())
    });
    std::fs::remove_file(&program).expect("it is there");
    holder.ask(release("job", token));
    assert_eq!(running.code(), 4);
}

#[test]
#[ignore = "needs strace"]
fn without_subreapers_the_cause_is_named_and_no_run_is_used_up() {
    let server = Server::single(&[]);
    let once = format!(
        "once --addrs {} --id 1 --remember 1d --at-most-once job",
        server.address
    );
    let strace = "strace -o /dev/null -e trace=prctl -e inject=prctl:error=EINVAL";
    let line = format!("exec {strace} \"$0\" {once} -- echo ran");
    let (exit, out, error) = result_of(detached_shell(&line));
    assert_eq!((exit, &*out), (1, ""), "{error}");
    assert!(error.contains("PR_SET_CHILD_SUBREAPER"), "{error}");
    let line = format!("exec \"$0\" {once} -- echo ran");
    assert_eq!(result_of(detached_shell(&line)).1, "ran\n");
}
