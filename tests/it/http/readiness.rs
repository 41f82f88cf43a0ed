//! `/readyz`, by which a proxy chooses its nodes.

use serde_json::json;

use super::{cluster, ok, problem, single};
use crate::harness::http::send;
use crate::harness::metrics::Page;
use crate::harness::{SETTLE, eventually};

#[test]
fn a_check_needs_no_token_and_is_not_counted() {
    let with = single(&["--auth-token", "the-token-of-payments"]);
    assert_eq!(ok(with.caller(0).get("/readyz")), json!({"ready": true}));
    let head = send(&with.apis[0], "HEAD /readyz HTTP/1.0\r\n\r\n").expect("a response");
    assert_eq!((head.status, &*head.body), (200, ""));
    let counted = Page::of(&with.servers.admin).get("ticketing_http_responses_total{code=\"ok\"}");
    assert_eq!(counted, 0.0);
}

#[test]
fn a_node_is_ready_while_it_has_a_leader() {
    let (mut with, leader, followers) = cluster();
    let await_status = |with: &super::With<_>, node, status| {
        eventually(&format!("node {node} answers {status}"), SETTLE, || {
            Some(with.caller(node).get("/readyz")).filter(|answer| answer.status == status)
        })
    };
    for node in 0..3 {
        await_status(&with, node, 200);
    }
    for follower in followers {
        with.servers.nodes[follower].kill();
    }
    problem(await_status(&with, leader, 503), 503, "no_leader");
    with.servers.nodes[followers[0]].start();
    await_status(&with, leader, 200);
}
