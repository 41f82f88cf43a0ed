//! A command that works longer than its lease: it has ended when the lease has.

use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::Signal;

use super::{Running, code, code_of, gone, lock, send, stubborn, stubborn_tree, tree, with_tree};
use crate::harness::process::{binary, output};
use crate::harness::{Frame, PATIENCE, Raw, Server, acquire, eventually, release};

/// The line about a lock that was lost first.
const LOST: &str = "was lost while the command ran";

/// One lease that leaves 4.5 s for the work and 2 s to clean up, so that both outlast a stall.
const SHORT: [&str; 3] = ["--lease=7", "--max-hold=7", "--kill-after=2"];

fn short(server: &Server, script: &str) -> Command {
    let mut rest = SHORT.to_vec();
    rest.extend(["job", "--", "sh", "-c", script]);
    lock(&server.address, &rest)
}

#[test]
fn a_command_that_does_not_want_to_end_is_killed_with_all_that_it_started() {
    let server = Server::single(&[]);
    let command = with_tree(short(&server, &stubborn_tree()));
    let mut running = Running::start(command);
    let pids = tree(&running);
    assert_eq!(running.code(), code::LEASE_OVER);
    gone(&pids);
    // The lock was still ours then, and was given back.
    let log = running.process.log();
    assert!(!log.contains(LOST), "{log}");
    assert!(
        log.contains("the lease of \"job\" ended before the command did"),
        "{log}"
    );
    Raw::connect(&server.address)
        .ask(acquire("job", 0, 30, 1))
        .token();
}

#[test]
fn a_command_is_asked_first_and_so_is_what_it_started() {
    let server = Server::single(&[]);
    let asked =
        |name| format!("trap 'echo {name} asked; exit 0' TERM; while :; do sleep 0.05; done");
    let mut command = short(
        &server,
        &format!(
            "sh -c \"$CHILD\" & timeout 600 sh -c \"$OTHER\" & {}",
            asked("command")
        ),
    );
    command
        .env("CHILD", asked("child"))
        .env("OTHER", asked("other"));
    let mut running = Running::start(command);
    // Its own code does not count: it was stopped.
    assert_eq!(running.code(), code::LEASE_OVER);
    for line in ["command asked", "child asked", "other asked"] {
        assert_eq!(running.count(line), 1, "{line}: {}", running.process.log());
    }
}

#[test]
fn a_stopped_command_is_ended_too() {
    let server = Server::single(&[]);
    let script = "trap 'echo asked; exit 0' TERM; echo pid $$; while :; do sleep 0.05; done";
    let mut running = Running::start(short(&server, script));
    send(running.pid("pid "), Signal::STOP);
    assert_eq!(running.code(), code::LEASE_OVER);
    assert_eq!(running.count("asked"), 1, "it could clean up");
}

#[test]
fn without_a_server_for_the_whole_lease_the_command_still_ends() {
    let mut server = Server::single(&[]);
    let mut running = Running::start(short(&server, &stubborn("command")));
    let pid = running.pid("command ");
    server.kill();
    assert_eq!(running.code(), code::LEASE_OVER);
    gone(&[pid]);
    assert!(running.process.log().contains("ends with its lease"));
}

#[test]
fn the_holder_of_the_lock_may_be_stopped() {
    let server = Server::single(&[]);
    let mut running = Running::start(with_tree(short(&server, &stubborn_tree())));
    let pids = tree(&running);
    let supervisor = running.supervisor();
    running.process.signal(Signal::STOP);
    // It can't have been told to go on, and its command has ended all the same.
    gone(&pids);
    gone(&[supervisor]);
    assert!(running.process.ended().is_none());
    running.process.signal(Signal::CONT);
    assert_eq!(running.code(), code::LEASE_OVER);
}

#[test]
fn the_supervisor_may_be_stopped() {
    let server = Server::single(&[]);
    let mut running = Running::start(with_tree(short(&server, &stubborn_tree())));
    let pids = tree(&running);
    send(running.supervisor(), Signal::STOP);
    assert_eq!(running.code(), code::LEASE_OVER);
    gone(&pids);
}

#[test]
fn a_command_that_may_outlive_its_lease_is_warned_about() {
    let server = Server::single(&[]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let go_on = dir.path().join("go-on");
    let script = format!(
        "while [ ! -e '{}' ]; do sleep 0.05; done; exit 5",
        go_on.display()
    );
    let rest = [
        "--lease=5",
        "--max-hold=5",
        "--on-lease-end",
        "warn",
        "job",
        "--",
        "sh",
        "-c",
        &script,
    ];
    let mut running = Running::start(lock(&server.address, &rest));
    eventually("the warning", PATIENCE, || {
        let log = running.process.log();
        log.contains("others may hold the lock").then_some(())
    });
    // They may indeed.
    let mut other = Raw::connect(&server.address);
    other.send(acquire("job", 10, 30, 1));
    other.reply_within(2 * PATIENCE).token();
    std::fs::write(&go_on, "").expect("the file can be written");
    assert_eq!(running.code(), code::LOCK_LOST);
    let log = running.process.log();
    assert!(log.contains(LOST), "{log}");
    assert!(log.contains("its lease expired"), "{log}");
    assert!(log.contains("ended with 5"), "{log}");
}

#[test]
fn a_lock_that_another_released_is_no_success() {
    let server = Server::single(&[]);
    let script = "echo token $TICKETING_TOKEN; read -r _";
    let mut command = lock(&server.address, &["job", "--", "sh", "-c", script]);
    command.stdin(std::process::Stdio::piped());
    let mut running = Running::start(command);
    let token = running.said("token ").parse().expect("a number");
    let mut other = Raw::connect(&server.address);
    let released = Frame::released(token, "job");
    assert_eq!(other.ask(release("job", token)), released);
    // The command ends well.
    running.process.type_in("go\n");
    assert_eq!(running.code(), code::LOCK_LOST);
    let log = running.process.log();
    assert!(log.contains(LOST), "{log}");
    assert!(log.contains("someone else released"), "{log}");
    assert!(log.contains("ended with 0"), "{log}");
}

/// Runs the last step before a command by itself, as a supervisor does.
fn launch(parent: u32, lease_end: &str, ending: &str, file: &str) -> Command {
    // The channel to the supervisor begins with the command's standard input.
    let (ours, theirs) = UnixDatagram::pair().expect("a pair of sockets");
    let descriptors = [ours.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    let first = [IoSlice::new(b"0")];
    sendmsg(&ours, &first, &mut control, SendFlags::empty()).expect("it is sent");
    let mut command = binary();
    command
        .stdin(OwnedFd::from(theirs))
        .args(["lock-launch", "--parent", &parent.to_string()])
        .args([
            "--lease-end",
            lease_end,
            "--end-duration",
            ending,
            "--",
            "touch",
            file,
        ]);
    command
}

#[test]
fn no_command_starts_after_its_lease() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("started");
    let name = file.to_string_lossy();
    let me = std::process::id();
    // The clocks of this machine are far beyond the first nanosecond and far from the last one.
    let (past, future) = ("1,1", "9999999999999999999,9999999999999999999");
    for lease_end in [
        past,
        &format!("1,{}", &future[..19]),
        &format!("{},1", &future[..19]),
    ] {
        assert_eq!(code_of(launch(me, lease_end, "0", &name)), code::LEASE_OVER);
    }
    // Nor one whose supervisor is gone.
    assert_eq!(code_of(launch(me + 1, future, "0", &name)), 1);
    assert!(!file.exists());
    let started = output(launch(me, future, "5.5", &name), PATIENCE);
    assert!(started.status.success() && file.exists(), "{started:?}");
}
