//! The state of jobs: `ticketing jobs`, its routes, its metrics and their alerts.

use std::process::Command;
use std::time::{Duration, SystemTime};

use client::blocking::Client;
use client::{Error, Once};
use engine::lock_table::JOBS_MAX;
use serde_json::{Value, json};

use super::holders::{ADMIN_TOKEN, blocking_client, operate};
use super::identities::IdentitiesFile;
use crate::harness::http::{get, request, send};
use crate::harness::metrics::Page;
use crate::harness::ports::Ports;
use crate::harness::process::{Process, detached, older_format, on_terminal, output};
use crate::harness::{Cluster, SETTLE, Server, eventually, gate};

const HOUR: Duration = Duration::from_secs(3600);

fn unscheduled(id: &str) -> Once {
    Once::id(id).remember(24 * HOUR)
}

/// Returns a run whose successor is due in an hour.
pub(super) fn hourly(id: &str) -> Once {
    unscheduled(id).label("web-1").due(SystemTime::now() + HOUR)
}

pub(super) fn run(client: &Client, key: &str, once: Once, succeeds: bool) {
    let ran = client.once(key, once, |_| succeeds.then_some(()).ok_or(Error::Timeout));
    assert_eq!(ran.is_ok(), succeeds, "{key}");
}

/// Runs a scheduled job, so that the leader reports all metrics of jobs.
pub(super) fn run_one(cluster: &Cluster) {
    let client = blocking_client(&Vec::from_iter(&cluster.nodes), "");
    run(&client, "job", hourly("1"), true);
}

#[track_caller]
fn expect(node: &Server, words: &str, code: i32, part: &str) {
    let (exit, shown) = operate(node, &Vec::from_iter(words.split(' ')));
    assert!(
        exit == code && shown.contains(part),
        "{words}: {exit}, {shown}"
    );
}

#[test]
fn the_check_passes_only_if_it_sees_jobs_and_all_are_well() {
    let node = &Server::single(&["--admin-token", ADMIN_TOKEN]);
    expect(node, "jobs --check", 1, "no job is known");
    let client = blocking_client(&[node], "");
    let late = || hourly("1").due(SystemTime::now() - HOUR);
    run(&client, "good", late().grace(2 * HOUR), true);
    run(&client, "late", late(), true);
    run(&client, "bad", hourly("1"), false);
    let _ = client.once("cut", hourly("1"), |_| {
        expect(node, "jobs cut --check", 0, "no job needs attention, of 1");
        expect(node, "release --force cut --reason test --yes", 0, "");
        Ok::<_, Error>(())
    });
    for (words, code, part) in [
        ("jobs", 0, "\nlate  overdue "),
        ("jobs", 0, "1 failed, 1 interrupted, 1 overdue\nKEY"),
        ("jobs --check", 1, "1 failed, 1 interrupted, 1 overdue\nKEY"),
        ("jobs --check --json bad", 1, r#""last_success": null"#),
        ("jobs --json good", 0, r#""runner": "web-1""#),
        ("jobs --check good", 0, ""),
        ("jobs --check typo", 1, r#"no job with the prefix "typo""#),
        ("top --prefix good", 0, "1 failed, 1 interrupted, 1 overdue"),
        ("jobs --retire lat --yes", 79, "there is no job"),
        ("jobs --retire late", 64, "nothing was changed"),
        ("jobs --retire late --yes", 0, "is retired"),
        ("jobs --retire cut --yes", 0, "is retired"),
        ("locks", 0, "late@1"),
    ] {
        expect(node, words, code, part);
    }
    node.logs(&["an operator retires a job", "late"]);
    let again = client.once("bad", hourly("2"), |_| {
        expect(node, "jobs --check", 1, ": 1 running after a failure\n");
        Ok::<_, Error>(())
    });
    again.unwrap();
    expect(node, "jobs --check", 0, "of 2");
}

#[test]
fn an_overdue_job_whose_key_a_name_holds_is_shown_as_paused() {
    let node = &Server::single(&["--admin-token", ADMIN_TOKEN]);
    let client = blocking_client(&[node], "");
    run(&client, "good", hourly("1"), true);
    let late = hourly("1").due(SystemTime::now() - HOUR);
    run(&client, "late", late, true);
    for key in ["good", "late"] {
        let mut pause = detached();
        pause.args(["acquire", "--addrs", &node.address, key]);
        pause.args(["--holder", "migration", "--lease", "1d"]);
        assert!(output(pause, SETTLE).status.success());
    }
    let paused = "late  overdue  paused: held by migration  ";
    for (words, code, part) in [
        ("jobs --check", 1, paused),
        ("top", 0, paused),
        ("jobs", 0, "good  ok       -  "),
        ("jobs --json late", 0, r#""held_by": "migration""#),
    ] {
        expect(node, words, code, part);
    }
}

#[test]
fn retiring_without_the_admin_token_names_its_variable() {
    let node = &Server::single(&["--admin-token", ADMIN_TOKEN]);
    run(&blocking_client(&[node], ""), "job", hourly("1"), true);
    let mut retire = detached();
    retire.args(["jobs", "--retire", "job", "--yes", "--admin", &node.admin]);
    retire.args(["--timeout-ms", "30000"]);
    let ended = output(retire, SETTLE);
    let error = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(77), "{error}");
    assert!(
        error.contains("set TICKETING_ADMIN_TOKEN_FILE") && !error.contains("Bearer"),
        "{error}"
    );
}

#[test]
fn a_failure_comes_first_with_its_reason_and_a_prefix_retires_many() {
    let node = &Server::single(&["--admin-token", ADMIN_TOKEN]);
    let client = blocking_client(&[node], "");
    for key in ["mail", "user/*", "user/1", "users"] {
        run(&client, key, hourly("1"), true);
    }
    let mut once = detached();
    once.args([
        "once",
        "--addrs",
        &node.address,
        "--id",
        "7",
        "--remember",
        "1d",
    ]);
    once.args([
        "--label",
        "billing@app-2.fra.example.net",
        "user/2",
        "-c",
        "exit 3",
    ]);
    assert_eq!(output(once, SETTLE).status.code(), Some(3));

    let line = format!("stty cols 80 rows 24; \"$0\" jobs --admin {}", node.admin);
    let dir = tempfile::TempDir::new().unwrap();
    let mut terminal = Process::spawn("jobs", on_terminal(&line), &dir.path().join("log"));
    assert!(terminal.wait(SETTLE).success());
    let shown = terminal.log();
    let lines = Vec::from_iter(shown.lines());
    assert!(
        lines.iter().all(|line| line.chars().count() <= 80),
        "{shown}"
    );
    let reason = "  exit 3: run 7 on billing@app-2.fra.example.net";
    assert!(
        lines[2].starts_with("user/2  failed") && lines[3] == reason,
        "{shown}"
    );

    let plan = "jobs with the prefix \"user/\": 2\njobs that need attention: 1 failed\n";
    for (words, code, part) in [
        ("jobs", 0, "RUNNER\nuser/2  failed  exit 3  "),
        ("top", 0, "user/2  failed  exit 3  "),
        ("history user/2", 0, "failed   exit 3  "),
        ("jobs --retire user/* --yes", 0, "\"user/*\" is retired"),
        ("jobs --retire user/*", 64, plan),
        ("jobs --retire user/* --yes", 0, "are retired"),
        ("jobs --retire user/* --yes", 79, "no job with the prefix"),
        ("jobs --check", 0, "of 2"),
    ] {
        expect(node, words, code, part);
    }
    node.logs(&["retires jobs by prefix", r#"prefix="user/" jobs=2"#]);
}

#[test]
fn the_time_that_a_job_has_been_running_is_exported_even_if_it_is_overdue() {
    let node = &Server::single(&[]);
    let client = blocking_client(&[node], "");
    let late = hourly("1").due(SystemTime::now() - HOUR);
    for (key, once, label) in [
        ("late", late, "late"),
        ("unscheduled", unscheduled("1"), ""),
    ] {
        let series = format!("ticketing_job_running_seconds{{key={label:?}}}");
        let seconds = || Page::of(&node.admin).get(&series);
        let ran = client.once(key, once, |_| {
            eventually("it grows", SETTLE, || (seconds() >= 1.0).then_some(()));
            Ok::<_, Error>(())
        });
        assert!(ran.is_ok() && seconds() == 0.0, "{key}");
    }
}

#[test]
fn a_reader_sees_only_its_keys_and_every_scrape_counts_all_failures() {
    let file = IdentitiesFile::new();
    let identity = |name, prefix, rights| {
        format!(
            "[[identity]]\nname = '{name}'\ntokens = ['the-secret-of-{name}']\n\
                 prefixes = ['{prefix}']\nrights = [{rights}]\n"
        )
    };
    let all = identity("all", "", "'acquire', 'release', 'sticky', 'read'");
    file.write(&(all + &identity("pay", "pay/", "'read', 'force_release'")));
    let node = Server::single_with_open_admin(&file.flags());
    let client = blocking_client(&[&node], "the-secret-of-all");
    for key in ["pay/1", "web/\"\u{1b}", r#"web/"\u{1b}"#] {
        run(&client, key, hourly("1"), false);
    }
    run(&client, "pay/unscheduled", unscheduled("1"), false);
    let ask = |name, method, path| {
        request(
            method,
            &node.admin,
            path,
            &format!("Bearer the-secret-of-{name}"),
        )
    };
    for (name, named, listed) in [("all", 2, Some(4)), ("pay", 1, Some(2)), ("none", 0, None)] {
        let text = ask(name, "GET", "/metrics").body;
        assert!(!text.contains('\u{1b}') && !text.contains("unscheduled"));
        assert_eq!(text.matches("\nticketing_job_due_").count(), named);
        assert_eq!(text.contains("web/"), name == "all");
        // The format's own escapes, and no others, so that the label decodes to the key.
        assert_eq!(text.contains(r#"{key="web/\"\\u{1b}"}"#), name == "all");
        let others = Page::read(&text).get(r#"ticketing_job_failed{key=""}"#);
        assert_eq!(others, (4 - named) as f64);
        let jobs = Some(ask(name, "GET", "/v1/jobs")).filter(|answer| answer.status != 401);
        assert_eq!(
            jobs.and_then(|jobs| jobs.json()["jobs"].as_array().map(Vec::len)),
            listed
        );
    }
    let mut top = detached();
    top.args(["top", "--prefix", "pay/", "--admin", &node.admin]);
    top.env("TICKETING_ADMIN_TOKEN", "the-secret-of-pay");
    let shown = String::from_utf8(output(top, SETTLE).stdout).unwrap();
    let is_own = shown.starts_with("jobs that need attention: 2 failed\n");
    assert!(
        is_own && shown.contains("pay/1") && !shown.contains("web/"),
        "{shown}"
    );
    for (name, method, path, status) in [
        ("pay", "GET", "/leader/v1/jobs", 403),
        ("all", "POST", "/v1/jobs/retire?key=pay/1", 403),
        ("pay", "POST", "/v1/jobs/retire?key=web/1", 403),
        ("pay", "POST", "/v1/jobs/retire?key=pay/", 409),
        ("pay", "POST", "/v1/jobs/retire?key=pay/1", 200),
        ("pay", "POST", "/v1/jobs/retire", 403),
        ("pay", "POST", "/v1/jobs/retire?key=pay/1&prefix=", 400),
        ("pay", "POST", "/v1/jobs/retire?prefix=pay", 403),
        ("all", "POST", "/v1/jobs/retire?prefix=pay/", 403),
        ("pay", "POST", "/v1/jobs/retire?prefix=pay/", 200),
        ("pay", "POST", "/v1/jobs/retire?prefix=pay/", 409),
    ] {
        assert_eq!(ask(name, method, path).status, status, "{name} {path}");
    }
}

#[test]
fn a_follower_knows_the_jobs_after_a_failover_and_not_without_a_quorum() {
    let mut cluster = Cluster::start_with(3, &["--admin-token", ADMIN_TOKEN]);
    let client = blocking_client(&Vec::from_iter(&cluster.nodes), "");
    // Escaping makes these rows too long to relay them all.
    let long = "\u{7f}".repeat(100);
    for number in 0..60 {
        run(
            &client,
            &format!("{long}{number}"),
            hourly("1").label(&long),
            true,
        );
    }
    run(&client, "bad", hourly("1"), false);
    let old = cluster.settle();
    cluster.nodes[old].kill();
    let leader = cluster.settle();
    let follower = cluster.others(leader)[0];
    let node = &cluster.nodes[follower];
    expect(node, "jobs --check", 1, "1 failed");
    assert!(!get(&node.admin, "/metrics").body.contains("ticketing_job"));
    assert_eq!(get(&node.admin, "/leader/v1/jobs").json()["more"], true);
    assert_eq!(
        get(&node.admin, "/leader/v1/top").json()["jobs"]["rows"][0][0],
        "bad"
    );
    expect(node, "jobs --retire bad --yes", 0, "is retired");
    eventually("the follower agrees", SETTLE, || {
        (operate(node, &["jobs", "--check"]).0 == 0).then_some(())
    });
    cluster.nodes[leader].kill();
    let node = &cluster.nodes[follower];
    eventually("the follower misses its leader", SETTLE, || {
        (get(&node.admin, "/v1/jobs").status == 503).then_some(())
    });
    expect(node, "jobs --check", 69, "quorum");
}

#[test]
#[ignore = "needs the next version"]
fn the_check_fails_with_an_older_format_until_the_switch() {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &[]);
    cluster.nodes[0].set_binary(Some(&older_format(3)));
    cluster.start_all();
    cluster.settle();
    expect(&cluster.nodes[0], "jobs --check", 69, "format version 4");
    cluster.nodes[0].kill();
    cluster.nodes[0].set_binary(None);
    cluster.start_all();
    eventually("it has switched", SETTLE, || {
        let (code, shown) = operate(&cluster.nodes[0], &["jobs", "--check"]);
        assert_ne!(code, 0, "{shown}");
        shown.contains("no job is known").then_some(())
    });
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_full_table_is_reported_and_its_records_hide_no_lock() {
    let node = &Server::single(&["--admin-token", ADMIN_TOKEN]);
    let client = blocking_client(&[node], "");
    let crowded = (JOBS_MAX * 4).div_ceil(5);
    run(&client, "backup", hourly("1"), false);
    for number in 1..JOBS_MAX {
        run(&client, &format!("job-{number}"), hourly("1"), true);
        if number + 1 == crowded {
            node.logs(&["3277 jobs are scheduled, running or failing"]);
            expect(node, "status", 0, r#"3276 jobs have the prefix "job-""#);
        }
    }
    run(&client, "lost", unscheduled("1"), false);
    for number in 0..25 {
        let key = format!("lock-{number}");
        client.acquire_sticky(&key, "ops", HOUR).acquire().unwrap();
    }
    eventually("the notice names the job", SETTLE, || {
        let (code, shown) = operate(node, &["status"]);
        (code == 0 && shown.contains(r#"such job is "lost""#)).then_some(())
    });
    for (words, code, part) in [
        ("jobs --check job-", 1, r#"no room (the latest is "lost")"#),
        ("top", 0, "\nJobs, 4,076 more not shown\n"),
        ("top", 0, "\nHeld locks, 5 more not shown\n"),
        ("top --prefix l", 0, "\nHeld locks, 5 more not shown\n"),
        ("jobs --retire lost --yes", 0, "makes no room"),
        ("jobs --check job-", 0, "of 4,095"),
    ] {
        expect(node, words, code, part);
    }
    run(&client, "scheduled", hourly("1"), true);
    for (words, code, part) in [
        ("jobs --check job-", 1, "the job table is full"),
        ("jobs --retire job-*", 64, "prefix \"job-\": 4,095\n"),
        ("jobs --retire job-* --yes", 0, "are retired"),
        ("jobs --check --json", 1, r#""full": false"#),
        ("jobs --retire *", 64, "prefix \"\": 1\njobs that need"),
    ] {
        expect(node, words, code, part);
    }
    node.logs(&["the notice is over", "job_table"]);
}

#[test]
#[ignore = "needs Prometheus"]
fn prometheus_scrapes_a_job_that_stops_and_keeps_one_alert_until_it_runs_again() {
    let mut cluster = Cluster::start(3);
    let mut ports = Ports::reserve(1);
    let (address, dir) = (format!("127.0.0.1:{}", ports.next()), cluster.dir());
    let rules = include_str!("../../../deploy/monitoring/alerts.yaml");
    let targets = Vec::from_iter(cluster.nodes.iter().map(|node| &node.admin));
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "ticketing", "static_configs": [{"targets": targets}]}],
    });
    std::fs::write(
        dir.join("rules.yml"),
        rules.split_once("\nspec:").unwrap().1,
    )
    .unwrap();
    std::fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
    let mut command = Command::new("prometheus");
    command
        .current_dir(dir)
        .args(["--web.listen-address", &address]);
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]);
    let _prometheus = Process::spawn("Prometheus", command, &dir.join("prometheus.log"));

    let ask = |path: &str| {
        let answer = send(&address, &format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n"))?;
        (answer.status == 200).then(|| answer.json()["data"].take())
    };
    let has = |query: &str| {
        ask(&format!("query?query={query}"))?["result"]
            .get(0)
            .map(drop)
    };
    let alerts = |name: &str| {
        let mut all: Vec<Value> = ask("alerts").unwrap()["alerts"].as_array().unwrap().clone();
        all.retain(|alert| alert["labels"]["alertname"] == name);
        all
    };
    let overdue = || alerts("TicketingJobOverdue");
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| &*node.address)).join(",");
    let cron = || {
        let mut once = detached();
        once.args(["once", "--addrs", &addresses]);
        once.args("--per 2s --grace 5s --wait 30 backup -- true".split(' '));
        assert!(output(once, SETTLE).status.success());
    };
    eventually("the job is scraped", 4 * SETTLE, || {
        cron();
        has("ticketing_job_last_success_timestamp_seconds")
    });
    assert!(overdue().is_empty());
    let fired = eventually("the alert fires", 2 * SETTLE, || overdue().pop());
    assert!(fired["state"] == "firing" && fired["labels"]["key"] == "backup");

    // Without a quorum, the rules are certain to be evaluated while no node reports the job.
    let leader = cluster.settle();
    let follower = cluster.others(leader)[0];
    cluster.nodes[leader].kill();
    cluster.nodes[follower].kill();
    eventually("no leader", SETTLE, || alerts("TicketingNoLeader").pop());
    cluster.nodes[follower].start();
    eventually("a new leader", SETTLE, || {
        alerts("TicketingNoLeader").is_empty().then_some(())
    });
    // This includes the time at which it began.
    assert_eq!(overdue(), [fired]);
    eventually("a good run clears it", SETTLE, || {
        cron();
        overdue().is_empty().then_some(())
    });
}
