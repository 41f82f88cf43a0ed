//! `lock`, `renew` and `watch`: a lock that outlasts its lease, and every way in which it
//! ends.

use std::io::{self, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use rustix::process::Signal;
use tempfile::TempDir;

use super::signals::{Silent, answer_release};
use super::{Running, client, code, code_of, gone, lock, send, stubborn};
use crate::harness::http::get;
use crate::harness::process::{detached, output};
use crate::harness::{PATIENCE, SETTLE, Server, eventually};

/// Renewed every 2 s, and the command is stopped if a renewal takes more than 3 s.
const LEASE: [&str; 4] = ["--lease", "6", "--kill-after", "0.5"];

fn renewing(address: &str, flags: &[&str], script: &str) -> Running {
    let rest = [&LEASE[..], flags, &["job", "--", "sh", "-c", script]].concat();
    Running::start(lock(address, &rest))
}

/// Waits for `job` without a limit, and then reports whether the process `pid` is still alive.
fn successor(address: &str, pid: u32) -> Running {
    let script =
        format!("if kill -0 {pid} 2>/dev/null; then echo next beside; else echo next alone; fi");
    Running::start(lock(
        address,
        &["--wait", "forever", "job", "--", "sh", "-c", &script],
    ))
}

/// Waits until more is left of the lease of `job` than before.
fn await_renewal(server: &Server) {
    let mut before = u64::MAX;
    eventually("a renewal", SETTLE, || {
        let locks = get(&server.admin, "/v1/locks").json();
        let remaining = locks["locks"][0]["remaining_ms"].as_u64()?;
        (remaining > std::mem::replace(&mut before, remaining)).then_some(())
    });
}

/// Forwards connections to `server` until the flag is set, and then drops all bytes.
fn relay(server: &Server) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let (target, is_cut) = (server.address.clone(), Arc::new(AtomicBool::new(false)));
    let cut = Arc::clone(&is_cut);
    let forward = move |mut from: TcpStream, mut to: TcpStream| {
        let (cut, mut bytes) = (Arc::clone(&cut), [0; 1024]);
        thread::spawn(move || {
            while let Ok(count @ 1..) = io::Read::read(&mut from, &mut bytes) {
                if !cut.load(SeqCst) && io::Write::write_all(&mut to, &bytes[..count]).is_err() {
                    return;
                }
            }
        });
    };
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (near, far) = (listener.accept()?.0, TcpStream::connect(&target)?);
            forward(near.try_clone()?, far.try_clone()?);
            forward(far, near);
        }
    });
    (address, is_cut)
}

#[test]
fn a_command_outlasts_its_lease_and_keeps_its_input() {
    let server = Server::single(&[]);
    let script = "read -r line; sleep 7; echo read $line";
    let rest = [&["--renew"], &LEASE[..], &["job", "--", "sh", "-c", script]].concat();
    let mut command = lock(&server.address, &rest);
    command.stdin(Stdio::piped());
    let mut running = Running::start(command);
    running.process.type_in("typed\n");
    assert_eq!(running.code(), 0);
    assert_eq!(running.said("read "), "typed");
    // The command must not get the channel to its supervisor.
    let descriptors = |flags: &[&str]| {
        let rest = [flags, &["job", "--", "ls", "/proc/self/fd"]].concat();
        output(lock(&server.address, &rest), PATIENCE).stdout
    };
    assert!(descriptors(&[]).starts_with(b"0\n1\n"));
    assert_eq!(descriptors(&["--lease", "30"]), descriptors(&[]));
}

#[test]
fn a_holder_that_is_cut_off_has_stopped_before_the_next_one_starts() {
    let server = Server::single(&[]);
    let (address, is_cut) = relay(&server);
    let mut holder = renewing(&address, &[], &stubborn("command"));
    let next = successor(&server.address, holder.pid("command "));
    await_renewal(&server);
    is_cut.store(true, SeqCst);
    assert_eq!(next.said("next "), "alone");
    assert_eq!(holder.code(), code::LEASE_OVER);
    assert!(holder.process.log().contains("could not be renewed"));
}

#[test]
fn a_stopped_lock_renews_nothing_and_its_command_still_ends_in_time() {
    let server = Server::single(&[]);
    let mut holder = renewing(&server.address, &[], &stubborn("command"));
    let next = successor(&server.address, holder.pid("command "));
    await_renewal(&server);
    send(holder.process.pid(), Signal::STOP);
    assert_eq!(next.said("next "), "alone");
    send(holder.process.pid(), Signal::CONT);
    assert_eq!(holder.code(), code::LEASE_OVER);
}

#[test]
fn a_forced_release_stops_the_command_long_before_the_next_renewal() {
    let server = Server::single(&["--admin-token", "operator"]);
    let script = "trap 'echo asked' TERM; echo command $$; while :; do sleep 0.05; done";
    let rest = [
        "--lease",
        "250",
        "--kill-after",
        "3",
        "job",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut holder = Running::start(lock(&server.address, &rest));
    let pid = holder.pid("command ");
    let mut force = detached();
    force.args(["release", "--force", "job", "--reason", "test", "--yes"]);
    force.env("TICKETING_ADMIN_ADDRS", &server.admin);
    force.env("TICKETING_ADMIN_TOKEN", "operator");
    assert_eq!(code_of(force), 0);
    assert_eq!(holder.code(), code::LEASE_OVER);
    gone(&[pid]);
    assert_eq!(holder.count("asked"), 1);
    assert!(holder.process.log().contains("a renewal was refused"));
}

#[test]
fn the_maximum_hold_stops_a_command_that_is_still_renewed() {
    let server = Server::single(&[]);
    let mut holder = renewing(&server.address, &["--max-hold", "8s"], &stubborn("command"));
    let next = successor(&server.address, holder.pid("command "));
    assert_eq!(holder.code(), code::LEASE_OVER);
    assert!(holder.process.log().contains("--max-hold was reached"));
    assert_eq!(next.said("next "), "alone");
    let too_short = ["--max-hold", "0.5", "job", "--", "true"];
    assert_eq!(code_of(lock(&server.address, &too_short)), code::USAGE);
}

#[test]
fn what_acquire_took_is_renewed_only_with_its_claim_file() {
    let (server, dir) = (Server::single(&[]), TempDir::new().expect("a directory"));
    let [own, other] = ["own", "other"].map(|name| dir.path().join(name).display().to_string());
    let run = |subcommand, file: &str, rest: &[&str]| {
        let rest = [&["--claim-file", file, "--output", "json"], rest].concat();
        output(client(subcommand, &server.address, &rest), PATIENCE)
    };
    let acquired = run("acquire", &own, &["job"]);
    assert!(run("acquire", &other, &["another"]).status.success());
    let claim = std::fs::read_to_string(&own).expect("it was written");
    assert!(!format!("{acquired:?}").contains(&claim[..32]));
    let mode = std::fs::metadata(&own)
        .expect("it exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    // An acquire that fails leaves the holder's claim alone.
    let second = run("acquire", &own, &["--wait", "0", "job"]);
    assert_eq!(second.status.code(), Some(code::NOT_ACQUIRED));

    let renewed = run("renew", &own, &["--lease", "200", "job", "1"]);
    let grant: serde_json::Value = serde_json::from_slice(&renewed.stdout).expect("JSON");
    assert!(
        grant["token"] == 1 && grant["remaining_seconds"].as_f64() > Some(100.0),
        "{grant}"
    );
    let code = |file: &str| run("renew", file, &["job", "1"]).status.code();
    assert_eq!(code(&other), Some(code::NOT_CURRENT));
    assert_eq!(code("/dev/zero"), Some(code::USAGE));
    assert_eq!(
        code_of(client("release", &server.address, &["job", "1"])),
        0
    );
    assert_eq!(code(&own), Some(code::NOT_CURRENT));
}

#[test]
fn a_command_with_only_a_lease_outlasts_it_and_no_rival_enters() {
    let server = Server::single(&[]);
    // Only a lease that is not renewed would be too short for these.
    let demands = ["--work-budget=10", "--hold-at-least=10"];
    let cases: [(&str, &[&str]); 3] = [
        ("plain", &[]),
        ("warn", &["--on-lease-end=warn"]),
        ("demanding", &demands),
    ];
    let folder = TempDir::new().expect("a directory");
    let start = |words: &[&str]| {
        let mut command = lock(&server.address, words);
        command.current_dir(&folder);
        Running::start(command)
    };
    // A machine that stalls for 2 s can cost so short a lease, which `lock` then reports.
    let succeeds = |key: &str, flags: &[&str]| {
        let work = "echo begun; sleep 10; touch $TICKETING_KEY";
        let mut holder = start(&[flags, &["--lease=4", key, "-c", work]].concat());
        holder.said("begun");
        let mut rival = start(&["--wait=forever", key, "--", "test", "-e", key]);
        let (own, rivals) = (holder.code(), rival.code());
        if [code::LEASE_OVER, code::LOCK_LOST].contains(&own) {
            return false;
        }
        assert_eq!((own, &*holder.process.log()), (0, "begun\n"));
        assert_eq!(rivals, 0, "it entered before the work was done");
        true
    };
    thread::scope(|scope| {
        for (key, flags) in cases {
            let succeeds = &succeeds;
            scope.spawn(move || {
                let mut keys = (0..3).map(|attempt| format!("{key}-{attempt}"));
                assert!(keys.any(|key| succeeds(&key, flags)), "{key} lost its lock");
            });
        }
    });
}

#[test]
fn the_key_of_a_killed_holder_is_free_within_its_lease() {
    let server = Server::single(&[]);
    let rest = ["--lease=4", "job", "-c", &stubborn("command")];
    let mut holder = Running::start(lock(&server.address, &rest));
    let next = successor(&server.address, holder.pid("command "));
    super::outages::await_renewal(&server);
    holder.process.kill();
    // By the server's clock, so that a slow test changes nothing.
    let locks = get(&server.admin, "/v1/locks").json();
    // The list lacks the killed holder if the test has stalled until its lease has ended.
    let listed = locks["locks"].as_array().expect("a list");
    for lock in listed.iter().filter(|lock| lock["token"] == 1) {
        let left = lock["remaining_ms"].as_u64().expect("a number");
        assert!(left <= 4_000, "{locks}");
    }
    assert_eq!(next.said("next "), "alone");
}

#[test]
fn a_server_at_level_1_grants_a_plain_lease_instead() {
    // Each stops the command 4.5 s into its lease.
    let cases = [&["--kill-after=25"][..], &["--lease=7", "--kill-after=2"]];
    let runs = cases.map(|flags| {
        let server = Silent::new();
        let line = "trap 'echo stopped; exit' TERM; while :; do sleep 0.05; done";
        let rest = [flags, &["--work-budget=0", "job", "-c", line]].concat();
        let holder = Running::start(lock(&server.address(), &rest));
        let (mut stream, owner) = server.acquire();
        let grant = [b"A", &7_u64.to_be_bytes()[..], &owner, b"job\n"].concat();
        stream.write_all(&grant).expect("it reads");
        (server, holder, stream)
    });
    thread::scope(|scope| {
        for (_server, mut holder, mut stream) in runs {
            scope.spawn(move || {
                holder.said("stopped");
                answer_release(&mut stream);
                assert_eq!(holder.code(), code::LEASE_OVER);
                assert!(holder.process.log().contains("this server cannot renew"));
            });
        }
    });
}

#[test]
fn a_renewal_without_a_lease_keeps_that_of_the_grant() {
    let (server, dir) = (Server::single(&[]), TempDir::new().expect("a directory"));
    let file = dir.path().join("claim").display().to_string();
    let lease_after = |subcommand, rest: &[&str]| {
        let rest = [&["--claim-file", &file, "--output", "json"], rest].concat();
        let said = output(client(subcommand, &server.address, &rest), PATIENCE);
        let grant = serde_json::from_slice::<serde_json::Value>(&said.stdout);
        grant.unwrap_or_else(|_| panic!("{said:?}"))["lease_seconds"].clone()
    };
    assert_eq!(lease_after("acquire", &["--lease", "240", "long"]), 240);
    assert_eq!(lease_after("renew", &["long", "1"]), 240);
    assert_eq!(lease_after("renew", &["--lease", "9", "long", "1"]), 9);

    assert_eq!(lease_after("acquire", &["--lease", "20", "short"]), 20);
    assert_eq!(lease_after("renew", &["short", "2"]), 30);
}

#[test]
fn the_maximum_hold_includes_the_wait_for_a_later_key() {
    let server = Server::single(&[]);
    let run = |key: &str, flags: &[&str]| {
        let rest = ["--lease", "250", "--output", "token", key];
        let blocker = output(client("acquire", &server.address, &rest), PATIENCE);
        let token = String::from_utf8(blocker.stdout).expect("it is text");
        let rest = [
            "--wait", "forever", "--also", key, "a", "--", "echo", "started",
        ];
        let mut running = Running::start(lock(&server.address, &[flags, &rest].concat()));
        // Until the first key, with its lease of 30 s, has been held for 2 s.
        eventually("the wait for the later key", SETTLE, || {
            let locks = get(&server.admin, "/v1/locks?prefix=a").json();
            let left = locks["locks"][0]["remaining_ms"].as_u64();
            let has_ended = running.process.ended().is_some();
            (has_ended || left.is_some_and(|ms| ms < 28_000)).then_some(())
        });
        let release = client("release", &server.address, &[key, token.trim()]);
        assert_eq!(code_of(release), 0);
        assert_eq!(running.code(), code::NOT_ACQUIRED);
        assert_eq!(running.count("started"), 0);
        assert!(running.process.log().contains("--max-hold"));
        assert_eq!(code_of(lock(&server.address, &["a", "--", "true"])), 0);
    };
    run("b", &["--max-hold", "1.5"]);
    run("c", &["--max-hold", "60", "--work-budget", "54"]);
}

#[test]
fn watchers_and_waiters_name_the_holder_without_the_admin_port() {
    let server = Server::single(&[]);
    let watching = Running::start(client("watch", &server.address, &["job"]));
    watching.said("\"job\" is free");
    let label = ["--lease", "250", "--label", "host 1\u{1b}[2J", "job"];
    assert_eq!(code_of(client("acquire", &server.address, &label)), 0);
    let shown = r#"1 by "host 1\u{1b}[2J""#;
    assert_eq!(watching.said("\"job\" is held under token "), shown);
    let once = output(
        client("watch", &server.address, &["--once", "--json", "job"]),
        PATIENCE,
    );
    let json = r#"{"holders":[{"label":"host 1\u001b[2J","token":1}],"key":"job"}"#;
    let parse = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).expect("JSON");
    assert_eq!(parse(&once.stdout), parse(json.as_bytes()));

    let rest = [
        "--wait", "forever", "--lease", "250", "job", "--", "sleep", "200",
    ];
    let waiting = Running::start(lock(&server.address, &rest));
    assert_eq!(
        waiting.said("ticketing: \"job\" is held under token "),
        shown
    );
    assert_eq!(
        code_of(client("release", &server.address, &["job", "1"])),
        0
    );
    let next = watching.said("\"job\" is held under token 2 by ");
    assert!(
        next.ends_with(&format!(" pid {}\"", waiting.process.pid())),
        "{next}"
    );
}
