//! A cluster that is updated to the next version while it works, back, and for good.
//!
//! The next version is this one with `next-version.patch`: format version 6, with one field more in
//! log entries, snapshots, the record of a data directory and the proofs of peers.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::harness::clients::Clients;
use crate::harness::http::try_get;
use crate::harness::process::next_version;
use crate::harness::{Cluster, SETTLE, Server, eventually, programs};

/// The flag that says how long an update can be taken back.
const DOWNGRADE_MINUTES: &str = "--cluster-downgrade-minutes";

/// The advice of a build that is too old.
const ADVICE: &str = "format version 6, and this build reads up to 5: start the newer build again";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn the_patch_of_the_next_version_applies() {
    programs::require(&["git"]);
    let output = Command::new("git")
        .args([
            "apply",
            "--check",
            "tests/it/next_version/next-version.patch",
            "jepsen/failpoints.patch",
        ])
        .current_dir(root())
        // Also where the sources lie in another repository.
        .env(
            "GIT_CEILING_DIRECTORIES",
            root().parent().expect("a folder"),
        )
        .output()
        .expect("git is there");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "mend the patch:\n{said}");
}

/// Restarts node after node with another build, as the manual says.
fn update(cluster: &mut Cluster, binary: Option<&Path>, clients: &Clients, when: &str) {
    for index in 0..cluster.nodes.len() {
        let node = &mut cluster.nodes[index];
        assert!(node.stop().success(), "{when}");
        node.set_binary(binary);
        node.start();
        await_ready(node);
        clients.check(&format!("{when}, node {index}"));
    }
}

fn await_ready(node: &mut Server) {
    eventually("a node is ready", SETTLE, || {
        node.assert_running();
        try_get(&node.admin, "/readyz").filter(|answer| answer.status == 200)
    });
}

/// Starts a node that must refuse to run, and returns what it said.
fn refusal(node: &mut Server) -> String {
    let before = node.log().len();
    node.spawn();
    let status = node.wait(SETTLE);
    let said = node.log()[before..].to_owned();
    assert!(!status.success(), "{said}");
    said
}

fn status(node: &Server) -> Value {
    try_get(&node.admin, "/v1/status").map_or(Value::Null, |answer| answer.json())
}

/// The format version that each node writes.
fn written(cluster: &Cluster) -> Vec<u64> {
    let nodes = cluster.nodes.iter();
    let written = nodes.filter_map(|node| status(node)["format_version_written"].as_u64());
    written.collect()
}

/// The versions that the members read, as the leader knows them.
fn read_by_members(cluster: &mut Cluster) -> Vec<u64> {
    let leader = cluster.leader();
    let status = status(&cluster.nodes[leader]);
    let members = status["members"].as_array().cloned().unwrap_or_default();
    let read = members
        .iter()
        .filter_map(|member| member["format_version_read"].as_u64());
    read.collect()
}

#[test]
#[ignore = "needs the next version"]
fn next_version_is_taken_back_and_then_kept_without_losing_a_lock() {
    let next = next_version();
    let flags = [DOWNGRADE_MINUTES, "60", "--snapshot-entries", "100"];
    let mut cluster = Cluster::start_with(3, &flags);
    let nodes = cluster.nodes.iter();
    let addresses: Vec<_> = nodes.map(|node| node.address.clone()).collect();
    let clients = Clients::start(&addresses, "");
    clients.check("before the update");

    update(&mut cluster, Some(&next), &clients, "during the update");
    eventually("the leader knows that all read version 6", SETTLE, || {
        (read_by_members(&mut cluster) == [6, 6, 6]).then_some(())
    });
    update(&mut cluster, None, &clients, "while it is taken back");
    assert_eq!(written(&cluster), [5, 5, 5]);

    for node in &mut cluster.nodes {
        node.set_flag(DOWNGRADE_MINUTES, "0");
    }
    let first = &mut cluster.nodes[0];
    assert!(first.stop().success());
    first.set_binary(Some(&next));
    first.start();
    eventually("a warning that the versions differ", SETTLE, || {
        status(first)["notices"]["versions"]
            .as_str()?
            .contains("(format 5)")
            .then_some(())
    });
    update(
        &mut cluster,
        Some(&next),
        &clients,
        "during the second update",
    );
    eventually("all nodes write version 6", SETTLE, || {
        (written(&cluster) == [6, 6, 6]).then_some(())
    });
    clients.check("when version 6 is written");

    // A downgrade is refused by the data directory, and by the others if that one is new.
    let leader = cluster.leader();
    let node = &mut cluster.nodes[leader];
    assert!(node.stop().success());
    node.set_binary(None);
    let said = refusal(node);
    assert!(said.contains(ADVICE), "{said}");
    let data = node.data_dir().display().to_string();
    node.set_flag("--data-dir", &format!("{data}-new"));
    let said = refusal(node);
    assert!(said.contains(ADVICE), "{said}");
    clients.check("without the node that was to be downgraded");

    node.set_flag("--data-dir", &data);
    node.set_binary(Some(&next));
    node.start();
    await_ready(node);
    // What version 6 has written is read again: by one node, and by all of them.
    for node in &mut cluster.nodes {
        node.kill();
    }
    cluster.start_all();
    clients.check("after a restart of all nodes");
    clients.finish();
}
