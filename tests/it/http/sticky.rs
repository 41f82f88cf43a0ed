//! Locks that belong to a holder name.

use serde_json::{Value, json};

use super::access::write_identity;
use super::{
    CLAIM, Caller, await_metric, await_waiters, cluster, ok, prepare_cluster, problem, single,
    token, waiting,
};
use crate::harness::process::older_format;
use crate::harness::{SETTLE, Server, eventually};

const TOKEN: &str = "the-token-of-payments";

/// A case gets the address of the API, the server that leads, and a key of its own.
const CASES: &[fn(&str, &Server, &str)] = &[
    a_name_acquires_again_renews_and_releases,
    a_lease_is_extended_and_never_shortened,
    a_caller_that_has_left_the_queue_holds_nothing,
    queued_requests_of_one_name_get_one_token,
    names_share_permits,
    a_stricter_acquire_is_refused,
];

fn run_cases(api: &str, leader: &Server, prefix: &str) {
    for (number, case) in CASES.iter().enumerate() {
        case(api, leader, &format!("{prefix}{number}"));
    }
}

/// The body of a renewal or a release.
pub(super) fn named(key: &str, holder: &str) -> Value {
    json!({"key": key, "holder": holder})
}

/// The body of an acquire without an end, which waits longer than any test.
fn forever(key: &str, holder: &str) -> Value {
    json!({"key": key, "holder": holder, "lease": "forever", "wait": 200})
}

#[test]
fn on_a_single_server() {
    let with = single(&[]);
    run_cases(&with.apis[0], &with.servers, "single");
    let grant = ok(with.caller(0).post("acquire", forever("k", "me")));
    assert_eq!(grant["durable"], false);
}

#[test]
fn on_a_leader_and_on_a_follower() {
    let (with, leader, [follower, _]) = cluster();
    let node = &with.servers.nodes[leader];
    run_cases(&with.apis[leader], node, "leader");
    run_cases(&with.apis[follower], node, "follower");
}

fn a_name_acquires_again_renews_and_releases(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let body = json!({"key": key, "holder": "me", "lease": "forever", "label": "a freeze"});
    let grant = ok(Caller::connect(api).post("acquire", body));
    assert_eq!(grant.get("lease_ms"), Some(&Value::Null));
    assert_eq!(grant.get("handle"), None);
    assert_eq!(ok(caller.post("acquire", forever(key, "me"))), grant);
    assert_eq!(ok(caller.post("renew", named(key, "me"))), grant);
    assert_eq!(
        ok(caller.get(&format!("/v1/holders?key={key}")))["holders"],
        json!([{"token": grant["token"], "label": "a freeze", "slot": 0}])
    );
    let other = json!({"key": key, "holder": "other", "lease": 30});
    problem(caller.post("acquire", other), 409, "held");
    problem(caller.post("renew", named(key, "other")), 410, "ended");
    problem(caller.post("release", named(key, "other")), 410, "ended");
    let release = |token: u64| json!({"key": key, "holder": "me", "token": token.to_string()});
    let stale = caller.post("release", release(token(&grant) + 1));
    problem(stale, 410, "ended");
    let released = caller.post("release", release(token(&grant)));
    assert_eq!(ok(released), json!({"released": true}));
    problem(caller.post("release", named(key, "me")), 410, "ended");
    problem(caller.post("renew", named(key, "me")), 410, "ended");
    assert_eq!(token(&caller.hold(key)), token(&grant) + 1);
}

fn a_lease_is_extended_and_never_shortened(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let mut hours_after = |route, lease: Option<u32>| {
        let mut body = named(key, "me");
        if let Some(hours) = lease {
            body["lease"] = json!(hours * 3600);
        }
        let lease_ms = ok(caller.post(route, body))["lease_ms"].as_f64();
        (lease_ms.expect("it has an end") / 3_600_000.0).round()
    };
    assert_eq!(hours_after("acquire", Some(2)), 2.0);
    assert_eq!(hours_after("renew", None), 2.0);
    assert_eq!(hours_after("acquire", Some(5)), 5.0);
    assert_eq!(hours_after("renew", Some(1)), 5.0);
    assert!(hours_after("renew", Some(366 * 24)) > 365.0 * 24.0);
}

fn a_caller_that_has_left_the_queue_holds_nothing(api: &str, leader: &Server, key: &str) {
    let [mut holder, mut gone, mut next] = [(); 3].map(|()| Caller::connect(api));
    let grant = holder.hold(key);
    gone.send("acquire", forever(key, "gone"));
    await_waiters(leader, 1);
    next.send("acquire", forever(key, "next"));
    await_waiters(leader, 2);
    drop(gone);
    await_waiters(leader, 1);
    ok(holder.release(&grant));
    assert_eq!(token(&ok(next.answer())), token(&grant) + 1);
    problem(holder.post("renew", named(key, "gone")), 410, "ended");
}

fn queued_requests_of_one_name_get_one_token(api: &str, leader: &Server, key: &str) {
    let [mut holder, mut first, mut second] = [(); 3].map(|()| Caller::connect(api));
    let grant = holder.hold(key);
    first.send("acquire", forever(key, "me"));
    second.send("acquire", forever(key, "me"));
    await_waiters(leader, 2);
    ok(holder.release(&grant));
    assert_eq!(ok(first.answer()), ok(second.answer()));
    ok(holder.post("release", named(key, "me")));
    ok(holder.post("acquire", json!({"key": key, "lease": 30})));
}

fn names_share_permits(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let mut acquire = |holder| {
        let body = json!({"key": key, "holder": holder, "lease": "forever", "limit": 2});
        caller.post("acquire", body)
    };
    let first = ok(acquire("a"));
    assert_eq!(ok(acquire("a")), first);
    assert_eq!(token(&ok(acquire("b"))), token(&first) + 1);
    problem(acquire("c"), 409, "held");
}

#[test]
fn a_waiter_and_a_grant_outlast_a_dead_leader() {
    let (mut with, leader, [one, other]) = cluster();
    let (mut holder, mut waiter) = (with.caller(one), with.caller(other));
    let grant = ok(holder.post("acquire", forever("k", "first")));
    assert_eq!(grant["durable"], true);
    waiter.send("acquire", forever("k", "second"));
    await_waiters(&with.servers.nodes[leader], 1);
    with.servers.nodes[leader].kill();
    let leader = with.servers.settle();
    await_waiters(&with.servers.nodes[leader], 1);
    assert_eq!(ok(holder.post("acquire", forever("k", "first"))), grant);
    ok(holder.post("release", named("k", "first")));
    assert!(token(&ok(waiter.answer())) > token(&grant));
}

#[test]
fn a_grant_for_a_follower_that_cannot_convert_it_is_short() {
    let (with, leader, [follower, _]) = cluster();
    let (mut holder, mut waiter) = (with.caller(leader), with.caller(follower));
    let grant = holder.hold("k");
    waiter.send("acquire", forever("k", "gone"));
    await_waiters(&with.servers.nodes[leader], 1);
    with.servers.nodes[follower].pause();
    ok(holder.release(&grant));
    holder.hold("k");
}

/// The follower is paused so that it learns of the grant and of the caller's leaving together.
#[test]
fn a_grant_that_finds_its_caller_gone_is_not_converted() {
    let (with, leader, [follower, _]) = cluster();
    let nodes = &with.servers.nodes;
    let mut holder = with.caller(leader);
    let mut is_freed = |key: &str| {
        let (grant, mut gone) = (holder.hold(key), with.caller(follower));
        gone.send("acquire", forever(key, "gone"));
        await_waiters(&nodes[leader], 1);
        nodes[follower].pause();
        gone.hang_up();
        ok(holder.release(&grant));
        await_waiters(&nodes[leader], 0);
        nodes[follower].resume();
        let next = holder.post("acquire", json!({"key": key, "wait": 30, "lease": 30}));
        if next.status != 200 {
            // If it was paused just before reading a keep-alive, it finds the grant first. The
            // manual allows for that, and the caller then has the lock that it asked for.
            let kept = ok(holder.post("renew", named(key, "gone")));
            assert_eq!(kept["lease_ms"], Value::Null);
        }
        next.status == 200
    };
    assert!(is_freed("a") || is_freed("b") || is_freed("c"));
}

#[test]
fn a_long_lease_needs_the_right_sticky() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("identities");
    write_identity(&file, TOKEN, "prefixes = [\"\"]");
    let with = single(&["--identities-file", file.to_str().unwrap()]);
    let mut caller = with.caller(0).with_token(TOKEN);
    let detail = problem(caller.post("acquire", forever("k", "me")), 403, "forbidden");
    assert!(detail.contains("`sticky`"), "{detail}");
    let body = json!({"key": "k", "holder": "me", "lease": 250});
    assert_eq!(token(&ok(caller.post("acquire", body))), 1);
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_full_table_is_reported_and_a_refused_conversion_frees_the_key() {
    let with = single(&[]);
    let (mut caller, mut waiter) = (with.caller(0), with.caller(0));
    let grant = caller.hold("k");
    waiter.send("acquire", forever("k", "late"));
    await_waiters(&with.servers, 1);
    std::thread::scope(|scope| {
        for thread in 0..64 {
            let mut caller = with.caller(0);
            scope.spawn(move || {
                for number in 0..304 {
                    let key = format!("order-{thread}/{number}");
                    ok(caller.post("acquire", forever(&key, "me")));
                }
            });
        }
    });
    await_metric(&with.servers, "ticketing_sticky_grants", 19_456);
    let mut caller = with.caller(0);
    let detail = problem(caller.post("acquire", forever("next", "me")), 429, "limit");
    assert!(detail.contains("sticky locks and records"), "{detail}");
    ok(caller.post("acquire", forever("order-0/0", "me")));
    ok(caller.release(&grant));
    assert_eq!(problem(waiter.answer(), 429, "limit"), detail);
    await_metric(&with.servers, "ticketing_withdrawals_total", 1);
    caller.hold("k");
    await_metric(
        &with.servers,
        "ticketing_notice{topic=\"sticky_places\"}",
        1,
    );
    let largest = r#"as the identity "default", under the prefix "order-""#;
    with.servers.logs(&["WARN", "notice: ", largest]);
}

fn a_stricter_acquire_is_refused(api: &str, _: &Server, key: &str) {
    let mut caller = Caller::connect(api);
    let with_limit = |limit: u16| json!({"key": key, "holder": "me", "lease": 250, "limit": limit});
    let grant = ok(caller.post("acquire", with_limit(3)));
    for stricter in [1, 2] {
        problem(
            caller.post("acquire", with_limit(stricter)),
            409,
            "held_by_name",
        );
    }
    assert_eq!(
        token(&ok(caller.post("acquire", with_limit(4)))),
        token(&grant)
    );
}

#[test]
fn a_release_whose_caller_has_hung_up_does_not_end_a_later_grant() {
    let (with, leader, [follower, _]) = cluster();
    let nodes = &with.servers.nodes;
    let mut holder = with.caller(leader);
    for _ in 0..4 {
        // Through the follower, so that its connection and its tunnel are ready.
        let mut gone = with.caller(follower);
        ok(gone.post("acquire", forever("k", "me")));
        nodes[follower].pause();
        gone.send("release", named("k", "me"));
        gone.hang_up();
        ok(holder.post("release", named("k", "me")));
        let grant = ok(holder.post("acquire", forever("k", "me")));
        nodes[follower].resume();
        // Each takes a commit, as does each of the two steps of the late release.
        for _ in 0..4 {
            assert_eq!(
                ok(with.caller(follower).post("renew", named("k", "me"))),
                grant
            );
        }
    }
}

#[test]
fn a_release_names_a_namesake_under_another_identity() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("identities");
    let other = "prefixes = [\"\"]\n[[identity]]\nname = \"reader\"\n\
                 tokens = [\"the-token-of-the-reader\"]\nprefixes = [\"\"]\n\
                 rights = [\"release\", \"read\"]";
    write_identity(&file, TOKEN, other);
    let with = single(&["--identities-file", file.to_str().unwrap()]);
    let body = json!({"key": "k", "holder": "me", "lease": 250});
    ok(with.caller(0).with_token(TOKEN).post("acquire", body));
    let mut reader = with.caller(0).with_token("the-token-of-the-reader");
    let detail = problem(reader.post("release", named("k", "me")), 410, "ended");
    assert!(detail.contains("another identity"), "{detail}");
}

#[test]
fn invalid_fields_are_named() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    let handle = caller.hold("held")["handle"].clone();
    let mut refuses = |route, body: Value, says| {
        let detail = problem(caller.post(route, &body), 400, "bad_request");
        assert!(detail.contains(says), "{body}: {detail}");
    };
    for lease in [json!(251), json!("forever")] {
        refuses("acquire", json!({"key": "k", "lease": lease}), "`holder`");
        let body = json!({"handle": handle, "lease": lease});
        refuses("renew", body, "`holder`");
    }
    refuses("acquire", named("k", "freeze"), "`holder` needs `lease`");
    refuses("renew", json!({"key": "k"}), "`holder` is required");
    refuses("release", json!({"holder": "me"}), "`key` is required");
    for (route, field, value, says) in [
        ("acquire", "holder", json!("a b"), "`holder` is invalid"),
        ("acquire", "lease", json!(31_622_401), "366 days"),
        ("acquire", "claim", json!(CLAIM), "`claim`"),
        ("renew", "lease", json!(0), "\"forever\""),
        ("renew", "handle", handle.clone(), "`handle`"),
        ("release", "handle", handle.clone(), "`handle`"),
        ("release", "token", json!("0"), "`token` is invalid"),
    ] {
        let mut body = named("k", "me");
        if route == "acquire" {
            body["lease"] = json!(30);
        }
        body[field] = value;
        refuses(route, body, says);
    }
}

#[test]
#[ignore = "needs the next version"]
fn beside_an_older_format_a_holder_is_refused_and_other_requests_keep_their_places() {
    let mut with = prepare_cluster();
    for node in &mut with.servers.nodes {
        node.set_binary(Some(&older_format(2)));
    }
    with.servers.start_all();
    let leader = with.servers.settle();
    with.caller(leader).hold("k");
    let upgraded = (leader + 1) % 3;
    let node = &mut with.servers.nodes[upgraded];
    node.kill();
    node.set_binary(None);
    node.start();
    let leader = with.servers.settle();
    eventually("the upgraded node serves", SETTLE, || {
        (with.caller(upgraded).get("/v1/holders?key=k").status == 200).then_some(())
    });
    // A leader of level 2 would close the tunnel at a frame that it does not know.
    let mut waiter = with.caller(upgraded);
    waiter.send("acquire", waiting("k"));
    await_waiters(&with.servers.nodes[leader], 1);
    for route in ["acquire", "renew", "release"] {
        let mut body = named("free", "me");
        if route == "acquire" {
            body["lease"] = json!(30);
        }
        let answer = with.caller(upgraded).post(route, body);
        let detail = problem(answer, 501, "not_upgraded");
        assert!(detail.contains("runs an older release"), "{detail}");
    }
    await_waiters(&with.servers.nodes[leader], 1);
}
