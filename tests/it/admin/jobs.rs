//! The state of jobs: `ticketing jobs`, its routes, its metrics and their alerts.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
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
use crate::harness::process::{Process, detached, older_format, output};
use crate::harness::{Cluster, SETTLE, Server, eventually, gate};

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a run whose successor is due in an hour.
pub(super) fn hourly(id: &str) -> Once {
    Once::id(id).label("web-1").due(SystemTime::now() + HOUR)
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
    run(&client, "pay/unscheduled", Once::id("1"), false);
    let ask = |name, method, path| {
        request(
            method,
            &node.admin,
            path,
            &format!("Bearer the-secret-of-{name}"),
        )
    };
    for (name, named, listed) in [("all", 3, Some(4)), ("pay", 1, Some(2)), ("none", 0, None)] {
        let text = ask(name, "GET", "/metrics").body;
        assert!(!text.contains('\u{1b}') && !text.contains("unscheduled"));
        assert_eq!(text.matches("\nticketing_job_due_").count(), named);
        assert_eq!(text.contains("web/"), name == "all");
        let others = Page::read(&text).get(r#"ticketing_job_failed{key=""}"#);
        assert_eq!(others, (4 - named) as f64);
        let jobs = Some(ask(name, "GET", "/v1/jobs")).filter(|answer| answer.status != 401);
        assert_eq!(
            jobs.and_then(|jobs| jobs.json()["jobs"].as_array().map(Vec::len)),
            listed
        );
    }
    for (name, method, path, status) in [
        ("pay", "GET", "/leader/v1/jobs", 403),
        ("all", "POST", "/v1/jobs/retire?key=pay/1", 403),
        ("pay", "POST", "/v1/jobs/retire?key=web/1", 403),
        ("pay", "POST", "/v1/jobs/retire?key=pay/", 409),
        ("pay", "POST", "/v1/jobs/retire?key=pay/1", 200),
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
    for binary in [Some(&*older_format(3)), None] {
        cluster.nodes[0].set_binary(binary);
        cluster.start_all();
        run_one(&cluster);
        expect(&cluster.nodes[0], "jobs --check", 69, "format version 4");
        cluster.nodes[0].kill();
    }
}

#[test]
fn the_check_fails_with_a_server_that_has_no_route_for_jobs() {
    let mut node = Server::single(&[]);
    let status = get(&node.admin, "/v1/status").body;
    let older = TcpListener::bind("127.0.0.1:0").unwrap();
    node.admin = older.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in older.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let is_known = head.starts_with("GET /v1/status");
            let (code, body) = if is_known { (200, &*status) } else { (404, "") };
            let fields = format!("Connection: close\r\nContent-Length: {}", body.len());
            write!(stream, "HTTP/1.1 {code} \r\n{fields}\r\n\r\n{body}").unwrap();
        }
    });
    expect(&node, "jobs --check", 69, "older version");
}

#[test]
#[ignore = "heavy: fills a table"]
fn a_full_table_is_reported_and_its_records_hide_no_lock() {
    let node = &Server::single(&["--admin-token", ADMIN_TOKEN]);
    let client = blocking_client(&[node], "");
    for number in 0..=JOBS_MAX {
        run(&client, &format!("job-{number}"), hourly("1"), true);
    }
    for number in 0..25 {
        let key = format!("lock-{number}");
        client.acquire_sticky(&key, "ops", HOUR).acquire().unwrap();
    }
    node.logs(&["no room for a scheduled job"]);
    for (words, code, part) in [
        ("status", 0, "job-4096"),
        ("jobs --check", 1, "the job table is full"),
        ("top", 0, "\nJobs, 4,076 more not shown\n"),
        ("top", 0, "\nHeld locks, 5 more not shown\n"),
        ("top --prefix l", 0, "\nHeld locks, 5 more not shown\n"),
        ("jobs --retire job-1 --yes", 0, ""),
        ("jobs --check", 0, "of 4,095"),
    ] {
        expect(node, words, code, part);
    }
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
