//! The history of grants: at the admin endpoint, on the command line and in the log.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::holders::{ADMIN_TOKEN, LONG_LEASE, blocking_client, inspect, operate};
use super::identities::IdentitiesFile;
use crate::harness::claims::{Claiming, Session, withdraw};
use crate::harness::http::{get, request};
use crate::harness::metrics::Page;
use crate::harness::{Cluster, Frame, Raw, SETTLE, Server, acquire, eventually, gate, release};

fn unix_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64
}

/// Returns how the grants of `job` that have `label` ended, oldest first.
fn ends(history: &Value, label: &str) -> Vec<Value> {
    let grants = history["grants"].as_array().into_iter().flatten().rev();
    let grants = grants.filter(|grant| grant["label"] == label);
    grants.map(|grant| grant["end"].clone()).collect()
}

#[test]
fn the_history_survives_a_failover_and_a_restart_logs_nothing_twice() {
    let flags = ["--admin-token", ADMIN_TOKEN, "--history-log-prefixes=job"];
    let mut cluster = Cluster::start_with(3, &flags);
    let client = blocking_client(&Vec::from_iter(&cluster.nodes), "");
    let began = unix_ms();
    let lock = |key, label| {
        let asked = client.lock(key, SETTLE).lease(LONG_LEASE).label(label);
        asked.acquire().expect("it is free")
    };
    let _forced = lock("job", "stuck");
    let leader = cluster.settle();
    let force = ["release", "--force", "--reason", "test", "job", "--yes"];
    let (code, shown) = operate(&cluster.nodes[leader], &force);
    assert_eq!(code, 0, "{shown}");
    cluster.nodes[leader].logs(&["by force", "holder=\"default\"", "label=\"stuck\""]);
    let _held = lock("job", "current");
    for node in &cluster.nodes {
        node.logs(&["a grant ended", "label=\"stuck\"", "end=\"forced\""]);
    }

    cluster.nodes[leader].kill();
    let survivor = &cluster.nodes[cluster.others(leader)[0]];
    let history = eventually("a survivor has the history", SETTLE, || {
        let shown = operate(survivor, &["history", "job", "--json"]).1;
        let history: Value = serde_json::from_str(&shown).ok()?;
        ends(&history, "current")
            .contains(&Value::Null)
            .then_some(history)
    });
    assert!(
        ends(&history, "stuck").contains(&json!("forced")),
        "{history}"
    );
    let started = history["grants"][0]["started"]["unix_ms"].as_u64();
    let plausible = began - 1000..=unix_ms() + 1000;
    assert!(plausible.contains(&started.expect("a time")), "{history}");

    let restarted = &mut cluster.nodes[leader];
    restarted.start();
    restarted.logs(&["the log of ended grants resumes"]);
    let replayed = get(&restarted.admin, "/v1/history?key=job").json();
    assert_eq!(ends(&replayed, "stuck"), ends(&history, "stuck"));
    assert_eq!(restarted.log().matches("end=\"forced\"").count(), 1);
}

#[test]
fn an_expired_lease_names_its_holder_in_the_history_and_the_log() {
    let server = Server::single(&[]);
    let client = blocking_client(&[&server], "");
    let sticky = client.acquire_sticky("job", "db-1", Duration::from_secs(1));
    sticky.label("backup").acquire().expect("it is free");
    server.logs(&["a lease ended without a release", "\"backup\"", "\"db-1\""]);
    let (code, shown) = operate(&server, &["history", "job"]);
    assert_eq!(code, 0, "{shown}");
    for part in [
        "expired",
        "default as \"db-1\"  backup",
        "complete since 20",
    ] {
        assert!(shown.contains(part), "{shown}");
    }
    assert!(!server.log().contains("a grant ended"));
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_time_reaches_past_the_newest_grants_and_a_cut_list_is_not_called_complete() {
    let server = Server::single(&[]);
    let mut session = Raw::connect(&server.address);
    let first = session.ask(acquire("job", 0, 250, 1)).token();
    // The two waits put this moment well inside the first grant.
    session.ask(acquire("job", 1, 250, 2));
    let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    session.ask(acquire("job", 1, 250, 3));
    session.ask(release("job", first));
    for owner in 4..3000 {
        let token = session.ask(acquire("job", 0, 250, owner)).token();
        session.ask(release("job", token));
    }
    for (flag, value, code, lines, end) in [
        ("--at", &*time, 0, 3, "these are all holders between"),
        ("--at", "2020-01-01T03:12", 1, 1, "this key begins at"),
        ("--limit", "1000", 0, 1002, "--at TIME reaches back to"),
    ] {
        let (seen, shown) = operate(&server, &["history", "job", flag, value]);
        assert_eq!((seen, shown.lines().count()), (code, lines), "{shown}");
        assert!(
            shown.contains(end) && !shown.contains("complete"),
            "{shown}"
        );
    }
}

#[test]
fn waits_are_ranked_and_an_identity_sees_only_its_prefixes() {
    let file = IdentitiesFile::new();
    let server = Server::single_with_open_admin(&file.flags());
    for (token, key) in [
        ("secret-of-pay-new", "pay/1"),
        ("secret-of-the-web", "web/1"),
    ] {
        let mut session = Raw::connect_with(&server.address, token);
        let held = session.ask(acquire(key, 0, 250, 1)).token();
        assert_eq!(
            session.ask(acquire(key, 2, 250, 2)),
            Frame::wait_over(2, key)
        );
        session.ask(release(key, held));
    }
    let ask = |name: &str, query: &str| {
        let (path, token) = (
            format!("/v1/history{query}"),
            format!("Bearer secret-of-{name}"),
        );
        request("GET", &server.admin, &path, &token)
    };
    let all = ask("platform", "").json();
    assert_eq!(all["keys"].as_array().map(Vec::len), Some(2), "{all}");
    let own = ask("on-call", "").json()["keys"].clone();
    assert_eq!((&own[0]["key"], &own[1]), (&json!("pay/1"), &Value::Null));
    assert!(own[0]["waited_ms"].as_u64() >= Some(1800), "{own}");
    let history = ask("on-call", "?key=pay/1").json();
    assert_eq!(ends(&history, ""), [json!("released")]);
    for (name, query, status) in [
        ("on-call", "?key=web/1", 403),
        ("the-web", "", 403),
        ("nobody", "", 401),
        ("platform", "?key=a%20b", 400),
        ("platform", "?limit=0", 400),
        ("platform", "?key=a&from=1", 400),
        ("platform", "?key=a&from=2&to=1", 400),
    ] {
        assert_eq!(ask(name, query).status, status, "{name} {query}");
    }
}

#[test]
fn ended_grants_are_logged_whatever_the_log_level() {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &["--history-log-prefixes=job*"]);
    cluster.nodes[0].set_variable("RUST_LOG", "error");
    cluster.start_all();
    for key in ["other", "job/1"] {
        let token = cluster.hold(key);
        cluster.ask(&release(key, token));
    }
    cluster.nodes[0].logs(&["a grant ended", "job/1"]);
    assert!(!cluster.nodes[0].log().contains("\"other\""));
}

#[test]
fn a_server_without_a_history_says_so() {
    let server = Server::single(&["--history", "off"]);
    let (code, shown) = operate(&server, &["history", "job"]);
    assert!(code != 0 && shown.contains("HISTORY=off"), "{shown}");
}

#[test]
fn reports_show_the_wait_of_the_call_and_the_grant_only_that_of_its_attempt() {
    let server = Server::single(&["--admin-token", ADMIN_TOKEN]);
    let [mut holder, mut waiter] = [(); 2].map(|()| Session::connect(&server.address));
    let token = holder.hold(Claiming::new("job", 1));
    let mut call = Claiming::new("job", 2);
    call.wait = 250;
    waiter.send(call.bytes());
    let listed = || inspect(&server, "job")?["queue"][0]["waited_ms"].as_u64();
    let before = eventually("it has waited", SETTLE, || listed().filter(|ms| *ms > 1000));

    call.attempt += 1;
    let repeated = Instant::now();
    assert_eq!(waiter.ask(call.bytes()).op, 'b');
    assert!(listed() >= Some(before));
    holder.ask(withdraw("job", 1, token));
    let grant = waiter.reply();
    assert!(u128::from(grant.fields[2]) <= repeated.elapsed().as_millis());

    let recorded = eventually("the history has the wait", SETTLE, || {
        let shown = operate(&server, &["history", "job", "--json"]).1;
        serde_json::from_str::<Value>(&shown).ok()?["grants"][0]["waited_ms"].as_u64()
    });
    assert!(recorded >= before);
    let sum = Page::of(&server.admin).get("ticketing_acquire_wait_seconds_sum");
    assert!(sum * 1000.0 >= before as f64);
}
