//! The messages of a client that no server serves: each fault in its own words, with the address.

use std::net::TcpListener;
use std::sync::Arc;

use rustix::process::Signal;

use super::{Running, client, code, code_of, lock};
use crate::harness::certificates::{Authority, TlsFiles, VALID};
use crate::harness::ports::Ports;
use crate::harness::process::{detached, output};
use crate::harness::{Cluster, PATIENCE, Raw, SETTLE, Server, acquire, eventually};

/// Tries for a lock, which must fail with this exit code and one line with all of `parts`.
fn fails(address: &str, flags: &[&str], expected: i32, parts: &[&str]) {
    let wait: &[&str] = if flags.contains(&"--wait") {
        &[]
    } else {
        &["--wait", "1"]
    };
    let rest = [wait, flags, &["job", "--", "true"]].concat();
    let said = output(lock(address, &rest), SETTLE);
    let line = String::from_utf8_lossy(&said.stderr).into_owned();
    assert_eq!(said.status.code(), Some(expected), "{line}");
    assert_eq!(line.lines().count(), 1, "{line}");
    assert!(!line.contains("does not speak the protocol"), "{line}");
    for part in parts {
        assert!(line.contains(part), "{part:?} is not in {line}");
    }
}

/// Likewise for an address that does not serve.
fn unserved(address: &str, flags: &[&str], reason: &str) {
    fails(
        address,
        flags,
        code::NO_SERVER,
        &[&format!("{address}: "), reason],
    );
}

#[test]
fn an_address_that_is_none_of_a_server_for_clients_says_what_it_is() {
    let mut ports = Ports::reserve(1);
    unserved(
        &format!("127.0.0.1:{}", ports.next()),
        &[],
        "connection refused",
    );
    unserved("no-such-host.invalid:5225", &[], "the host is unknown");
    let scheme = ["--addrs", "http://127.0.0.1:5225", "without a scheme"];
    fails("http://127.0.0.1:5225", &[], code::USAGE, &scheme);

    let mut cluster = Cluster::start(1);
    cluster.settle();
    let node = &cluster.nodes[0];
    unserved(&node.admin, &[], "this is an HTTP port");
    unserved(&node.peer_address, &[], "not a client port");

    let files = TlsFiles::new(&Authority::new());
    let secure = Cluster::start_with(1, &files.for_peers("require"));
    let peer_port = &secure.nodes[0].peer_address;
    unserved(peer_port, &["--ca", &files.ca], "not a client port");
}

#[test]
fn a_server_without_room_is_said_to_be_full() {
    let server = Server::single(&["--max-connections", "1"]);
    let mut only = eventually("the one place", PATIENCE, || {
        let mut only = Raw::try_connect(&server.address, b"").ok()?;
        only.try_send(acquire("other", 0, 30, 1)).ok()?;
        Some(only)
    });
    only.reply().token();
    unserved(&server.address, &[], "the server is full");
}

#[test]
fn a_full_server_that_answers_on_a_spare_connection_has_its_limit_named() {
    let server = Server::single(&["--max-connections", "1"]);
    let _only = eventually("the one place has a waiter", PATIENCE, || {
        let mut only = Raw::try_connect(&server.address, b"").ok()?;
        for (key, owner) in [("held", 1), ("held", 2), ("after", 3)] {
            only.try_send(acquire(key, 250, 250, owner)).ok()?;
        }
        // The second grant shows that the request before it has been queued.
        only.reply().token();
        only.reply().token();
        Some(only)
    });
    fails(&server.address, &[], code::NO_SERVER, &["MAX_CONNECTIONS"]);
}

/// Starts a server with a certificate for `host`.
fn serve(authority: &Authority, host: &str) -> (Server, TlsFiles) {
    let files = TlsFiles::new(authority);
    files.write(&authority.sign(&[host], VALID));
    (Server::single(&files.for_clients()), files)
}

/// Shows a certificate for another year, with which no server would start. Returns the address.
fn show_valid_in(authority: &Authority, year: i32) -> String {
    let config = Arc::new(authority.sign(&["127.0.0.1"], year..year + 1).into_server());
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut tls = rustls::ServerConnection::new(Arc::clone(&config)).expect("valid");
            // The client refuses the certificate.
            std::thread::spawn(move || tls.complete_io(&mut stream));
        }
    });
    address
}

#[test]
fn each_fault_of_tls_has_its_own_words() {
    let (ours, theirs) = (Authority::new(), TlsFiles::new(&Authority::new()));
    let (right, files) = serve(&ours, "127.0.0.1");
    let (ca, other_ca) = (files.ca.clone(), theirs.ca.clone());
    unserved(&right.address, &[], "the server requires TLS");
    unserved(&right.address, &["--ca", &other_ca], "not signed by any CA");
    let (wrong_name, _files) = serve(&ours, "db1.example");
    unserved(&wrong_name.address, &["--ca", &ca], "db1.example");
    unserved(&show_valid_in(&ours, 2000), &["--ca", &ca], "expired");
    unserved(&show_valid_in(&ours, 3000), &["--ca", &ca], "not valid yet");
    let plain = Server::single(&[]);
    unserved(&plain.address, &["--ca", &ca], "does not use TLS");
}

#[test]
fn a_frozen_server_is_not_taken_for_the_peer_port() {
    let (secure, files) = serve(&Authority::new(), "127.0.0.1");
    let plain = Server::single(&[]);
    secure.pause();
    plain.pause();
    unserved(&secure.address, &["--ca", &files.ca], "handshake timed out");
    unserved(&plain.address, &[], "the server is frozen");
}

#[test]
fn a_wrong_duration_is_answered_with_what_is_wanted() {
    for (flags, wanted) in [
        (["--lease", "0.5"], "expected whole seconds"),
        (["--lease", "3600"], "1 to 250 seconds"),
        (["--lease", "forever"], "`acquire --holder NAME`"),
        (["--wait", "soon"], "such as 30s, 2m or 1h, or `forever`"),
    ] {
        fails(
            "127.0.0.1:1",
            &flags,
            code::USAGE,
            &[flags[0], flags[1], wanted],
        );
    }
}

#[test]
fn the_advice_for_a_long_lease_also_holds_with_renewal() {
    for flags in [&["--lease", "5m"][..], &["--renew", "--lease", "5m"]] {
        let advice = ["for as long as the command runs", "--max-hold"];
        fails("127.0.0.1:1", flags, code::USAGE, &advice);
    }
}

#[test]
fn a_wait_says_that_it_waits_and_for_whom() {
    let server = Server::single(&[]);
    Raw::connect(&server.address)
        .ask(acquire("job", 0, 250, 1))
        .token();
    let mut waits = client(
        "lock",
        &server.address,
        &["--wait", "200", "job", "--", "true"],
    );
    waits.env("TICKETING_ADMIN_ADDRS", &server.admin);
    let running = Running::start(waits);
    running.said("ticketing: waiting for the lock \"job\"");
    let holder = running.said("ticketing: \"job\" is held under token 1: ");
    assert!(holder.contains(" to default at 127.0.0.1:"), "{holder}");
    let skip = ["--wait", "0", "--skip-code", "3"];
    fails(
        &server.address,
        &skip,
        3,
        &["the wait is over, and others held it"],
    );
}

#[test]
fn a_lock_is_kept_after_a_short_command() {
    let server = Server::single(&[]);
    let flags = ["--lease", "250", "--hold-at-least", "200", "job", "--"];
    let command = ["sh", "-c", "trap '' TERM; echo done"];
    let mut running = Running::start(lock(&server.address, &[&flags[..], &command].concat()));
    running.said("done");
    let late = ["--wait", "0", "job", "--", "true"];
    fails_to_acquire(&server, &late);
    // This host goes down: another one must not begin. A signal that comes before the end of the
    // command was seen is the command's.
    let ended = eventually("it ends", SETTLE, || {
        let ended = running.process.ended();
        if ended.is_none() {
            running.process.signal(Signal::TERM);
        }
        ended
    });
    assert_eq!(ended.code(), Some(0));
    fails_to_acquire(&server, &late);

    // Nothing was done under this one.
    let rest = ["--hold-at-least", "20", "free", "--", "no-such-command"];
    assert_eq!(code_of(lock(&server.address, &rest)), 127);
    let mut next = Raw::connect(&server.address);
    next.ask(acquire("free", 0, 1, 1)).token();
    let too_long = ["--max-hold=30", "--hold-at-least=30", "job", "--", "true"];
    assert_eq!(code_of(lock(&server.address, &too_long)), code::USAGE);
}

#[test]
fn a_lock_is_kept_after_a_command_that_itself_exits_with_a_code_of_lock() {
    let server = Server::single(&[]);
    for own in ["126", "127", "76"] {
        let flags = ["--lease", "250", "--hold-at-least", "200", own, "--"];
        let script = format!("echo command $$; exit {own}");
        let rest = [&flags[..], &["sh", "-c", &script]].concat();
        let mut running = Running::start(lock(&server.address, &rest));
        super::gone(&[running.pid("command ")]);
        fails_to_acquire(&server, &["--wait", "1", own, "--", "true"]);
        running.process.signal(Signal::TERM);
        assert_eq!(running.code().to_string(), own);
        assert!(!running.process.log().contains("ticketing:"));
    }
}

#[test]
fn a_signal_during_the_command_ends_the_hold_and_leaves_the_lock_taken() {
    let server = Server::single(&[]);
    let flags = ["--lease", "250", "--hold-at-least", "200", "job", "--"];
    let command = ["sh", "-c", "echo begun; exec sleep 200"];
    let mut running = Running::start(lock(&server.address, &[&flags[..], &command].concat()));
    running.said("begun");
    running.process.signal(Signal::TERM);
    assert_eq!(running.code(), 128 + Signal::TERM.as_raw());
    fails_to_acquire(&server, &["--wait", "0", "job", "--", "true"]);
}

#[test]
fn quiet_hides_that_others_hold_the_lock_and_no_error() {
    let server = Server::single(&[]);
    let mut holder = Raw::connect(&server.address);
    holder.ask(acquire("job", 0, 250, 1)).token();
    let skips = [
        "--quiet",
        "--wait",
        "3",
        "--skip-code",
        "0",
        "job",
        "--",
        "false",
    ];
    let said = output(lock(&server.address, &skips), SETTLE);
    assert!(said.status.success() && said.stderr.is_empty(), "{said:?}");
    let mut ports = Ports::reserve(1);
    let nowhere = format!("127.0.0.1:{}", ports.next());
    unserved(&nowhere, &["--quiet"], "connection refused");
}

fn fails_to_acquire(server: &Server, rest: &[&str]) {
    assert_eq!(code_of(lock(&server.address, rest)), code::NOT_ACQUIRED);
}

#[test]
fn a_command_does_not_inherit_the_tokens_of_its_lock() {
    let secrets = ["known-to-clients", "known-to-admins"];
    let server = Server::single(&["--auth-token", secrets[0]]);
    let mut command = detached();
    command
        .args(["lock", "--addrs", &server.address, "job", "--", "env"])
        .env("TICKETING_AUTH_TOKEN", secrets[0])
        .env("TICKETING_ADMIN_TOKEN", secrets[1]);
    let said = output(command, PATIENCE);
    let environment = String::from_utf8_lossy(&said.stdout);
    assert!(environment.contains("TICKETING_TOKEN="), "{said:?}");
    for secret in secrets {
        assert!(!environment.contains(secret), "{environment}");
    }
}
