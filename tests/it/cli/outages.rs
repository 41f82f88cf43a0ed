//! Holders and watchers while servers restart, secrets change and leadership moves.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use super::{Running, client, code, code_of, gone, lock};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::http::{get, request};
use crate::harness::metrics::Page;
use crate::harness::process::output;
use crate::harness::{Cluster, SETTLE, Server, eventually, gate};

/// Completes a `lock` so that it holds `job` until [`finish`]. Returns once its command runs.
pub(super) fn holding(mut command: Command) -> Running {
    let script = "echo token $TICKETING_TOKEN; read -r line";
    command.args(["--wait", "60", "job", "--", "sh", "-c", script]);
    command.stdin(Stdio::piped());
    let running = Running::start(command);
    running.said("token ");
    running
}

/// Lets the command of [`holding`] succeed. Returns the exit code of its `lock`.
pub(super) fn finish(holder: &mut Running) -> i32 {
    holder.process.type_in("done\n");
    holder.code()
}

/// Starts a cluster without a session of the harness, which has no token and no TLS.
fn guarded_cluster(size: u16, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(gate::shared(), size, flags);
    cluster.nodes.iter_mut().for_each(Server::start);
    cluster.nodes.iter().for_each(await_ready);
    cluster
}

fn await_ready(node: &Server) {
    eventually("the node is ready", SETTLE, || {
        TcpStream::connect(&node.admin).ok()?;
        (get(&node.admin, "/readyz").status == 200).then_some(())
    });
}

/// Waits until this node has renewed one more lease.
pub(super) fn await_renewal(node: &Server) {
    let count = || Page::of(&node.admin).get("ticketing_renewals_total{outcome=\"renewed\"}");
    let before = count();
    eventually("a renewal", SETTLE, || (count() > before).then_some(()));
}

fn is_held(server: &Server) -> bool {
    get(&server.admin, "/v1/locks").json()["locks"][0]["key"] == "job"
}

const WARN: [&str; 4] = ["--lease", "6", "--on-lease-end", "warn"];

#[test]
fn a_command_that_may_outlive_its_lease_renews_again_after_an_outage() {
    let mut cluster = Cluster::start(1);
    let node = &mut cluster.nodes[0];
    let mut holder = holding(lock(&node.address, &WARN));
    node.kill();
    holder.said("ticketing: the lease of \"job\" has expired");
    node.start();
    holder.said("ticketing: the lease of \"job\" was renewed");
    let rival = lock(&node.address, &["--wait", "7", "job", "--", "true"]);
    assert_eq!(code_of(rival), code::NOT_ACQUIRED);
    assert_eq!(finish(&mut holder), 0);
    assert!(!is_held(node));
}

#[test]
fn a_holder_from_before_a_restart_leaves_its_successor_alone() {
    for flags in [&["--lease", "250"][..], &WARN] {
        let mut server = Server::single(&[]);
        let mut old = holding(lock(&server.address, flags));
        let supervisor = old.supervisor();
        // Otherwise it might notice the restart, and release before there is a successor.
        old.process.signal(Signal::STOP);
        server.kill();
        server.start();
        let mut new = holding(lock(&server.address, &["--lease", "250"]));
        assert_eq!(old.said("token "), new.said("token "));
        if flags == WARN {
            old.process.signal(Signal::CONT);
            old.said("ticketing: a renewal of \"job\" was refused");
        }
        old.process.type_in("done\n");
        gone(&[supervisor]);
        if flags != WARN {
            old.process.signal(Signal::CONT);
        }
        assert_eq!(old.code(), code::LOCK_LOST);
        assert_eq!(finish(&mut new), 0);
    }
}

#[test]
fn a_release_with_a_claim_file_leaves_the_successor_alone() {
    let (mut server, dir) = (Server::single(&[]), TempDir::new().expect("a directory"));
    let address = server.address.clone();
    let run = |subcommand, name: &str, rest: &[&str]| {
        let mut command = client(subcommand, &address, rest);
        command.arg("--claim-file").arg(dir.path().join(name));
        code_of(command)
    };
    assert_eq!(run("acquire", "old", &["--lease", "250", "job"]), 0);
    server.kill();
    server.start();
    assert_eq!(run("acquire", "new", &["--lease", "250", "job"]), 0);
    assert_eq!(run("release", "old", &["job", "1"]), code::NOT_CURRENT);
    assert_eq!(run("release", "new", &["job", "1"]), 0);
}

#[test]
fn a_renewed_lock_survives_the_rotation_of_its_token() {
    let dir = TempDir::new().expect("a directory");
    let [accepted, shown] = ["server", "client"].map(|name| {
        let path = dir.path().join(name);
        fs::write(&path, "old\n").expect("it can be written");
        path.display().to_string()
    });
    let flags = ["--auth-token-file", &accepted, "--allow-readable-secrets"];
    let mut cluster = guarded_cluster(1, &flags);
    let node = &mut cluster.nodes[0];
    let mut holder = holding(lock(
        &node.address,
        &["--renew", "--auth-token-file", &shown],
    ));
    node.kill();
    fs::write(&accepted, "new\n").expect("it can be written");
    fs::write(&shown, "").expect("it can be written");
    node.start();
    await_ready(node);
    eventually("the old token is refused", SETTLE, || {
        let refused =
            Page::of(&node.admin).get("ticketing_handshakes_failed_total{reason=\"auth\"}");
        (refused > 1.0).then_some(())
    });
    fs::write(&shown, "# rotated\n\"new\"\n").expect("it can be written");
    await_renewal(node);
    assert_eq!(finish(&mut holder), 0);
    assert!(!is_held(node));
}

#[test]
fn a_renewed_lock_survives_the_rotation_of_the_ca() {
    let (old, new) = (Authority::new(), Authority::new());
    let files = TlsFiles::new(&old);
    let mut cluster = guarded_cluster(1, &files.for_clients());
    let node = &mut cluster.nodes[0];
    let mut holder = holding(lock(&node.address, &["--renew", "--ca", &files.ca]));
    node.kill();
    files.trust(&[&new]);
    files.issue(&new, 3000);
    node.start();
    await_ready(node);
    await_renewal(node);
    assert_eq!(finish(&mut holder), 0);
    assert!(!is_held(node));
}

#[test]
fn with_tls_any_one_node_is_enough_unless_following_is_off() {
    let files = TlsFiles::new(&Authority::new());
    let cluster = guarded_cluster(3, &files.for_clients());
    let run = |node: &Server, wait, follow| {
        let rest = ["--ca", &files.ca, "--wait", wait, "job", "--", "true"];
        let mut command = lock(&node.address, &rest);
        command.env("TICKETING_FOLLOW", follow);
        output(command, 2 * SETTLE)
    };
    for node in &cluster.nodes {
        let said = run(node, "20", "");
        assert!(said.status.success(), "{said:?}");
    }
    let mut refused = cluster.nodes.iter().map(|node| run(node, "3", "false"));
    assert!(
        refused.any(|said| String::from_utf8_lossy(&said.stderr).contains("not among --addrs"))
    );
}

#[test]
fn a_holder_that_loses_its_lock_to_an_unlisted_leader_names_it() {
    let mut cluster = Cluster::start_with(3, &["--admin-token", "operator"]);
    let leader = cluster.settle();
    let listed = &cluster.nodes[leader];
    let mut holder = holding(lock(&listed.address, &["--renew", "--lease", "8"]));
    eventually("the holder gives up", SETTLE, || {
        if listed.names_leader().as_ref() == Some(&listed.address) {
            request(
                "POST",
                &listed.admin,
                "/v1/leader/transfer",
                "Bearer operator",
            );
        }
        holder.process.ended()
    });
    assert_eq!(holder.code(), code::LEASE_OVER);
    let cause = holder.said("ticketing: the lease of \"job\" was not renewed: the leader is at ");
    assert!(cause.ends_with("add it, or pass --follow"), "{cause}");
}

#[test]
fn a_watch_reports_lost_and_regained_contact() {
    let mut server = Server::single(&[]);
    let watching = Running::start(client("watch", &server.address, &["job"]));
    watching.said("\"job\" is free");
    server.kill();
    watching.said("ticketing: lost contact");
    server.start();
    watching.said("ticketing: regained contact");
    assert_eq!(code_of(client("acquire", &server.address, &["job"])), 0);
    watching.said("\"job\" is held");
}
