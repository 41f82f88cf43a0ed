//! Work in a session of its own ends with a stop, and a daemon does not.
//!
//! `tests/programs` has the wrappers that need root.

use std::process::{Command, Stdio};

use rustix::process::Signal;

use super::{A_MOMENT, Running, client, code, gone, lock, ran, result_of, send};
use crate::harness::Server;
use crate::harness::process::{binary_path, is_alive, on_terminal};

/// Starts a daemon. After TERM it cleans up, and then runs `$THEN`.
const WORK: &str = r#"
    echo daemon $(setsid -f sh -c 'echo $$; exec sleep 600 >&- 2>&-' </dev/null)
    trap 'sleep 0.1; echo; echo cleaned; $THEN' TERM
    echo token $TICKETING_TOKEN; echo work $$
    while :; do sleep 0.05; done"#;

const WRAPPED: &str = r#"setsid -fw sh -c "$WORK""#;

/// Times that no test reaches.
const PATIENT: &str = "--renew --lease=250 --kill-after=100";

fn locked(server: &Server, flags: &str, line: &str) -> Command {
    let mut command = lock(&server.address, &Vec::from_iter(flags.split(' ')));
    command.args(["job", "-c", line]);
    command
}

fn start(mut command: Command, then: &str) -> Running {
    command.env("WORK", WORK).env("THEN", then);
    let running = Running::start(command);
    running.said("work ");
    running
}

/// Returns true if the process was still running, and ends it.
fn has_survived(running: &Running, word: &str) -> bool {
    let pid = running.pid(word);
    let is_running = is_alive(pid);
    if is_running {
        send(pid, Signal::KILL);
    }
    is_running
}

fn check_only_the_daemon_is_left(running: &mut Running, exit: i32) {
    let code = running.code();
    let left = ["work ", "daemon "].map(|word| has_survived(running, word));
    assert_eq!((code, left), (exit, [false, true]));
}

#[test]
fn a_signal_that_ends_the_command_lets_its_work_clean_up() {
    let server = Server::single(&[]);
    let nested = format!("setsid -fw {WRAPPED}");
    let trapped = format!("trap 'exit 0' HUP; {WRAPPED}; sleep 600");
    for (line, signal, exit) in [
        (WRAPPED, Signal::TERM, 143),
        (WRAPPED, Signal::INT, 130),
        (&nested, Signal::HUP, 129),
        (&trapped, Signal::HUP, 0),
        (r#"setsid sh -c "$WORK" & wait"#, Signal::TERM, 143),
    ] {
        let mut running = start(locked(&server, PATIENT, line), "exit");
        running.process.signal(signal);
        check_only_the_daemon_is_left(&mut running, exit);
        assert_eq!(running.count("cleaned"), 1, "{line}");
    }
}

#[test]
fn a_forwarded_term_runs_the_trap_of_a_script_under_a_wrapper() {
    let server = Server::single(&[]);
    // Like the real one, which needs root, this `su` passes TERM only to its child.
    let su = r#"printf su >/proc/$$/comm; trap 'kill $!' TERM; setsid sh -c "$JOB" & wait; wait"#;
    let job = "trap 'echo cleaned; exit' TERM; sh -c 'echo work $$; exec sleep 600'";
    let mut command = locked(&server, PATIENT, su);
    command.env("JOB", format!("{job}; while :; do sleep 0.05; done"));
    let mut running = start(command, "");
    running.process.signal(Signal::TERM);
    assert_eq!((running.code(), running.count("cleaned")), (0, 1));
}

/// Shields the work, as `postgres` does. After TERM it reads a line, and then exits 0.
const SHIELDING: &str = r#"trap 'stopping=1' TERM; setsid sh -c "$WORK" &
    until [ "$stopping" ]; do sleep 0.05; done; trap '' TERM; echo; echo stopping; read line"#;

/// Forwards TERM, and checks that the shielded work does not get it.
fn shutting_down(server: &Server, line: &str) -> Running {
    let mut command = locked(server, PATIENT, line);
    command.env("SHIELDING", SHIELDING).stdin(Stdio::piped());
    let running = start(command, "exit");
    running.process.signal(Signal::TERM);
    running.said("stopping");
    std::thread::sleep(2 * A_MOMENT);
    assert_eq!(running.count("cleaned"), 0, "{line}");
    running
}

/// The same below a shell, which dies of TERM at once.
const BELOW_SHELL: &str = r#"sh -c "$SHIELDING"; exit"#;

#[test]
fn a_forwarded_term_reaches_the_work_when_the_command_has_ended() {
    let server = Server::single(&[]);
    for (line, exit) in [(SHIELDING, 0), (BELOW_SHELL, 143)] {
        let mut running = shutting_down(&server, line);
        running.process.type_in("\n");
        check_only_the_daemon_is_left(&mut running, exit);
        assert_eq!(running.count("cleaned"), 1, "{line}");
    }
}

#[test]
fn a_lock_that_is_lost_during_a_shutdown_stops_the_work() {
    let server = Server::single(&[]);
    for line in [SHIELDING, BELOW_SHELL] {
        let mut running = shutting_down(&server, line);
        let words = format!("job {}", running.said("token "));
        assert_eq!(ran("release", &server.address, &words).0, 0);
        running.said("cleaned");
        running.process.type_in("\n");
        check_only_the_daemon_is_left(&mut running, code::LEASE_OVER);
    }
}

#[test]
fn the_child_of_a_daemon_is_not_reported_as_unkillable() {
    let server = Server::single(&[]);
    let line = r#"sh -c 'sleep 600 & echo logger $!; echo daemon $$; exec setsid sleep 600' &
        until read name </proc/$!/comm && [ $name = sleep ]; do sleep 0.05; done"#;
    let mut running = Running::start(locked(&server, "--renew --kill-after=0.1", line));
    let code = running.code();
    let left = ["logger ", "daemon "].map(|word| has_survived(&running, word));
    assert_eq!((code, left), (0, [true, true]));
    assert!(!running.process.log().contains("not permitted"));
}

#[test]
fn a_lost_lock_stops_the_work() {
    let server = Server::single(&[]);
    let mut running = start(locked(&server, PATIENT, WRAPPED), "exit");
    let words = format!("job {}", running.said("token "));
    assert_eq!(ran("release", &server.address, &words).0, 0);
    check_only_the_daemon_is_left(&mut running, code::LEASE_OVER);
    assert_eq!(running.count("cleaned"), 1);
}

#[test]
fn the_key_stays_held_for_work_that_continues_and_killing_its_holder_ends_it() {
    let server = Server::single(&[]);
    let mut running = start(locked(&server, PATIENT, WRAPPED), ":");
    running.process.signal(Signal::TERM);
    running.said("cleaned");
    let other = ran("lock", &server.address, "--wait 0 job -- true");
    assert_eq!(other.0, code::NOT_ACQUIRED);
    running.process.kill();
    gone(&["work ", "daemon "].map(|word| running.pid(word)));
}

#[test]
fn work_that_continues_is_killed_after_its_time() {
    let server = Server::single(&[]);
    let mut running = start(locked(&server, "--renew --kill-after=2", WRAPPED), ":");
    running.process.signal(Signal::TERM);
    check_only_the_daemon_is_left(&mut running, 143);
}

#[test]
fn the_daemon_of_an_inner_lock_survives_a_stop_of_the_outer_one() {
    let server = Server::single(&[]);
    let address = &server.address;
    let line = format!("\"$BINARY\" lock --addrs {address} {PATIENT} inner -- {WRAPPED}");
    let mut command = locked(&server, PATIENT, &line);
    command.env("BINARY", binary_path());
    let mut running = start(command, "exit");
    running.process.signal(Signal::TERM);
    check_only_the_daemon_is_left(&mut running, 143);
}

#[test]
fn ctrl_c_stops_the_work_whether_or_not_it_reaches_the_wrapper() {
    let server = Server::single(&[]);
    for wrapper in ["setsid -fw", "setsid -w"] {
        let lock = format!("\"$0\" lock --addrs {} {PATIENT} job", server.address);
        let line = format!("{lock} -- {wrapper} sh -c 'echo work $$; exec sleep 600'");
        let mut running = start(on_terminal(&line), "");
        running.process.type_in("\u{3}");
        let code = running.code();
        assert_eq!((code, has_survived(&running, "work ")), (130, false));
    }
}

#[test]
fn a_reload_stops_nothing() {
    let server = Server::single(&[]);
    let line = r#"trap 'reloaded=1' HUP; setsid sh -c "$WORK" &
        until [ "$reloaded" ]; do sleep 0.05; done; exit 0"#;
    let mut running = start(locked(&server, PATIENT, line), "exit");
    running.process.signal(Signal::HUP);
    let code = running.code();
    let left = ["work ", "daemon "].map(|word| has_survived(&running, word));
    assert_eq!((code, left), (0, [true, true]));
}

#[test]
fn killed_programs_are_named_and_the_advice_spares_them() {
    let server = Server::single(&[]);
    let job = "sleep 600 >&- 2>&- & echo helper $!; \
               until read name </proc/$!/comm && [ $name = sleep ]; do :; done; exit 3";
    let once = |flags: &str| {
        let mut once = client("once", &server.address, &Vec::from_iter(flags.split(' ')));
        once.args(["sh", "-c", job]);
        once
    };
    let (_, _, error) = result_of(once("--id=1 --remember=1d --kill-after=0.1 job --"));
    let is_helpful = error.contains("(\"sleep\")") && error.contains("`setsid -w JOB`");
    assert!(is_helpful, "{error}");

    let mut running = Running::start(once(
        "--id=2 --remember=1d --kill-after=0.1 job -- setsid -w",
    ));
    let code = running.code();
    assert_eq!((code, has_survived(&running, "helper ")), (3, true));
}
