//! Locks on a healthy server: each case runs on a single server, on a leader and on a follower.

use std::io::BufRead;
use std::net::Shutdown;
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;

use super::{
    Caller, attempt, await_metric, await_waiters, cluster, ok, problem, single, token, waiting,
};
use crate::harness::metrics::Page;
use crate::harness::process::output;
use crate::harness::{Frame, Raw, SETTLE, Server, acquire, eventually, release};

/// A case gets the address of the API, the server that leads, and a key of its own.
const CASES: &[fn(&str, &Server, &str)] = &[
    a_grant_is_renewed_listed_and_released,
    http_and_wire_clients_share_a_queue_and_a_counter,
    a_caller_that_disconnects_leaves_the_queue,
    a_duplicate_never_ends_a_grant,
    a_higher_attempt_keeps_the_place,
    a_forged_handle_frees_nothing,
    limits_admit_that_many_holders,
    the_lease_includes_the_wait_and_no_more,
];

fn run_cases(api: &str, leader: &Server, prefix: &str) {
    for (number, case) in CASES.iter().enumerate() {
        case(api, leader, &format!("{prefix}{number}"));
    }
}

#[test]
fn on_a_single_server() {
    let with = single(&[]);
    run_cases(&with.apis[0], &with.servers, "single");
}

#[test]
fn on_a_leader_and_on_a_follower() {
    let (with, leader, [follower, _]) = cluster();
    let nodes = &with.servers.nodes;
    run_cases(&with.apis[leader], &nodes[leader], "leader");
    run_cases(&with.apis[follower], &nodes[leader], "follower");
    let metrics = [leader, follower].map(|node| Page::of(&nodes[node].admin));
    let relayed = metrics
        .each_ref()
        .map(|of| of.get("ticketing_http_relayed_total"));
    assert!(relayed[0] == 0.0 && relayed[1] > 0.0, "{relayed:?}");
    let superseded = "ticketing_http_responses_total{code=\"superseded\"}";
    assert_eq!(metrics.map(|of| of.get(superseded)), [1.0, 1.0]);
}

fn a_grant_is_renewed_listed_and_released(api: &str, _: &Server, key: &str) {
    let (mut caller, mut watcher) = (Caller::connect(api), Caller::connect(api));
    let label = "<b>\"h\u{f6}st\"\t\\";
    let grant = ok(caller.post("acquire", json!({"key": key, "label": label, "lease": 200})));
    problem(
        caller.post("acquire", json!({"key": key, "lease": 30})),
        409,
        "held",
    );
    assert_eq!(ok(caller.renew(&grant)), json!({"lease_ms": 250_000}));
    let listed = ok(watcher.get(&format!("/v1/holders?key={key}")));
    assert_eq!(
        listed["holders"],
        json!([{"token": grant["token"], "label": label, "slot": 0}])
    );
    let version = listed["version"].as_str().expect("it is there");
    let poll = format!("/v1/holders?key={key}&after={version}&wait=");
    assert_eq!(ok(watcher.get(&format!("{poll}0"))), listed);
    watcher.send_get(&format!("{poll}200"));
    assert_eq!(ok(caller.release(&grant)), json!({"released": true}));
    assert_eq!(ok(watcher.answer())["holders"], json!([]));
    problem(caller.release(&grant), 410, "ended");
    problem(caller.renew(&grant), 410, "ended");
}

fn http_and_wire_clients_share_a_queue_and_a_counter(api: &str, leader: &Server, key: &str) {
    let [mut first, mut third] = [(); 2].map(|()| Caller::connect(api));
    let mut second = Raw::connect(&leader.address);
    let grant = first.hold(key);
    second.send(acquire(key, 200, 250, 1));
    await_waiters(leader, 1);
    third.send("acquire", waiting(key));
    await_waiters(leader, 2);
    ok(first.release(&grant));
    let next = token(&grant) + 1;
    assert_eq!(second.reply(), Frame::granted(next, 1, key));
    assert_eq!(second.ask(release(key, next)), Frame::released(next, key));
    assert_eq!(token(&ok(third.answer())), next + 1);
}

fn a_caller_that_disconnects_leaves_the_queue(api: &str, leader: &Server, key: &str) {
    let [mut holder, mut gone, mut next] = [(); 3].map(|()| Caller::connect(api));
    let grant = holder.hold(key);
    gone.send("acquire", waiting(key));
    await_waiters(leader, 1);
    next.send("acquire", waiting(key));
    await_waiters(leader, 2);
    drop(gone);
    await_waiters(leader, 1);
    ok(holder.release(&grant));
    assert_eq!(token(&ok(next.answer())), token(&grant) + 1);
}

fn a_duplicate_never_ends_a_grant(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let first = ok(caller.post("acquire", attempt(key, 1)));
    let detail = problem(caller.post("acquire", attempt(key, 1)), 409, "repeated");
    assert!(detail.contains("higher `attempt`"), "{detail}");
    ok(caller.renew(&first));
    let second = ok(caller.post("acquire", attempt(key, 2)));
    assert!(token(&second) > token(&first));
    problem(
        Caller::connect(api).post("acquire", attempt(key, 1)),
        409,
        "repeated",
    );
    problem(caller.release(&first), 410, "ended");
    ok(caller.release(&second));
}

fn a_higher_attempt_keeps_the_place(api: &str, leader: &Server, key: &str) {
    let [mut holder, mut first, mut other, mut second] = [(); 4].map(|()| Caller::connect(api));
    let grant = holder.hold(key);
    first.send("acquire", attempt(key, 1));
    await_waiters(leader, 1);
    other.send("acquire", waiting(key));
    await_waiters(leader, 2);
    second.send("acquire", attempt(key, 2));
    problem(first.answer(), 409, "superseded");
    drop(first);
    ok(holder.release(&grant));
    let granted = ok(second.answer());
    assert_eq!(token(&granted), token(&grant) + 1);
    ok(second.release(&granted));
    ok(other.answer());
}

fn a_forged_handle_frees_nothing(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let grant = caller.hold(key);
    let bytes = URL_SAFE_NO_PAD
        .decode(grant["handle"].as_str().expect("it is there"))
        .expect("a handle is base64");
    for index in 0..bytes.len() {
        let mut forged = bytes.clone();
        forged[index] ^= 1;
        let forged = json!({"handle": URL_SAFE_NO_PAD.encode(forged)});
        let answer = caller.release(&forged);
        assert!(matches!(answer.status, 400 | 410), "{index}: {answer:?}");
    }
    ok(caller.release(&grant));
}

fn limits_admit_that_many_holders(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let mut ask = |limit| caller.post("acquire", json!({"key": key, "limit": limit, "lease": 250}));
    let statuses = [2, 1, 1024, 2, 1024].map(|limit| ask(limit).status);
    assert_eq!(statuses, [200, 409, 200, 409, 409]);
}

fn the_lease_includes_the_wait_and_no_more(api: &str, leader: &Server, key: &str) {
    let [mut holder, mut waiter] = [(); 2].map(|()| Caller::connect(api));
    let grant = holder.hold(key);
    let sent = Instant::now();
    waiter.send("acquire", waiting(key));
    await_waiters(leader, 1);
    std::thread::sleep(Duration::from_millis(300));
    ok(holder.release(&grant));
    let waited_ms = ok(waiter.answer())["lease_ms"]
        .as_u64()
        .expect("it is there")
        - 250_000;
    let bounds = 299..=sent.elapsed().as_millis();
    assert!(bounds.contains(&waited_ms.into()), "{waited_ms} {bounds:?}");
}

/// Callers that leave while their grant is on its way must not leave it behind. A grant whose
/// response was written is theirs, so the follower is paused until they have left.
#[test]
fn a_grant_that_finds_its_caller_gone_is_given_back() {
    let (with, leader, [follower, _]) = cluster();
    let nodes = &with.servers.nodes;
    let mut holder = with.caller(leader);
    eventually("a caller that gets no response", SETTLE, || {
        let (grant, mut gone) = (holder.hold("k"), with.caller(follower));
        gone.send("acquire", waiting("k"));
        await_waiters(&nodes[leader], 1);
        nodes[follower].pause();
        // To the node this is a hang-up, but a response can still be read.
        gone.stream.get_ref().shutdown(Shutdown::Write).unwrap();
        ok(holder.release(&grant));
        await_waiters(&nodes[leader], 0);
        nodes[follower].resume();
        if gone.stream.fill_buf().unwrap().is_empty() {
            return Some(());
        }
        // If it was paused just before reading a keep-alive, it finds the grant first.
        ok(holder.release(&ok(gone.answer())));
        None
    });
    await_metric(&nodes[leader], "ticketing_active_keys", 0);
}

#[test]
#[ignore = "needs curl"]
fn the_examples_of_the_manual_work() {
    let with = single(&[]);
    let manual = include_str!("../../../docs/reference/HTTP.md");
    let blocks = manual.split("```sh\n").skip(1);
    let scripts: Vec<_> = blocks
        .filter_map(|block| block.split("```").next())
        .collect();
    let expected = [
        &[
            r#""token":"1"}"#,
            r#"{"lease_ms":30000}"#,
            r#""token":"1"}]"#,
            r#"{"released":true}"#,
        ][..],
        &[
            r#"{"durable":false,"lease_ms":7"#,
            r#""token":"2"}"#,
            r#"{"released":true}"#,
        ],
        &[r#""token":"3"}"#],
    ];
    assert_eq!(scripts.len(), expected.len());
    for (script, parts) in scripts.into_iter().zip(expected) {
        let mut shell = Command::new("sh");
        shell.args(["-euc", &script.replace("127.0.0.1:8225", &with.apis[0])]);
        shell.env("no_proxy", "*");
        let ended = output(shell, SETTLE);
        let printed = String::from_utf8_lossy(&ended.stdout);
        assert!(ended.status.success(), "{ended:?}");
        assert!(parts.iter().all(|part| printed.contains(part)), "{printed}");
    }
}
