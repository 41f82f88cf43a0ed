//! Slots and urgent waiters, and level 4 beside nodes that lack it.

use serde_json::{Value, json};

use super::access::write_identity;
use super::sticky::named;
use super::{Caller, await_waiters, cluster, ok, prepare_cluster, problem, single, waiting};
use crate::harness::http::{get, request};
use crate::harness::process::older_format;
use crate::harness::{SETTLE, eventually};

const ADMIN_TOKEN: &str = "the-token-of-the-operator";

fn permit(caller: &mut Caller, key: &str, holder: Option<&str>) -> Value {
    let body = json!({"key": key, "limit": 3, "lease": 250, "wait": 30, "holder": holder});
    ok(caller.post("acquire", body))
}

fn slots(list: &Value) -> Value {
    let list = list.as_array().expect("a list").iter();
    list.filter_map(|grant| grant.get("slot").cloned())
        .collect()
}

fn watched_slots(caller: &mut Caller, key: &str) -> Value {
    slots(&ok(caller.get(&format!("/v1/holders?key={key}")))["holders"])
}

#[test]
fn grants_watches_and_the_history_have_slots() {
    let (with, leader, [follower, _]) = cluster();
    for (node, key) in [(leader, "a"), (follower, "b")] {
        let mut caller = with.caller(node);
        let grants = [None, Some("me"), None].map(|holder| permit(&mut caller, key, holder));
        assert_eq!(slots(&json!(grants)), json!([0, 1, 2]));
        ok(caller.release(&grants[0]));
        assert_eq!(permit(&mut caller, key, Some("me"))["slot"], 1);
        assert_eq!(ok(caller.post("renew", named(key, "me")))["slot"], 1);
        assert_eq!(permit(&mut caller, key, None)["slot"], 0);
        assert_eq!(watched_slots(&mut caller, key), json!([1, 2, 0]));
        assert_eq!(caller.hold(&format!("{key}/alone"))["slot"], 0);
        let history = get(
            &with.servers.nodes[leader].admin,
            &format!("/v1/history?key={key}"),
        );
        assert_eq!(slots(&history.json()["grants"]), json!([0, 2, 1, 0]));
    }
}

#[test]
fn urgent_waiters_go_first_in_their_own_order() {
    let (with, leader, [follower, _]) = cluster();
    let [mut holder, mut ordinary, mut first, mut second] = [follower; 4].map(|it| with.caller(it));
    let grant = holder.hold("k");
    for (count, caller, urgent, name) in [
        (1, &mut ordinary, false, None),
        (2, &mut first, true, None),
        (3, &mut second, true, Some("freeze")),
    ] {
        let mut body = waiting("k");
        (body["urgent"], body["holder"]) = (json!(urgent), json!(name));
        caller.send("acquire", body);
        await_waiters(&with.servers.nodes[leader], count);
    }
    ok(holder.release(&grant));
    ok(holder.release(&ok(first.answer())));
    ok(second.answer());
    ok(holder.post("release", named("k", "freeze")));
    ok(ordinary.answer());
}

#[test]
fn a_missing_right_is_named() {
    let (dir, token) = (tempfile::tempdir().unwrap(), "the-token-of-payments");
    let file = dir.path().join("identities");
    write_identity(&file, token, "prefixes = [\"\"]");
    let with = single(&["--identities-file", file.to_str().unwrap()]);
    let mut caller = with.caller(0).with_token(token);
    let urgent = caller.post("acquire", json!({"key": "k", "urgent": true, "lease": 30}));
    assert!(problem(urgent, 403, "forbidden").contains("right `urgent`"));
    let run = caller.post(
        "once",
        json!({"key": "k", "id": "1", "remember": "1d", "lease": 250}),
    );
    assert!(problem(run, 403, "forbidden").contains("right `sticky`"));
    // The refused run has left the key free.
    caller.hold("k");
}

#[test]
#[ignore = "needs the next version"]
fn the_relay_works_in_both_directions_beside_an_older_format() {
    let mut with = prepare_cluster();
    for node in &mut with.servers.nodes {
        node.set_variable("ADMIN_TOKEN", ADMIN_TOKEN);
        node.set_binary(Some(&older_format(3)));
    }
    with.servers.start_all();
    let old = with.servers.settle();
    permit(&mut with.caller(old), "switched", Some("me"));
    let new = (old + 1) % 3;
    let node = &mut with.servers.nodes[new];
    node.kill();
    node.set_binary(None);
    node.start();
    for (leader, follower, key) in [(old, new, "a"), (new, old, "b")] {
        eventually("the intended node leads", SETTLE, || {
            let current = with.servers.settle();
            if current != leader {
                let nodes = &with.servers.nodes;
                let status = get(&nodes[leader].admin, "/v1/status").json();
                let id = status["node_id"].as_str()?;
                let path = format!("/v1/leader/transfer?to={id}");
                request(
                    "POST",
                    &nodes[current].admin,
                    &path,
                    &format!("Bearer {ADMIN_TOKEN}"),
                );
            }
            (current == leader).then_some(())
        });
        let mut caller = with.caller(follower);
        let grants = [None, Some("me"), None].map(|holder| permit(&mut caller, key, holder));
        assert_eq!(slots(&json!(grants)), json!([]));
        assert_eq!(caller.hold(&format!("{key}/alone")).get("slot"), None);
        assert_eq!(watched_slots(&mut caller, key), json!([]));
        // A leader of level 3 would close the tunnel at an attribute, and drop this waiter.
        caller.send("acquire", waiting(key));
        await_waiters(&with.servers.nodes[leader], 1);
        for (route, body) in [
            ("acquire", json!({"key": key, "urgent": true, "lease": 30})),
            ("once", json!({"key": key, "per": "1d"})),
        ] {
            let detail = problem(with.caller(new).post(route, body), 501, "not_upgraded");
            assert!(detail.contains("runs an older release"), "{detail}");
        }
        await_waiters(&with.servers.nodes[leader], 1);
    }
}
