//! Waiters and watchers that take every connection, and the holders that need one.

use serde_json::json;

use super::access::write_identity;
use super::sticky::named;
use super::{Caller, With, await_metric, await_waiters, cluster, ok, problem, single, waiting};
use crate::harness::claims::{
    Claiming, Session, begin_run, release_by_name, renew, renew_by_name, withdraw,
};
use crate::harness::{Raw, Server};

const TOKEN: &str = "the-token-of-payments";

/// The limit on connections in these tests.
const CONNECTIONS: u32 = 8;

/// Takes a lock over each protocol, fills the server with waiters, and uses both locks again.
fn holders_get_through(with: &With<Server>) {
    let server = &with.servers;
    let caller = || with.caller(0).with_token(TOKEN);
    let session = || Session::over(Raw::connect_with(&server.address, TOKEN));
    let grant = caller().hold("http");
    let token = session().hold(Claiming::new("wire", 1));
    for key in ["named-http", "named-wire"] {
        ok(caller().post("acquire", json!({"key": key, "holder": "me", "lease": 250})));
    }
    caller().hold("crowded");
    await_metric(server, "ticketing_connections", 0);
    let wait = |_| {
        let mut waiter = caller();
        waiter.send("acquire", waiting("crowded"));
        waiter
    };
    let _waiters: Vec<_> = (0..CONNECTIONS).map(wait).collect();
    await_waiters(server, CONNECTIONS);

    // More than there are spare slots, and none of them closes its side.
    let mut refused = Vec::new();
    for number in 0..300 {
        let mut waiter = wait(number);
        problem(waiter.answer(), 429, "limit");
        waiter.expect_end();
        refused.push(waiter);
    }
    let (wait, first) = (200, Claiming::new("crowded", 2));
    let refusal = session().ask(Claiming { wait, ..first }.bytes());
    assert_eq!((refusal.op, &*refusal.body), ('E', "not_active"));

    let mut holder = caller();
    ok(holder.renew(&grant));
    holder.expect_end();
    ok(caller().release(&grant));
    assert_eq!(session().ask(renew("wire", 1, token)).op, 'k');
    problem(caller().post("acquire", named("free", "me")), 429, "limit");
    ok(caller().post("renew", named("named-http", "me")));
    ok(caller().post("release", named("named-http", "me")));
    assert_eq!(session().ask(renew_by_name("named-wire", "me")).op, 'S');
    assert_eq!(
        session().ask(release_by_name("named-wire", "me")).fields,
        [0, 1]
    );
    assert_eq!(session().ask(begin_run("wire", 1, token)).op, 'U');
    assert_eq!(session().ask(withdraw("wire", 1, token)).fields, [1, 1]);
    await_waiters(server, CONNECTIONS);
}

#[test]
fn waiters_do_not_use_up_the_connections_of_a_node() {
    let limit = CONNECTIONS.to_string();
    holders_get_through(&single(&[
        "--max-connections",
        &limit,
        "--auth-token",
        TOKEN,
    ]));
}

#[test]
fn waiters_do_not_use_up_the_connections_of_an_identity() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("identities");
    let rest = format!("prefixes = [\"\"]\nmax_connections = {CONNECTIONS}");
    write_identity(&file, TOKEN, &rest);
    holders_get_through(&single(&["--identities-file", file.to_str().unwrap()]));
}

#[test]
fn watchers_do_not_use_up_the_connections_of_a_follower() {
    let (mut with, _, [follower, _]) = cluster();
    let node = &mut with.servers.nodes[follower];
    node.kill();
    node.set_variable("MAX_CONNECTIONS", &CONNECTIONS.to_string());
    node.start();
    with.servers.settle();
    let grant = with.caller(follower).hold("k");
    await_metric(&with.servers.nodes[follower], "ticketing_connections", 0);
    let watch = |_| {
        let mut watcher = with.caller(follower);
        let listed = ok(watcher.get("/v1/holders?key=k"));
        let version = listed["version"].as_str().unwrap();
        watcher.send_get(&format!("/v1/holders?key=k&wait=200&after={version}"));
        watcher
    };
    let watchers: Vec<Caller> = (0..CONNECTIONS).map(watch).collect();
    problem(with.caller(follower).get("/v1/holders?key=k"), 429, "limit");
    ok(with.caller(follower).renew(&grant));
    ok(with.caller(follower).release(&grant));
    for mut watcher in watchers {
        assert_eq!(ok(watcher.answer())["holders"], json!([]));
    }
}
