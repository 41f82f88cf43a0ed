//! A job is `ok` only if it is fine, whatever its callers do. Warnings, and reasons of failures.

use std::process::Stdio;
use std::time::{Duration, SystemTime};

use client::{Client, Error, Once, Ticket};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::outages::finish;
use super::skewed_hosts::with_clock;
use super::{Running, client, code, ran, result_of};
use crate::harness::http::get;
use crate::harness::{SETTLE, Server, avoid_ticks, eventually};

const HOUR: Duration = Duration::from_secs(3600);

fn job(server: &Server) -> Value {
    get(&server.admin, "/v1/jobs?prefix=job").json()["jobs"][0].take()
}

/// Returns the job's state and the reason of its failure.
fn state(server: &Server) -> Value {
    let job = job(server);
    json!([job["state"], job["failure"]["reason"]])
}

/// Calls `once` with a schedule, and returns its output and its messages.
fn scheduled(server: &Server, schedule: &str, flags: &[&str]) -> (String, String) {
    let mut command = client("once", &server.address, flags);
    command.args([
        "--schedule",
        schedule,
        "--tz",
        "UTC",
        "job",
        "--",
        "echo",
        "ran",
    ]);
    let (code, out, error) = result_of(command);
    assert_eq!(code, 0, "{error}");
    (out, error)
}

/// Returns a daily schedule whose last tick was two to three hours ago.
fn hours_ago() -> String {
    (Timestamp::now() - 2 * HOUR)
        .strftime("0 %H * * *")
        .to_string()
}

#[test]
fn a_failure_keeps_its_reason_with_the_job_and_in_the_history() {
    let server = Server::single(&[]);
    for (words, code, reason) in [
        ("--id a --remember 1d job -- false", 1, "exit 1"),
        (
            "--id b --remember 1d --retry-failed job -- timeout 0.01 sleep 9",
            124,
            "exit 124",
        ),
        (
            "--id c --remember 1d job -- no-such-command",
            127,
            "not started",
        ),
        (
            "--id d --remember 1d --at-most-once job -- /dev/null",
            126,
            "not started",
        ),
        (
            "--id e --remember 1d --max-hold 7 --kill-after 4 job -- sleep 600",
            code::LEASE_OVER,
            "stopped at --max-hold",
        ),
    ] {
        assert_eq!(ran("once", &server.address, words).0, code, "{words}");
        assert_eq!(state(&server), json!(["failed", reason]), "{words}");
        let history = get(&server.admin, "/v1/history?key=job").json();
        assert_eq!(history["grants"][0]["reason"], reason, "{history}");
    }
    assert_eq!(
        ran("once", &server.address, "--id f --remember 1d job -- true").0,
        0
    );
    assert_eq!(state(&server), json!(["ok", null]));
}

#[test]
fn a_caller_that_has_waited_too_long_leaves_a_good_job_ok() {
    let server = Server::single(&[]);
    let words = [
        "--id",
        "a",
        "--remember=1d",
        "job",
        "--",
        "sh",
        "-c",
        "echo command $$; read -r line",
    ];
    let mut runner = client("once", &server.address, &words);
    runner.stdin(Stdio::piped());
    let mut runner = Running::start(runner);
    runner.said("command ");
    let words = ["--id", "b", "--remember", "1", "job", "--", "true"];
    let mut late = Running::start(client("once", &server.address, &words));
    eventually("it has waited for a second", SETTLE, || {
        let locks = get(&server.admin, "/v1/locks").json();
        (locks["locks"][0]["queue"][0]["waited_ms"].as_u64() > Some(1_000)).then_some(())
    });
    assert_eq!(finish(&mut runner), 0);
    assert_eq!(late.code(), code::NOT_ACQUIRED);
    assert_eq!(state(&server), json!(["ok", null]));
    assert_eq!(job(&server)["run"]["id"], "a");
}

#[test]
fn a_late_skip_and_another_schedule_get_a_warning_unless_the_call_is_quiet() {
    let (server, daily) = (Server::single(&[]), hours_ago());
    let (out, error) = scheduled(&server, &daily, &[]);
    assert!(out == "ran\n" && !error.contains("job@"), "{error}");
    let (out, error) = scheduled(&server, &daily, &[]);
    assert!(
        out.is_empty() && error.contains("hours after its run's tick"),
        "{error}"
    );
    for flags in [&["--quiet"][..], &["--grace", "4h"]] {
        assert_eq!(scheduled(&server, &daily, flags), Default::default());
    }
    let (out, error) = scheduled(&server, &daily.replacen("0 ", "30 ", 1), &[]);
    assert!(
        out == "ran\n" && error.contains("does not fit the job's newest run"),
        "{error}"
    );
}

#[test]
#[ignore = "needs libfaketime"]
fn a_host_whose_clock_is_a_year_ahead_is_warned_and_moves_nothing() {
    let (server, daily) = (Server::single(&[]), hours_ago());
    scheduled(&server, &daily, &[]);
    let before = job(&server);
    let mut command = client(
        "once",
        &server.address,
        &["--schedule", &daily, "job", "--", "true"],
    );
    with_clock(
        &mut command,
        &(Timestamp::now() + 365 * 24 * HOUR)
            .strftime("%F %T")
            .to_string(),
    );
    let (code, _, error) = result_of(command);
    assert!(
        code == 0 && error.contains("365 days ahead of the leader's"),
        "{error}"
    );
    assert_eq!(state(&server), json!(["failed", "tick in the future"]));
    for field in ["due_unix_ms", "last_success"] {
        assert_eq!(job(&server)[field], before[field]);
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn a_tick_in_the_future_hides_no_exit_code_and_the_warning_says_that_work_is_repeated() {
    let server = Server::single(&[]);
    let words = ["--per", "1m", "job", "-c", "exit 3"];
    let mut command = client("once", &server.address, &words);
    let ahead = (Timestamp::now() + HOUR).strftime("%F %H:%M:10");
    with_clock(&mut command, &ahead.to_string());
    let (code, _, error) = result_of(command);
    assert!(
        code == 3 && error.contains("will repeat its work"),
        "{error}"
    );
    assert_eq!(
        state(&server),
        json!(["failed", "exit 3; tick in the future"])
    );
}

#[test]
#[ignore = "needs libfaketime"]
fn a_host_whose_clock_is_slow_does_not_run_a_tick_whose_record_may_have_expired() {
    let server = Server::single(&[]);
    let call = |key, behind: Duration| {
        let words = ["-q", "--per", "1m", key, "--", "echo", "ran"];
        let mut command = client("once", &server.address, &words);
        let time = (Timestamp::now() - behind).strftime("%F %H:%M:10");
        with_clock(&mut command, &time.to_string());
        result_of(command)
    };
    assert_eq!(call("job", Duration::ZERO).1, "ran\n");
    let (code, out, error) = call("job", HOUR / 3);
    assert_eq!((code, &*out), (code::NO_SERVER, ""), "{error}");
    assert!(error.contains("clock"), "{error}");
    assert_eq!(state(&server), json!(["ok", null]));
    assert_eq!(ran("acquire", &server.address, "--wait 0 job").0, 0);
    // A job whose callers are all slow still runs.
    for behind in [HOUR / 2, HOUR / 3] {
        assert_eq!(call("other", behind).1, "ran\n");
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn a_fast_leader_lets_a_forgotten_run_be_repeated_and_a_slow_host_repeats_no_failure() {
    let server = Server::single(&[]);
    let (now, address) = (Timestamp::now(), &server.address);
    let call = |behind_seconds, words: &str| {
        let words = Vec::from_iter(["--per", "1m"].into_iter().chain(words.split(' ')));
        let mut command = client("once", address, &words);
        let time = (now - Duration::from_secs(behind_seconds)).strftime("%F %H:%M:10");
        with_clock(&mut command, &time.to_string());
        result_of(command)
    };
    assert_eq!(call(240, "job -- echo ran").1, "ran\n");
    assert_eq!(call(240, "--forget job").0, 0);
    assert_eq!(call(240, "job -- echo ran").1, "ran\n");

    assert_eq!(call(0, "--at-most-once mail -- false").0, 1);
    let (code, out, error) = call(1200, "--at-most-once mail -- echo ran");
    assert_eq!((code, &*out), (code::NO_SERVER, ""), "{error}");
}

#[test]
#[ignore = "needs libfaketime"]
fn a_schedule_for_leap_days_fails_once_no_record_can_be_left() {
    let server = Server::single(&[]);
    let call = |time, words: &str| {
        let mut command = client("once", &server.address, &["--schedule", "0 0 29 2 *"]);
        with_clock(command.args(words.split(' ')), time);
        result_of(command)
    };
    let (code, _, error) = call("2025-03-01 00:00:00", "job -- true");
    assert_eq!(code, code::USAGE, "{error}");
    assert!(error.contains("over 366 days ago"), "{error}");
    assert_eq!(call("2025-02-28 00:00:00", "job -- echo ran").1, "ran\n");
    assert_eq!(call("2025-03-01 00:00:00", "--show job").0, 0);
}

#[tokio::test]
async fn tasks_of_a_backlog_hide_neither_a_failure_nor_that_the_job_has_stopped() {
    avoid_ticks();
    let now = SystemTime::now();
    for once in [Once::per(HOUR), Once::schedule("@hourly", "UTC")] {
        let server = Server::single(&[]);
        let client = Client::builder()
            .addresses([&server.address])
            .build()
            .unwrap();
        let deliver = async |at, result| {
            let work = async move |_: &Ticket| result;
            let _: Result<_, Error> = client
                .once(
                    "job",
                    once.clone().at(at).remember(24 * HOUR).retry_failed(),
                    work,
                )
                .await;
            job(&server)
        };
        let stopped = deliver(now - 5 * HOUR, Ok(())).await;
        assert_eq!(stopped["state"], "overdue");
        assert_eq!(deliver(now - 5 * HOUR, Ok(())).await, stopped);

        let failed = deliver(now, Err(Error::Busy)).await;
        let retried = deliver(now - HOUR, Ok(())).await;
        assert_eq!(state(&server), json!(["failed", "failed"]));
        assert_eq!(retried["due_unix_ms"], failed["due_unix_ms"]);
        let fine = deliver(now, Ok(())).await;
        let late = deliver(now - 2 * HOUR, Ok(())).await;
        assert_eq!(
            (&late["state"], &late["last_success"]),
            (&json!("ok"), &fine["last_success"])
        );
    }
}
