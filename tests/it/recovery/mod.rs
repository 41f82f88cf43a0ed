//! The procedures of docs/operations/RECOVERY.md and docs/operations/DISKS.md, carried out as an
//! operator would.

mod corrupt_reads;
pub(crate) mod disks;
mod full_disks;
pub(crate) mod jobs;
mod links;
mod members;
mod mistakes;
mod new_cluster;
mod stalls;
mod sticky;

use serde_json::Value;

use crate::harness::clients::Clients;
use crate::harness::http::try_get;
use crate::harness::process::{binary, output};
use crate::harness::{Cluster, DEFAULT_TIMERS, Frame, SETTLE, Server, acquire, eventually, gate};

pub(crate) const TOKEN: &str = "operator";

/// The end of a subcommand.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) output: String,
    errors: String,
}

impl Ended {
    /// Returns the output of a subcommand that has succeeded.
    fn json(&self) -> Value {
        assert_eq!(self.code, 0, "{self:?}");
        serde_json::from_str(&self.output).expect("JSON")
    }

    fn assert_refused(&self, code: i32, reason: &str) {
        assert!(
            self.code == code && self.errors.contains(reason),
            "{self:?}"
        );
    }
}

pub(crate) fn prepare(size: u16, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(gate::shared(), size, flags);
    for node in &mut cluster.nodes {
        node.set_variable("ADMIN_TOKEN", TOKEN);
    }
    cluster
}

fn start(flags: &[&str]) -> Cluster {
    let mut cluster = prepare(3, flags);
    cluster.start_all();
    cluster
}

fn start_with_real_files(flags: &[&str]) -> Cluster {
    let mut cluster = prepare(3, flags).with_real_files();
    cluster.start_all();
    cluster
}

pub(crate) fn start_clients(cluster: &Cluster) -> Clients {
    let addresses: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.address.clone())
        .collect();
    Clients::start(&addresses, "")
}

/// Runs a subcommand that knows the admin endpoints of all nodes.
fn run(cluster: &Cluster, arguments: &[&str]) -> Ended {
    let admins: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.admin.as_str())
        .collect();
    let mut command = binary();
    command
        .args(arguments)
        .current_dir(cluster.dir())
        .env("TICKETING_ADMIN_ADDRS", admins.join(","))
        .env("TICKETING_ADMIN_TOKEN", TOKEN);
    finish(command)
}

fn finish(command: std::process::Command) -> Ended {
    let ended = output(command, 2 * SETTLE);
    Ended {
        code: ended.status.code().expect("it exits by itself"),
        output: String::from_utf8_lossy(&ended.stdout).into_owned(),
        errors: String::from_utf8_lossy(&ended.stderr).into_owned(),
    }
}

/// Runs a subcommand with the settings of a node.
fn run_on(cluster: &Cluster, node: usize, arguments: &[&str]) -> Ended {
    let flags: Vec<_> = cluster.nodes[node]
        .flags()
        .iter()
        .map(String::as_str)
        .collect();
    run(cluster, &[arguments, &flags].concat())
}

fn inspect(cluster: &Cluster, node: usize) -> Ended {
    let dir = cluster.nodes[node].data_dir().display().to_string();
    run(cluster, &["data", "inspect", &dir, "--json"])
}

/// Repeats a subcommand until it succeeds: on a busy machine there may be no leader for a while.
pub(crate) fn run_until_done(cluster: &Cluster, arguments: &[&str]) -> Ended {
    eventually(&arguments.join(" "), SETTLE, || {
        Some(run(cluster, arguments)).filter(|ended| ended.code == 0)
    })
}

pub(crate) fn status(node: &Server) -> Value {
    try_get(&node.admin, "/v1/status").map_or(Value::Null, |answer| answer.json())
}

pub(crate) fn await_ready(node: &Server) {
    eventually("a node is ready", SETTLE, || {
        (status(node)["ready"] == true).then_some(())
    });
}

/// Waits until `/readyz` fails for this reason.
fn await_not_ready(node: &Server, reason: &str) {
    eventually(reason, SETTLE, || {
        let answer = try_get(&node.admin, "/readyz")?;
        (answer.status == 503 && answer.body.contains(reason)).then_some(())
    });
}

fn await_log(node: &Server, text: &str) {
    eventually(text, SETTLE, || node.log().contains(text).then_some(()));
}

/// Waits until `ticketing status` says `text`, and returns all that it says.
pub(crate) fn await_status(cluster: &Cluster, text: &str) -> String {
    eventually(text, SETTLE, || {
        Some(run(cluster, &["status"]).output).filter(|said| said.contains(text))
    })
}

/// Gives a node that runs its vote.
fn add(cluster: &Cluster, node: usize) {
    run_until_done(
        cluster,
        &["members", "add", &cluster.nodes[node].address, "--yes"],
    );
    await_ready(&cluster.nodes[node]);
}

/// Waits for a grant of a new key, and returns the key and its token.
pub(crate) fn grant(cluster: &mut Cluster, name: &str) -> (String, u64) {
    let mut attempt = 0;
    eventually("a grant", SETTLE, || {
        // An acquire whose answer was lost keeps its key.
        attempt += 1;
        let key = format!("{name}.{attempt}");
        match cluster.ask(&acquire(&key, 0, 250, 1)) {
            Frame::Granted { token, .. } => Some((key, token)),
            _ => None,
        }
    })
}

pub(crate) fn assert_held(cluster: &mut Cluster, key: &str) {
    assert_eq!(
        cluster.ask(&acquire(key, 0, 1, 2)),
        Frame::wait_over(2, key)
    );
}

pub(crate) fn kill_all(cluster: &mut Cluster) {
    for node in cluster.nodes.iter_mut().filter(|node| node.is_up()) {
        node.kill();
    }
}
