//! Requests while nodes stop, die or change roles.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{
    attempt, await_waiters, cluster, ok, prepare_cluster, problem, single, token, waiting,
    with_apis,
};
use crate::harness::process::older_format;
use crate::harness::{Cluster, DEFAULT_TIMERS, SETTLE, eventually, gate};

#[test]
fn a_request_waits_for_the_first_leader_and_counts_that_time() {
    let mut with = prepare_cluster();
    with.servers.nodes[0].start();
    let (mut patient, sent) = (with.caller(0), Instant::now());
    patient.send("acquire", waiting("k"));
    // This takes 2 s, so the other request has waited for longer than the minimum.
    problem(
        with.caller(0)
            .post("acquire", json!({"key": "k", "lease": 30})),
        503,
        "no_leader",
    );
    with.servers.start_all();
    let waited_ms = ok(patient.answer())["lease_ms"].as_u64().unwrap() - 250_000;
    let bounds = 1900..=sent.elapsed().as_millis();
    assert!(bounds.contains(&waited_ms.into()), "{waited_ms} {bounds:?}");
}

#[test]
fn a_dead_leader_gives_unknown_and_a_retry_resolves_it() {
    let (mut with, leader, [one, other]) = cluster();
    let (mut holder, mut waiter) = (with.caller(one), with.caller(other));
    let grant = holder.hold("k");
    waiter.send("acquire", attempt("k", 1));
    await_waiters(&with.servers.nodes[leader], 1);
    with.servers.nodes[leader].kill();
    problem(waiter.answer(), 503, "outcome_unknown");
    // It is sent before the election has ended, and waits for the new leader.
    waiter.send("acquire", attempt("k", 2));
    let leader = with.servers.settle();
    await_waiters(&with.servers.nodes[leader], 1);
    ok(holder.renew(&grant));
    ok(holder.release(&grant));
    assert!(token(&ok(waiter.answer())) > token(&grant));

    with.servers.nodes[leader].kill();
    let last = if leader == one { other } else { one };
    eventually("the last node knows that it has no leader", SETTLE, || {
        let answer = with
            .caller(last)
            .post("acquire", json!({"key": "free", "lease": 30}));
        assert_eq!(answer.status, 503, "{answer:?}");
        (answer.json()["code"] == "no_leader").then_some(())
    });
}

#[test]
#[ignore = "heavy: needs the machine alone"]
fn renewals_and_releases_move_from_a_silent_leader_to_the_next() {
    // A request waits 2 s for the next leader.
    let mut with = with_apis(Cluster::prepare(gate::alone(), 3, DEFAULT_TIMERS));
    for node in &mut with.servers.nodes {
        node.set_variable("RUST_LOG", "info,raft::node::leadership::silence=debug");
    }
    with.servers.start_all();
    let leader = with.servers.settle();
    let [linked, unlinked] = [(leader + 1) % 3, (leader + 2) % 3];
    // Until then only the election timeout would replace it.
    for follower in [linked, unlinked] {
        with.servers.nodes[follower].logs(&["the leader replied to a probe"]);
    }
    let [renewed, released] = ["renewed", "released"].map(|key| with.caller(linked).hold(key));
    with.servers.nodes[leader].pause();
    // One follower sends into its open tunnel, and the other dials a node that never answers.
    let mut callers = [linked, linked, unlinked].map(|node| with.caller(node));
    callers[0].send("release", json!({"handle": released["handle"]}));
    for caller in &mut callers[1..] {
        caller.send("renew", json!({"handle": renewed["handle"]}));
    }
    for mut caller in callers {
        ok(caller.answer());
    }
}

#[test]
fn a_grant_under_a_drawn_claim_is_withdrawn_when_its_outcome_is_unknown() {
    let (mut with, leader, followers) = cluster();
    let mut caller = with.caller(leader);
    let before = token(&caller.hold("before"));
    // The leader proposes the acquire and cannot commit it. Only it can be elected afterwards,
    // because its log is the longest of the two nodes that run, so the grant is made after all.
    for follower in followers {
        with.servers.nodes[follower].kill();
    }
    problem(caller.post("acquire", waiting("k")), 503, "outcome_unknown");
    with.servers.nodes[followers[0]].start();
    assert_eq!(token(&caller.hold("k")), before + 2);
}

#[test]
fn waiters_follow_a_leader_that_stops() {
    let (mut with, leader, [one, other]) = cluster();
    let [mut holder, mut waiter] = [one, other].map(|node| with.caller(node));
    let grant = holder.hold("k");
    waiter.send("acquire", waiting("k"));
    await_waiters(&with.servers.nodes[leader], 1);
    assert!(with.servers.nodes[leader].stop().success());
    let leader = with.servers.settle();
    await_waiters(&with.servers.nodes[leader], 1);
    ok(holder.release(&grant));
    ok(waiter.answer());
}

#[test]
fn the_waiters_of_a_dead_or_silent_follower_are_dropped() {
    let (mut with, leader, [dead, silent]) = cluster();
    with.caller(leader).hold("k");
    let mut waiters = [dead, silent].map(|node| with.caller(node));
    for waiter in &mut waiters {
        waiter.send("acquire", waiting("k"));
    }
    let nodes = &mut with.servers.nodes;
    await_waiters(&nodes[leader], 2);
    nodes[dead].kill();
    await_waiters(&nodes[leader], 1);
    // The leader keeps its quorum, so only the silence of the tunnel can drop the other waiter.
    nodes[dead].start();
    with.servers.settle();
    let nodes = &with.servers.nodes;
    nodes[silent].pause();
    await_waiters(&nodes[leader], 0);
    nodes[silent].resume();
    problem(waiters[1].answer(), 503, "outcome_unknown");
    waiters[1].hold("again");
}

#[test]
fn a_stop_answers_waiters_and_does_not_wait_for_idle_connections() {
    let mut with = single(&[]);
    let [mut holder, mut waiter, _silent] = [(); 3].map(|()| with.caller(0));
    holder.hold("k");
    waiter.send("acquire", waiting("k"));
    await_waiters(&with.servers, 1);
    assert!(with.servers.stop().success());
    problem(waiter.answer(), 503, "no_leader");
    holder.expect_end();
    assert!(!with.servers.log().contains("did not end in time"));
}

#[test]
#[ignore = "needs the next version"]
fn beside_an_older_format_it_reports_that_the_cluster_is_not_upgraded() {
    let mut with = prepare_cluster();
    with.servers.nodes[0].set_binary(Some(&older_format(1)));
    with.servers.start_all();
    for node in [1, 2] {
        problem(
            with.caller(node).post("acquire", waiting("k")),
            501,
            "not_upgraded",
        );
    }
    assert!(
        !with.servers.nodes[0]
            .log()
            .contains("peer connection refused")
    );
}

#[test]
fn a_renewal_without_a_lease_keeps_a_longer_one_on_every_node() {
    let (with, leader, _) = cluster();
    let acquire = |key, lease| {
        let body = json!({"key": key, "lease": lease, "limit": 2});
        ok(with.caller(leader).post("acquire", body))
    };
    let grants = [("k", 20, 30_000), ("k", 240, 240_000), ("k2", 100, 100_000)];
    let grants = grants.map(|(key, lease, expected)| (acquire(key, lease), expected));
    for node in 0..3 {
        for (grant, expected) in &grants {
            // A follower may apply the grant late. Without the lookup the lease only shrinks.
            eventually("the whole lease is renewed", SETTLE, || {
                std::thread::sleep(Duration::from_millis(5));
                let renewed = with
                    .caller(node)
                    .post("renew", json!({"handle": grant["handle"]}));
                (ok(renewed)["lease_ms"] == *expected).then_some(())
            });
        }
    }
}

#[test]
fn a_handle_from_before_a_restart_does_not_release_the_next_grant_with_its_token() {
    let mut with = single(&[]);
    let lost = with.caller(0).hold("k");
    with.servers.kill();
    with.servers.start();
    let mut caller = with.caller(0);
    let next = caller.hold("k");
    assert_eq!(token(&next), token(&lost));
    problem(caller.release(&lost), 410, "ended");
    ok(caller.renew(&next));
}
