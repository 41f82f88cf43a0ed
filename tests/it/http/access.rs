//! Tokens, identities, TLS, connection limits and web pages.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use rustls::{ClientConnection, StreamOwned};
use serde_json::json;

use super::{
    Caller, await_metric, await_waiters, ok, prepare_cluster, problem, single, socket, waiting,
};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::metrics::Page;
use crate::harness::{SETTLE, eventually};

const TOKEN: &str = "the-token-of-payments";

/// Writes an identities file with one identity.
pub(super) fn write_identity(file: &Path, token: &str, rest: &str) {
    let text = format!(
        "[[identity]]\nname = \"payments\"\ntokens = [\"{token}\"]\n\
         rights = [\"acquire\", \"release\"]\n{rest}\n"
    );
    let new = file.with_extension("new");
    support::secret::write(&new, &text).expect("it can be written");
    std::fs::rename(new, file).expect("it can be renamed");
}

#[test]
fn the_client_ports_token_and_certificate_apply() {
    let authority = Authority::new();
    let files = TlsFiles::new(&authority);
    let with = single(&[&files.for_clients()[..], &["--auth-token", TOKEN]].concat());
    let caller = || {
        let tls = ClientConnection::new(authority.client(), "localhost".try_into().unwrap());
        Caller::over(StreamOwned::new(tls.unwrap(), socket(&with.apis[0])))
    };
    let basic = caller().with_field(&format!("Authorization: Basic {TOKEN}"));
    for mut stranger in [caller(), caller().with_token(&TOKEN[1..]), basic] {
        let answer = stranger.post("acquire", json!({"key": "k", "lease": 30}));
        assert!(
            answer.head.contains("www-authenticate: Bearer"),
            "{answer:?}"
        );
        problem(answer, 401, "unauthorized");
        stranger.expect_end();
    }
    assert_eq!(ok(caller().get("/openapi.json"))["openapi"], "3.1.0");
    let mut known = caller().with_token(TOKEN);
    let grant = known.hold("k");
    // A connection proves nothing for its next request, which a proxy may send for someone else.
    problem(
        known.with_token("other").release(&grant),
        401,
        "unauthorized",
    );
    assert!(!with.servers.log().contains(&TOKEN[1..]));
}

#[test]
fn rights_quotas_and_revocation_apply() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("identities");
    write_identity(
        &file,
        TOKEN,
        "prefixes = [\"pay/\"]\nmax_keys = 1\nmax_connections = 1",
    );
    let with = single(&["--identities-file", file.to_str().unwrap()]);
    let mut caller = with.caller(0).with_token(TOKEN);
    problem(
        caller.post("acquire", json!({"key": "other", "lease": 30})),
        403,
        "forbidden",
    );
    problem(caller.get("/v1/holders?key=pay/1"), 403, "forbidden");
    let grant = caller.hold("pay/1");
    problem(
        caller.post("acquire", json!({"key": "pay/2", "lease": 30})),
        429,
        "limit",
    );
    let second = with
        .caller(0)
        .with_token(TOKEN)
        .post("acquire", waiting("pay/1"));
    let detail = problem(second, 429, "limit");
    assert!(detail.contains("max_connections"), "{detail}");

    write_identity(&file, "the-next-token-of-payments", "prefixes = [\"pay/\"]");
    with.servers.process().signal(Signal::HUP);
    eventually("the token is revoked", SETTLE, || {
        (caller.renew(&grant).status == 401).then_some(())
    });
}

#[test]
fn the_leader_judges_a_relayed_request_by_its_own_identities() {
    let mut with = prepare_cluster();
    // The harness finds the leader with the empty token, so these nodes start with it.
    with.servers.start_all();
    let leader = with.servers.settle();
    let follower = (leader + 1) % 3;
    let node = &mut with.servers.nodes[follower];
    node.kill();
    node.set_variable("AUTH_TOKEN", TOKEN);
    node.start();
    let answer = eventually("the follower reaches the leader", SETTLE, || {
        let answer = with
            .caller(follower)
            .with_token(TOKEN)
            .post("acquire", waiting("k"));
        (answer.status < 500).then_some(answer)
    });
    assert!(problem(answer, 401, "unauthorized").contains("the leader"));
}

#[test]
fn a_server_without_a_token_refuses_web_pages() {
    let with = single(&["--admin-hosts", "locks.example"]);
    for (field, status) in [
        ("Origin: https://evil.example", 403),
        ("Origin: null", 403),
        ("Host: evil.example:8225", 403),
        ("Host: locks.example:8225", 200),
        ("Host: localhost:8225", 200),
        ("Authorization: Bearer", 200),
    ] {
        let mut caller = with.caller(0).with_field(field);
        let answer = caller.post("acquire", json!({"key": "k", "limit": 1024, "lease": 30}));
        assert_eq!(answer.status, status, "{field}: {answer:?}");
    }
}

#[test]
fn silent_strangers_are_evicted_and_a_waiting_caller_is_not() {
    let with = single(&["--max-connections", "4"]);
    let (mut holder, mut waiter) = (with.caller(0), with.caller(0));
    let grant = holder.hold("k");
    waiter.send("acquire", waiting("k"));
    await_waiters(&with.servers, 1);
    let mut strangers = Vec::new();
    let evicted = "ticketing_connections_pushed_out_total{port=\"client\"}";
    eventually("a stranger is evicted", SETTLE, || {
        strangers.push(socket(&with.apis[0]));
        std::thread::sleep(Duration::from_millis(100));
        (Page::of(&with.servers.admin).get(evicted) > 0.0).then_some(())
    });
    drop(strangers);
    await_metric(&with.servers, "ticketing_connections", 2);
    ok(holder.release(&grant));
    ok(waiter.answer());
}
