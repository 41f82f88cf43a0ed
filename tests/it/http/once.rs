//! Running a job once.

use std::time::{Duration, Instant, UNIX_EPOCH};

use serde_json::{Value, json};

use super::{Caller, await_waiters, cluster, ok, problem, single, waiting};
use crate::harness::http::{Answer, get};
use crate::harness::{SETTLE, Server, eventually};

/// Returns the body for run 1 of `key`, with `more` fields.
fn job(key: &str, more: Value) -> Value {
    let mut body = waiting(key);
    (body["id"], body["remember"]) = (json!("1"), json!("1d"));
    for (name, value) in more.as_object().expect("fields") {
        body[name] = value.clone();
    }
    body
}

fn finish(caller: &mut Caller, run: &Value, is_ok: bool, retry_failed: bool) -> Answer {
    let body = json!({"handle": run["handle"], "ok": is_ok, "retry_failed": retry_failed});
    caller.post("finish", body)
}

#[test]
fn attempts_are_counted_and_each_end_is_logged_with_its_outcome() {
    let with = single(&["--history-log-prefixes=*"]);
    let mut caller = with.caller(0);
    for (key, max_attempts, ends, recorded) in [
        ("a", None, &["failed"][..], "failed"),
        ("b", None, &["interrupted", "retried", "ok"], "ok"),
        ("c", Some(1), &["interrupted"], "started"),
        ("d", Some(2), &["interrupted", "retried"], "failed"),
    ] {
        let body = job(key, json!({"max_attempts": max_attempts}));
        let logs = |outcome: &str| {
            let parts = [format!("key={key:?}"), format!("outcome={outcome:?}")];
            with.servers.logs(&[&parts[0], "run=\"1\"", &parts[1]]);
        };
        for (attempt, &end) in (1..).zip(ends) {
            let run = ok(caller.post("once", &body));
            assert_eq!(run["attempt"], attempt, "{key}: {run}");
            let outcome = end.replace("retried", "failed");
            if end == "interrupted" {
                ok(caller.release(&run));
                problem(finish(&mut caller, &run, true, false), 410, "ended");
            } else {
                let finished = finish(&mut caller, &run, end == "ok", end != "failed");
                assert_eq!(ok(finished), json!({"outcome": outcome}));
            }
            logs(&outcome);
        }
        let record = json!({"label": format!("127.0.0.1 {recorded}"), "outcome": recorded});
        let skip = json!({"id": "1", "record": record, "due_unix_ms": null, "durable": false});
        assert_eq!(ok(caller.post("once", &body)), skip);
        logs("skipped");
        let next = ok(caller.post("once", job(key, json!({"id": "2"}))));
        assert_eq!(
            next["last_success"],
            json!((recorded == "ok").then_some("1"))
        );
    }
}

#[test]
fn a_handle_and_a_waiter_outlast_the_leader_and_a_finish_can_be_repeated() {
    let (mut with, leader, [one, other]) = cluster();
    // The longest key and label, which is cut between two characters.
    let body = job(&"k".repeat(126), json!({"label": "é".repeat(64)}));
    let run = ok(with.caller(leader).post("once", &body));
    let (mut gone, mut waiter) = (with.caller(one), with.caller(other));
    gone.send("once", &body);
    waiter.send("once", &body);
    await_waiters(&with.servers.nodes[leader], 2);
    drop(gone);
    await_waiters(&with.servers.nodes[leader], 1);
    with.servers.nodes[leader].kill();
    let leader = with.servers.settle();
    await_waiters(&with.servers.nodes[leader], 1);
    ok(with.caller(one).renew(&run));
    for (node, is_ok) in [(one, true), (other, true), (one, false)] {
        let finished = finish(&mut with.caller(node), &run, is_ok, false);
        assert_eq!(ok(finished)["outcome"], "ok");
    }
    assert_eq!(
        ok(waiter.answer())["record"]["label"],
        "é".repeat(62) + " ok"
    );
}

#[test]
#[ignore = "heavy: waits for the length of a lease"]
fn a_finish_after_an_outage_that_outlasts_the_lease_is_recorded() {
    const LEASE_SECONDS: u64 = 8;
    let (mut with, leader, [follower, _]) = cluster();
    let body = job("k", json!({"lease": LEASE_SECONDS}));
    let run = ok(with.caller(leader).post("once", &body));
    with.servers.nodes.iter_mut().for_each(Server::kill);
    let lease_end = Instant::now() + Duration::from_secs(LEASE_SECONDS);
    with.servers.nodes[follower].start();
    let mut caller = with.caller(follower);
    while Instant::now() < lease_end {
        problem(finish(&mut caller, &run, true, false), 503, "no_leader");
    }
    with.servers.nodes[leader].start();
    let finished = eventually("a leader answers", SETTLE, || {
        Some(finish(&mut caller, &run, true, false)).filter(|answer| answer.status != 503)
    });
    assert_eq!(ok(finished)["outcome"], "ok");
    assert_eq!(ok(caller.post("once", &body))["record"]["outcome"], "ok");
}

#[test]
fn a_lost_handle_is_taken_over_unless_the_record_could_have_expired() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    let lost = ok(caller.post("once", job("k", json!({"lease": 3}))));
    let run = ok(caller.post("once", job("k", json!({}))));
    assert_eq!(run["attempt"], 2);
    problem(finish(&mut caller, &lost, true, false), 410, "ended");
    let mut late = with.caller(0);
    late.send("once", job("k", json!({"remember": 1})));
    await_waiters(&with.servers, 1);
    problem(
        caller.post("once", job("k", json!({"wait": 2}))),
        409,
        "held",
    );
    ok(caller.release(&run));
    assert!(problem(late.answer(), 409, "held").contains("`remember`"));
    assert_eq!(ok(caller.post("once", job("k", json!({}))))["attempt"], 3);
}

#[test]
fn an_early_request_sleeps_until_its_period_and_its_lease_counts_from_its_arrival() {
    let (with, _, [follower, _]) = cluster();
    let mut caller = with.caller(follower);
    ok(caller.post("once", job("warm-up", json!({}))));
    // A period of months with a boundary in three to four seconds, or the next second that has one.
    let now = || UNIX_EPOCH.elapsed().unwrap();
    let (start, period, sent) = eventually("a boundary is near", SETTLE, || {
        let sent = now();
        let start = sent.as_secs() + 4;
        let count = (100..1_000_000).find(|count| start % count == 0)?;
        Some((start, start / count, sent))
    });
    let body = json!({"key": "job", "per": period, "wait": 0, "lease": 60});
    let run = ok(caller.post("once", body));
    assert!(now().as_secs() >= start, "{run}");
    assert_eq!(run["id"], (start / period).to_string());
    // The lease began after the sleep. The request may have taken a while to arrive.
    let lease = Duration::from_millis(run["lease_ms"].as_u64().unwrap());
    assert!(
        lease.as_millis() > 60_200 && sent + lease <= now() + Duration::from_secs(60),
        "{run}"
    );
}

#[test]
fn a_follower_names_runs_by_period_and_schedule_and_refuses_invalid_fields() {
    let (with, _, [follower, _]) = cluster();
    let mut caller = with.caller(follower);
    let hour = UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600;
    let run = ok(caller.post(
        "once",
        json!({"key": "a", "per": "1h", "grace": 0, "wait": 30}),
    ));
    let id: u64 = run["id"].as_str().unwrap().parse().unwrap();
    assert!((hour..=hour + 1).contains(&id), "{run}");
    assert_eq!(run["due_unix_ms"], (id + 2) * 3_600_000);
    let body = json!({"key": "b", "schedule": "@daily", "tz": "Asia/Tokyo"});
    let run = ok(caller.post("once", body));
    assert!(run["id"].as_str().unwrap().ends_with("T15:00Z"), "{run}");
    for (mut body, says) in [
        (json!({}), "one of `id`"),
        (json!({"id": "v42"}), "`id` needs `remember`"),
        (json!({"id": "a@b", "remember": 5}), "'@'"),
        (json!({"id": "$(RELEASE)", "remember": 5}), "not expanded"),
        (json!({"id": "1", "remember": "5M"}), "write 5m or 5months"),
        (
            json!({"id": "1", "remember": format!("{}s 1000ms", u64::MAX)}),
            "`remember` must be",
        ),
        (
            json!({"schedule": "@daily", "tz": "EST"}),
            "America/New_York",
        ),
        (
            json!({"schedule": "@daily", "tz": "mst"}),
            "America/Phoenix",
        ),
        (json!({"id": "1", "per": 5}), "`per` cannot"),
        (json!({"id": "1", "grace": 5}), "`grace` cannot"),
        (json!({"id": "1", "max_attempts": 0}), "1 to 1000"),
        (json!({"per": "1month"}), "`schedule`"),
        (json!({"schedule": "@daily"}), "`tz` is required"),
        (json!({"schedule": "@daily", "tz": "Mars"}), "time zone"),
        (json!({"schedule": "0 0 30 2 *", "tz": "UTC"}), "never"),
        (json!({"schedule": "", "tz": "UTC"}), "schedule"),
        (json!({"schedule": "0\n0 * * *", "tz": "UTC"}), "newline"),
        (json!({"schedule": "1,".repeat(999), "tz": "UTC"}), "long"),
    ] {
        body["key"] = json!("k");
        let detail = problem(caller.post("once", &body), 400, "bad_request");
        assert!(detail.contains(says), "{body}: {detail}");
    }
    for (key, tz) in [("c", "America/New_York"), ("d", "Etc/GMT+5")] {
        let body = json!({"key": key, "schedule": "@daily", "tz": tz, "remember": "5months"});
        ok(caller.post("once", body));
    }
    let lock = caller.hold("k");
    for (grant, is_ok, says) in [
        (&lock, json!(true), "/v1/once"),
        (&run, json!(null), "`ok` is required"),
        // An exit code would mean the opposite.
        (&run, json!(0), "true or false"),
    ] {
        let answer = caller.post("finish", json!({"handle": grant["handle"], "ok": is_ok}));
        assert!(problem(answer, 400, "bad_request").contains(says), "{says}");
    }
}

#[test]
fn a_response_has_the_warning_and_a_finish_its_reason() {
    let with = single(&["--history-log-prefixes=*"]);
    let mut caller = with.caller(0);
    let run = ok(caller.post(
        "once",
        json!({"key": "job", "schedule": "@yearly", "tz": "UTC"}),
    ));
    assert!(run.get("warning").is_none(), "{run}");
    let body = json!({"handle": run["handle"], "ok": false, "reason": "exit 3"});
    assert_eq!(
        ok(caller.post("finish", &body)),
        json!({"outcome": "failed"})
    );
    with.servers.logs(&["key=\"job\"", "reason=\"exit 3\""]);
    let other = ok(caller.post("once", json!({"key": "job", "per": 1, "wait": 9})));
    let warning = other["warning"].as_str().unwrap();
    assert!(
        warning.contains("does not fit the job's newest run"),
        "{warning}"
    );
}

#[test]
fn no_optional_field_of_a_finish_costs_the_run_its_record() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    let trace = format!("ValueError: no shop\\n{}", "  at line 1\\n".repeat(2_000));
    let trace = format!(r#"false, "reason": "{trace}""#);
    // What follows `"ok":` in the body, and the job's reason.
    for (id, (fields, reason)) in [
        (r#"true, "reason": """#, None),
        (r#"true, "reason": 0, "retry_failed": """#, None),
        (r#"false, "reason": " ""#, Some("failed")),
        (r#"false, "reason": 3"#, Some("3")),
        (r#"false, "reason": {"code": 3}"#, Some(r#"{"code":3}"#)),
        (r#"false, "reason": "b\u00fcro\u001b[2J""#, Some("b?ro [2J")),
        (r#"false, "reason": "cut \ud83d""#, Some("cut ?")),
        ("false, \"reason\": \"raw\n\tline\"", Some("raw line")),
        (&trace, Some("ValueError: no shop at line 1...")),
    ]
    .into_iter()
    .enumerate()
    {
        let begin = job("job", json!({"id": id.to_string()}));
        let handle = ok(caller.post("once", &begin))["handle"].take();
        ok(caller.post(
            "finish",
            format!(r#"{{"handle": {handle}, "ok": {fields}}}"#),
        ));
        let outcome = reason.map_or("ok", |_| "failed");
        assert_eq!(ok(caller.post("once", begin))["record"]["outcome"], outcome);
        let jobs = get(&with.servers.admin, "/v1/jobs").json();
        assert_eq!(jobs["jobs"][0]["failure"]["reason"], json!(reason));
    }
}
