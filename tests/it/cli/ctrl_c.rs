//! Ctrl-C stops the bash script around `lock`, `once` or `acquire`, as it would without them.

use rustix::process::Signal;

use super::unread_signals::NO_SIGNALS;
use super::{Running, ran, send};
use crate::harness::http::get;
use crate::harness::process::{on_terminal, status_field};
use crate::harness::{Raw, SETTLE, Server, acquire, eventually};

pub(super) const CTRL_C: &str = "\u{3}";

/// A command that INT ends.
pub(super) const SLEEP: &str = "sh -c 'echo ready; exec sleep 600'";

/// Starts a script of `line` and a next step on a terminal. `$0` is the binary under test.
pub(super) fn script(server: &Server, line: &str) -> Running {
    let mut command = on_terminal("exec bash -c \"$SCRIPT\" \"$0\"");
    command.env("SCRIPT", format!("{line}; code=$?; echo; echo next $code"));
    command.env("TICKETING_ADDRS", &server.address);
    Running::start(command)
}

/// Types Ctrl-C, and returns the script's output once it has ended without its next step.
pub(super) fn assert_stops(mut script: Running) -> String {
    script.process.type_in(CTRL_C);
    let (code, log) = (script.code(), script.process.log());
    assert!(code == 130 && !log.contains("\nnext"), "{code}: {log}");
    log
}

#[test]
fn it_stops_the_script_after_the_release_and_the_messages() {
    let server = Server::single(&[]);
    for (call, message) in [
        (format!("lock --lease 250 job -- {SLEEP}"), ""),
        (format!("lock job -- \"$0\" lock inner -- {SLEEP}"), ""),
        (
            format!("once --id 1 --remember 1d --lease 250 job -- {SLEEP}"),
            "\"job@1\" was not recorded",
        ),
    ] {
        let script = script(&server, &format!("\"$0\" {call}"));
        script.said("ready");
        assert!(assert_stops(script).contains(message), "{call}");
        assert_eq!(ran("lock", &server.address, "--wait 0 job -- true").0, 0);
    }
}

#[test]
fn it_stops_the_script_during_a_wait() {
    let server = Server::single(&[]);
    Raw::connect(&server.address)
        .ask(acquire("job", 0, 250, 1))
        .token();
    let await_waiters = |count: u64| {
        eventually("the queue changes", SETTLE, || {
            (get(&server.admin, "/v1/locks").json()["locks"][0]["waiters"] == count).then_some(())
        });
    };
    for call in [
        "lock job -c true",
        "once --id 1 --remember 1d job -c true",
        "acquire --lease 30 job",
        "acquire --holder me --lease 1h job",
    ] {
        let script = script(&server, &format!("\"$0\" {call} --wait forever"));
        await_waiters(1);
        assert_stops(script);
        await_waiters(0);
    }
}

#[test]
fn a_command_that_handles_it_keeps_its_exit_code() {
    let server = Server::single(&[]);
    for (call, code) in [
        ("lock", "0"),
        ("lock", "130"),
        ("once --id 1 --remember 1d", "130"),
    ] {
        let command = format!("trap \"exit {code}\" INT; echo ready; while :; do sleep 0.05; done");
        let mut script = script(&server, &format!("\"$0\" {call} job -- sh -c '{command}'"));
        script.said("ready");
        script.process.type_in(CTRL_C);
        assert_eq!(script.said("next "), code, "{call}");
    }
}

#[test]
fn a_later_int_from_a_program_still_gives_an_exit() {
    let server = Server::single(&[]);
    let command = "trap \"is_typed=1\" INT; echo supervisor $PPID; \
                   until [ $is_typed ]; do sleep 0.05; done; \
                   trap - INT; echo; echo handled; exec sleep 600";
    let mut script = script(&server, &format!("\"$0\" lock job -- sh -c '{command}'"));
    let lock = status_field(script.pid("supervisor "), "PPid:");
    script.process.type_in(CTRL_C);
    script.said("handled");
    // The kernel would merge the second INT with one that is still pending.
    let lock = lock.parse().unwrap();
    eventually("it has taken the first", SETTLE, || {
        (status_field(lock, "ShdPnd:") == NO_SIGNALS).then_some(())
    });
    send(lock, Signal::INT);
    assert_eq!(script.said("next "), "130");
}

#[test]
fn a_lost_lock_keeps_its_exit_code() {
    let server = Server::single(&[]);
    let command = "sh -c 'echo token $TICKETING_TOKEN; exec sleep 600'";
    let line = format!("\"$0\" lock --lease 250 job -- {command}");
    let mut script = script(&server, &line);
    let token = script.said("token ");
    assert_eq!(
        ran("release", &server.address, &format!("job {token}")).0,
        0
    );
    script.process.type_in(CTRL_C);
    assert_eq!(script.said("next "), "80");
}

#[test]
#[ignore = "needs user namespaces"]
fn process_1_exits_because_it_cannot_die_of_its_own_signal() {
    let server = Server::single(&[]);
    let user = match rustix::process::geteuid().is_root() {
        true => "",
        false => "--user --map-root-user",
    };
    let line = format!("unshare {user} --pid --fork --mount-proc \"$0\" lock job -- {SLEEP}");
    let mut script = script(&server, &line);
    script.said("ready");
    script.process.type_in(CTRL_C);
    assert_eq!(script.said("next "), "130");
}
