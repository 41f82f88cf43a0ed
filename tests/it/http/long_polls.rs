//! Many long polls of a key with many holders.

use serde_json::{Value, json};

use super::{Caller, await_metric, cluster, ok, single};
use crate::harness::Server;
use crate::harness::claims::{Claiming, Session};

/// With the tests' own connections, this stays below the usual limit on open files.
const POLLS: u32 = 400;

/// Gives `k` 1,023 readers with the longest labels.
fn add_readers(leader: &Server) {
    let (mut session, label) = (Session::connect(&leader.address), "x".repeat(128));
    for number in 1..1024 {
        session.send(Claiming::reader("k", number, &label).bytes());
    }
    assert!((1..1024).all(|_| session.reply().op == 'g'));
}

fn poll(api: &str, listed: &Value, wait: u8) -> Caller {
    let (mut caller, version) = (
        Caller::connect(api),
        listed["version"].as_str().expect("a version"),
    );
    caller.send_get(&format!("/v1/holders?key=k&wait={wait}&after={version}"));
    caller
}

/// Adds the last reader. Checks that all `polls` report it, and that `node` held no copy for each.
fn change(node: &Server, api: &str, mut polls: Vec<Caller>) {
    let before_kib = node.process().resident_kib();
    let mut caller = Caller::connect(api);
    ok(caller.post("acquire", json!({"key": "k", "limit": 1024, "lease": 250})));
    let expected = caller.get("/v1/holders?key=k");
    assert_eq!(
        expected.json()["holders"].as_array().map(Vec::len),
        Some(1024)
    );
    for poll in &mut polls {
        assert!(poll.answer().body == expected.body);
    }
    let grown_kib = node.process().resident_kib().saturating_sub(before_kib);
    let copies_kib = u64::from(POLLS) * expected.body.len() as u64 / 1024;
    assert!(grown_kib < copies_kib / 4, "{grown_kib} KiB");
}

#[test]
fn long_polls_share_one_body() {
    let with = single(&[]);
    add_readers(&with.servers);
    let listed = ok(with.caller(0).get("/v1/holders?key=k"));
    let polls = (0..POLLS).map(|_| poll(&with.apis[0], &listed, 200));
    let polls = polls.collect();
    await_metric(&with.servers, "ticketing_watches", POLLS);
    change(&with.servers, &with.apis[0], polls);
}

#[test]
fn relayed_long_polls_share_one_watch_and_keep_their_own_waits() {
    let (with, leader, [follower, _]) = cluster();
    let (nodes, api) = (&with.servers.nodes, &with.apis[follower]);
    add_readers(&nodes[leader]);
    let listed = ok(with.caller(leader).get("/v1/holders?key=k"));
    // The first two ask the leader in turn: one hangs up, and the wait of the other expires.
    let gone = poll(api, &listed, 200);
    await_metric(&nodes[leader], "ticketing_watches", 1);
    let mut brief = poll(api, &listed, 2);
    let polls = (0..POLLS).map(|_| poll(api, &listed, 200)).collect();
    drop(gone);
    assert!(ok(brief.answer()) == listed);
    await_metric(&nodes[follower], "ticketing_http_relayed_total", POLLS + 2);
    await_metric(&nodes[leader], "ticketing_watches", 1);
    change(&nodes[follower], api, polls);
}
