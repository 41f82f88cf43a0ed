//! A program that catches TERM leads its own shutdown, and its children get TERM later.
//!
//! `tests/programs` has the same with real programs, beside their results without a lock.

use std::process::{Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use super::{A_MOMENT, Running, code, lock};
use crate::harness::Server;
use crate::harness::process::is_alive;

/// Its trap waits for a foreground command, so it runs only if both get the signal.
const CHILD: &str = r#"trap 'echo; echo cleaned; exit' TERM INT
    sh -c 'echo child $$; exec sleep 600'; exec sleep 600"#;

/// After TERM it reads a line, and then runs `$THEN`.
const PARENT: &str = r#"trap 'echo; echo stopping; read line; eval "$THEN"' TERM
    sh -c "$CHILD" & wait; wait"#;

/// Times that no test reaches.
const PATIENT: &str = "--renew --lease=250 --kill-after=100";

/// Under another file name, bash stands in for a program that is no shell.
const PROGRAM: &str = r#"./program -c "$PARENT""#;

fn start(server: &Server, flags: &str, line: &str, then: &str) -> Running {
    let dir = TempDir::new().expect("it can be made");
    // In a process of its own, or another test's fork could keep the file open for writing.
    let mut copy = Command::new("sh");
    copy.args([
        "-c",
        r#"cp "$(command -v bash)" program && ln program make"#,
    ]);
    assert!(copy.current_dir(&dir).status().expect("sh runs").success());
    let mut command = lock(&server.address, &Vec::from_iter(flags.split(' ')));
    command.args(["job", "--", "sh", "-c", line]);
    command.envs([("CHILD", CHILD), ("PARENT", PARENT), ("THEN", then)]);
    command.current_dir(&dir).stdin(Stdio::piped());
    let running = Running::start_in(dir, command);
    running.said("child ");
    running
}

#[test]
fn the_children_get_term_when_the_program_has_exited_or_no_longer_catches_it() {
    let server = Server::single(&[]);
    let (first, below_shell) = (format!("exec {PROGRAM}"), format!("{PROGRAM}; exit"));
    for (line, then, exit) in [
        (&first, "exit 3", 3),
        (&below_shell, "exit 3", 143),
        (&first, "exec sh -c 'read line'", 0),
    ] {
        let mut running = start(&server, PATIENT, line, then);
        running.process.signal(Signal::TERM);
        running.said("stopping");
        std::thread::sleep(2 * A_MOMENT);
        assert!(is_alive(running.pid("child ")), "{line}: {then}");
        running.process.type_in("\n");
        running.said("cleaned");
        if exit == 0 {
            running.process.type_in("\n");
        }
        assert_eq!((running.code(), running.count("cleaned")), (exit, 1));
    }
}

#[test]
fn a_shutdown_below_a_shell_has_no_time_limit() {
    let server = Server::single(&[]);
    let script = r#"sh -c "$PARENT""#;
    for program in [PROGRAM, script] {
        let (flags, line) = (
            "--renew --kill-after=0.1",
            format!("cd . && {program}; exit"),
        );
        let mut running = start(&server, flags, &line, "echo finished; exit");
        running.process.signal(Signal::TERM);
        running.said("stopping");
        std::thread::sleep(3 * A_MOMENT);
        running.process.type_in("\n");
        assert_eq!((running.code(), running.count("finished")), (143, 1));
    }
}

/// Like `ssh -N`, it catches TERM, and ignores INT in the background. `$THEN` is its trap.
const HELPER: &str = r#"./program -c 'trap "$THEN" TERM; echo helper $$
    while :; do sleep 0.05; done' hunter2 &
    sh -c 'echo child $$; exec sleep 600'; exit"#;

const NOTICE: &str = "ticketing: the command has ended, but the lock stays held";

#[test]
fn a_helper_that_ignores_the_signal_does_not_keep_the_lock() {
    let server = Server::single(&[]);
    let mut running = start(&server, "--signal=INT --kill-after=0.1", HELPER, "exit");
    let helper = running.pid("helper ");
    running.process.signal(Signal::TERM);
    assert_eq!((running.code(), is_alive(helper)), (130, false));
}

#[test]
fn a_program_that_ignores_term_in_the_foreground_finishes_its_work() {
    let server = Server::single(&[]);
    let line = r#"sh -c 'trap "" TERM; echo child $$; read line; echo finished'; exit"#;
    let mut running = start(&server, "--kill-after=0.1", line, "");
    running.process.signal(Signal::TERM);
    running.said(NOTICE);
    running.process.type_in("\n");
    assert_eq!((running.code(), running.count("finished")), (143, 1));
}

#[test]
fn a_helper_that_continues_after_term_is_named_once_and_ends_at_a_second_one() {
    let server = Server::single(&[]);
    let mut running = start(&server, "--quiet --kill-after=0.1", HELPER, ":");
    let helper = running.pid("helper ");
    running.process.signal(Signal::TERM);
    let notice = running.said(NOTICE);
    assert!(notice.ends_with(r#": "program". A second TERM ends them"#));
    std::thread::sleep(A_MOMENT);
    assert!(is_alive(helper));
    running.process.signal(Signal::TERM);
    assert_eq!((running.code(), is_alive(helper)), (143, false));
    let log = running.process.log();
    assert!(log.matches(NOTICE).count() == 1 && !log.contains("hunter2"));
    // The supervisor's last report still arrives.
    assert!(log.contains("ticketing: killed "));
}

#[test]
fn a_slow_shutdown_of_the_command_itself_gets_no_notice() {
    let server = Server::single(&[]);
    let line = format!("exec {PROGRAM}");
    let mut running = start(&server, PATIENT, &line, "sleep 4; exit 3");
    running.process.signal(Signal::TERM);
    running.said("stopping");
    running.process.type_in("\n");
    assert_eq!(running.code(), 3);
    assert!(!running.process.log().contains("ticketing:"));
}

#[test]
fn a_second_term_reaches_every_process() {
    let server = Server::single(&[]);
    // The program continues after TERM. Its children are in its session, or in another one.
    for start_child in ["sh", "setsid sh"] {
        let program = format!(
            r#"trap 'echo; echo stopping' TERM; {start_child} -c "$CHILD" &
            while kill -0 $! 2>&-; do wait; done"#
        );
        for line in [
            r#"exec ./program -c "$THEN""#,
            r#"./program -c "$THEN"; exit"#,
        ] {
            let mut running = start(&server, PATIENT, line, &program);
            running.process.signal(Signal::TERM);
            running.said("stopping");
            std::thread::sleep(2 * A_MOMENT);
            assert_eq!(running.count("cleaned"), 0, "{line}");
            running.process.signal(Signal::TERM);
            running.code();
            assert_eq!(running.count("cleaned"), 1, "{line}");
        }
    }
}

#[test]
fn a_recipe_of_make_gets_term_only_from_make() {
    let server = Server::single(&[]);
    // A second TERM would end the recipe while it reads its line.
    let make = r#"exec 3<&0; trap 'trap - TERM; kill $!; wait; exit 3' TERM
        sh -c "trap 'trap - TERM; echo; echo stopping; head -n 1; echo finished; exit' TERM
            sh -c 'echo child \$\$; exec sleep 600' & wait" <&3 & wait"#;
    let mut running = start(&server, PATIENT, r#"exec ./make -c "$THEN""#, make);
    running.process.signal(Signal::TERM);
    running.said("stopping");
    std::thread::sleep(2 * A_MOMENT);
    running.process.type_in("\n");
    running.code();
    assert_eq!(running.count("finished"), 1);
}

#[test]
fn halfway_to_kill_the_children_get_term_although_the_program_waits() {
    let server = Server::single(&[]);
    let flags = "--renew --lease=250 --max-hold=12 --kill-after=6";
    let mut running = start(&server, flags, &format!("exec {PROGRAM}"), "");
    assert_eq!(running.code(), code::LEASE_OVER);
    let log = running.process.log();
    let lines = log
        .lines()
        .filter(|it| ["stopping", "cleaned"].contains(it));
    assert_eq!(Vec::from_iter(lines), ["stopping", "cleaned"]);
}

#[test]
fn a_shell_shields_nothing_and_no_other_signal_is_delayed() {
    let server = Server::single(&[]);
    let foreground = r#"exec ./program -c 'trap : TERM INT; sh -c "$CHILD"; read line'"#;
    for (flags, line, signal) in [
        ("", r#"exec bash -c "$PARENT""#, Signal::TERM),
        ("", foreground, Signal::INT),
        (" --signal=INT", foreground, Signal::TERM),
    ] {
        let mut running = start(&server, &format!("{PATIENT}{flags}"), line, "exit");
        running.process.signal(signal);
        running.said("cleaned");
        running.process.type_in("\n");
        assert_eq!(running.code(), 0, "{line}");
    }
}
