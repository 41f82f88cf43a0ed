//! Everything of the last release that scripts and monitoring can depend on is still there, but for
//! the [`DIFFERENCES`].
//!
//! One probe observes a binary and lists what it finds, one fact a line. The facts of the binary
//! under test must include those of the release. Subcommands, flags, variables and metrics are
//! discovered; a new route or JSON output needs a line in [`ROUTES`] or [`COMMANDS`], and a
//! new frame or route for clients one in [`frames`] or [`http_api`].

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{ADMIN_TOKEN, fixtures, frames, http_api, run};
use crate::harness::http::request;
use crate::harness::ports::Ports;
use crate::harness::process::binary_path;
use crate::harness::{Cluster, SETTLE, acquire, eventually, gate};
use crate::recovery::await_ready;

pub(super) type Facts = BTreeSet<String>;

/// The facts of the last release.
const FILE: &str = "surface.txt";

/// The beginnings of the facts that were changed on purpose. The changelog has a step for each.
const DIFFERENCES: &[&str] = &[];

/// Probes before a fact counts as missing: on a busy machine a command may meet an election.
const ATTEMPTS_MAX: usize = 3;

/// Requests to the leader's admin endpoint. The last one ends its leadership.
const ROUTES: &[&str] = &[
    "GET /",
    "GET /livez",
    "GET /readyz",
    "GET /readyz?verbose",
    "GET /metrics",
    "GET /v1/status",
    "GET /v1/locks",
    "GET /v1/locks?prefix=held&limit=1",
    "GET /v1/locks?limit=0",
    "GET /v1/top",
    "GET /v1/history",
    "GET /v1/history?key=job",
    "GET /v1/jobs",
    "GET /v1/jobs?prefix=daily",
    "POST /v1/jobs/retire?key=daily",
    "GET /v1/snapshot",
    "GET /leader/v1/status",
    "POST /v1/locks/release?key=held&token=1&reason=test",
    "POST /v1/members/1/promote",
    "POST /v1/members/1/remove",
    "POST /v1/leader/transfer",
];

/// Command lines, in order. `held` is held. Words in capitals are replaced: `ADMIN` by the leader's
/// admin address, `CLOSED` by an address without a server, `TOKEN` by the token of `mine`.
const COMMANDS: &[&str] = &[
    "--version",
    "acquire free --lease 250",
    "acquire output --lease 250 --output json",
    "acquire held --wait 0 --lease 30 --conflict-exit-code 3",
    "acquire held --wait 0 --lease 30",
    "acquire free --wait 0 --lease 30 --addrs CLOSED",
    "acquire free --wait 0 --lease 30 --auth-token-file wrong-token",
    "acquire free --lease 0",
    "release held 0",
    "release mine TOKEN",
    "acquire claimed --lease 250 --claim-file claim --label mine --output json",
    "renew held 1 --claim-file claim --lease 250",
    "watch claimed --once --json",
    "watch nobodys --once",
    "acquire named --holder me --lease 2h --json",
    "acquire named --holder other --wait 0 --lease 30",
    "renew named --holder me --lease forever --json",
    "renew named --holder other",
    "release named --holder other",
    "inspect named --admin ADMIN --json",
    "release named --holder me",
    "once --id 1 --remember 1d job -- env",
    "once --id 1 --remember 1d job -- false",
    "once --id 1 --show --json job",
    "once --id 1 --forget job",
    "once --per 1d --at-most-once job -- false",
    "once --schedule @yearly --tz UTC --grace 1h daily -- env",
    "once --id 1 --remember 1d --max-attempts 2 --retry-failed tried -- false",
    "once --id 1 --remember 1d --max-attempts 2 tried -- true",
    "once --id 2 --remember 1d tried -- env",
    "once --id 1 --show --json tried",
    "jobs --admin ADMIN --json",
    "jobs daily --check --admin ADMIN",
    "jobs --check --admin ADMIN",
    "jobs --retire tried --yes --admin ADMIN",
    "acquire pool --permits 2 --urgent --lease 250 --json",
    "inspect pool --admin ADMIN --json",
    "lock --permits 2 pool -- env",
    "history tried --admin ADMIN --json",
    "history job --admin ADMIN --json",
    "history --admin ADMIN --json",
    "lock --renew --max-hold 1h --wait forever g --also h -- env",
    "lock --shared i -- true",
    "lock --permits 2 j -- true",
    "lock a -- true",
    "lock a --command false",
    "once --id 3 --remember 1d job -c env",
    "lock b -- false",
    "lock c -- env",
    "lock d -- ./wrong-token",
    "lock e -- ./missing",
    "lock --lease 4 --max-hold 4 --kill-after 1 f -- sleep 60",
    "lock --wait 0 held -- true",
    "bench --operations 20 --tasks 2",
    "bench --operations 20 --tasks 2 --json",
    "status --admin ADMIN",
    "status --admin ADMIN --json",
    "status --admin ADMIN --output json",
    "status --admin CLOSED",
    "locks --admin ADMIN --json",
    "locks --admin ADMIN --output json --prefix held --limit 1",
    "inspect held --admin ADMIN --json",
    "members --admin ADMIN --json",
    "top --admin ADMIN --json",
    "health --admin ADMIN",
    "health --admin ADMIN --live",
    "health --admin CLOSED",
    "snapshot save backup --admin ADMIN",
    "snapshot inspect backup --json",
    "config check",
    "config show",
    "completions bash",
    "man",
    "serve --port 0",
    "lock bare true",
    "lock piped -c false|true",
    "lock background -c true&",
    "lock $(NAME) -- true",
    "acquire lapsing --holder me",
    "once --id 1 forgetful -- true",
    "once --per 1m --remember 5M months -- true",
    "once --schedule @yearly --tz EST winter -- true",
    "once --id 4 --remember 1d failed -- false",
    "once --id 4 --remember 1d failed -- true",
    "jobs dail --check --admin ADMIN",
    "locks --admin ADMIN --output table",
    "acquire unleased",
];

/// Flags that are in no help: the subcommand, the flag and the word after it.
const HIDDEN_FLAGS: &[[&str; 3]] = &[["once", "--skip-code", "0"]];

/// Commands that need the first node stopped.
const STOPPED_COMMANDS: &[&str] = &["data inspect node-1 --json"];

/// Labels whose values differ between runs or versions.
const OPEN_LABELS: &[&str] = &["le", "peer", "version"];

#[test]
#[ignore = "heavy: runs every command"]
fn the_surface_of_the_last_release_is_still_there() {
    let text = fs::read_to_string(fixtures().join(FILE)).expect("it is a fixture");
    let mut missing = Facts::from_iter(text.lines().map(str::to_owned));
    assert!(missing.len() > 100, "{missing:?}");
    let is_listed = |fact: &&String| DIFFERENCES.iter().any(|it| fact.starts_with(it));
    for _ in 0..ATTEMPTS_MAX {
        missing = &missing - &probe(&binary_path());
        if missing.iter().all(|fact| is_listed(&fact)) {
            break;
        }
    }
    let gone = Vec::from_iter(missing.iter().filter(|fact| !is_listed(fact)));
    assert!(gone.is_empty(), "released, and gone: {gone:#?}");
    let is_true = |listed: &str| missing.iter().any(|fact| fact.starts_with(listed));
    let unchanged = Vec::from_iter(DIFFERENCES.iter().filter(|listed| !is_true(listed)));
    assert!(unchanged.is_empty(), "no difference: {unchanged:#?}");
}

/// Writes the facts of `binary` as the released ones. Those that depend on the run are left out.
pub(super) fn record(binary: &Path) {
    let stable = &probe(binary) & &probe(binary);
    let text: String = stable.into_iter().map(|fact| fact + "\n").collect();
    fs::write(fixtures().join(FILE), text).expect("it can be written");
}

fn probe(binary: &Path) -> Facts {
    let mut facts = Facts::new();
    probe_help(binary, &[], &mut facts);
    for &[command, flag, value] in HIDDEN_FLAGS {
        // An unknown flag is refused before `--help` is read.
        let ended = run(
            binary,
            Path::new("/"),
            &[command, flag, value, "--help"],
            &[],
        );
        if ended.status.success() {
            facts.insert(format!("ticketing {command}: flag {flag}"));
        }
    }

    let mut cluster = Cluster::prepare(gate::shared(), 3, &[]);
    for node in &mut cluster.nodes {
        node.set_binary(Some(binary));
        node.set_variable("ADMIN_TOKEN", ADMIN_TOKEN);
    }
    cluster.start_all();
    for node in &cluster.nodes {
        eventually("a node is ready", SETTLE, || {
            (request("GET", &node.admin, "/readyz", "").status == 200).then_some(())
        });
    }
    cluster.ask(&acquire("held", 0, 250, 1));
    let token = cluster.ask(&acquire("mine", 5, 250, 1)).token().to_string();
    let leader = cluster.leader();
    let admin = cluster.nodes[leader].admin.clone();
    let mut ports = Ports::reserve(1);
    let closed = format!("127.0.0.1:{}", ports.next());
    fs::write(cluster.dir().join("wrong-token"), "wrong").expect("it can be written");

    let words = [("ADMIN", &*admin), ("CLOSED", &closed), ("TOKEN", &token)];
    for line in COMMANDS {
        probe_command(binary, &cluster, line, &words, &mut facts);
    }
    for route in ROUTES {
        probe_route(&admin, route, &mut facts);
    }
    cluster.nodes[0].stop();
    for line in STOPPED_COMMANDS {
        probe_command(binary, &cluster, line, &words, &mut facts);
    }
    drop(cluster);
    probe_client_ports(binary, &mut facts);
    facts
}

/// Adds the replies of a new cluster of one node, whose tokens are the same in each run.
fn probe_client_ports(binary: &Path, facts: &mut Facts) {
    let mut cluster = Cluster::prepare(gate::shared(), 1, &["--max-waiters", "1"]);
    let mut ports = Ports::reserve(1);
    let api = format!("127.0.0.1:{}", ports.next());
    cluster.nodes[0].set_binary(Some(binary));
    cluster.nodes[0].set_variable("HTTP_BIND", &api);
    cluster.start_all();
    await_ready(&cluster.nodes[0]);
    frames::probe(&cluster.nodes[0].address, facts);
    http_api::probe(&api, facts);
}

/// Adds the subcommands, flags, variables and exit codes in the help of a command and those below.
fn probe_help(binary: &Path, command: &[&str], facts: &mut Facts) {
    let help = run(
        binary,
        Path::new("/"),
        &[command, &["--help"]].concat(),
        &[],
    );
    let help = String::from_utf8(help.stdout).expect("help is text");
    let name = [&["ticketing"], command].concat().join(" ");
    facts.insert(format!("{name}: exists"));
    let mut section = "";
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        let first = line.split_whitespace().next().expect("it is not blank");
        if indent == 0 {
            section = line;
        } else if section.to_lowercase().ends_with("commands:") && indent == 2 && first != "help" {
            probe_help(binary, &[command, &[first]].concat(), facts);
        } else if section == "Exit codes:" && first.parse::<u8>().is_ok() {
            facts.insert(format!("{name}: documents exit code {first}"));
        } else if first.starts_with('-') && (indent <= 6 || line.contains("[alias")) {
            let flags = line.split([' ', ',', '[']).filter(|word| !word.is_empty());
            let flags = flags.take_while(|word| word.starts_with('-'));
            facts.extend(flags.map(|flag| format!("{name}: flag {flag}")));
        } else if let Some((_, aliases)) = line.split_once("[alias") {
            let flags = aliases
                .split([' ', ',', ']'])
                .filter(|word| word.starts_with('-'));
            facts.extend(flags.map(|flag| format!("{name}: flag {flag}")));
        }
    }
    let words = help.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    for pair in words.windows(2) {
        if pair[0] == "env" && pair[1] == pair[1].to_uppercase() {
            facts.insert(format!("{name}: variable {}", pair[1]));
        }
    }
}

/// Adds the exit code and the output's fields of a command line.
fn probe_command(
    binary: &Path,
    cluster: &Cluster,
    line: &str,
    words: &[(&str, &str)],
    facts: &mut Facts,
) {
    let value = |word| words.iter().find(|(name, _)| *name == word);
    let arguments = line.split(' ');
    let arguments = Vec::from_iter(arguments.map(|word| value(word).map_or(word, |found| found.1)));
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| &*node.address).collect();
    let variables = [("TICKETING_ADDRS", &*addresses.join(","))];
    let ended = run(binary, cluster.dir(), &arguments, &variables);

    let subject = format!("ticketing {line}");
    let code = ended.status.code().expect("it exits by itself");
    facts.insert(format!("{subject}: exits with {code}"));
    let printed = String::from_utf8_lossy(&ended.stdout);
    add_json(&subject, &printed, facts);
    if line.ends_with(" env") {
        let names = printed
            .lines()
            .filter_map(|line| Some(line.split_once('=')?.0));
        let names = names.filter(|name| name.starts_with("TICKETING_"));
        // These two are inherited from this test, not set by the program.
        let names =
            names.filter(|name| !["TICKETING_ADDRS", "TICKETING_ADMIN_TOKEN"].contains(name));
        facts.extend(names.map(|name| format!("{subject}: passes {name}")));
    }
}

/// Adds the status and the content of the answer.
fn probe_route(admin: &str, route: &str, facts: &mut Facts) {
    let (method, path) = route.split_once(' ').expect("a method and a path");
    let answer = request(method, admin, path, &format!("Bearer {ADMIN_TOKEN}"));
    facts.insert(format!("{route}: status {}", answer.status));
    add_json(route, &answer.body, facts);
    for line in answer.body.lines() {
        if path == "/metrics" {
            add_metric(line, facts);
        } else if let Some((check, _)) = line.strip_prefix("[+] ").and_then(|l| l.split_once(':')) {
            facts.insert(format!("{route}: check {check}"));
        }
    }
}

fn add_metric(line: &str, facts: &mut Facts) {
    if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' ')) {
        facts.insert(format!("metric {name}: {kind}"));
    } else if let Some((name, rest)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
        let (labels, _) = rest.split_once('}').expect("the labels end");
        for (label, value) in labels.split(',').filter_map(|label| label.split_once('=')) {
            facts.insert(format!("metric {name}: label {label}"));
            if !OPEN_LABELS.contains(&label) {
                facts.insert(format!("metric {name}: label {label}={value}"));
            }
        }
    }
}

/// Adds the path and the type of each field, if `text` is JSON.
pub(super) fn add_json(subject: &str, text: &str, facts: &mut Facts) {
    let mut left = Vec::from_iter(serde_json::from_str(text).map(|json| (String::new(), json)));
    while let Some((path, value)) = left.pop() {
        let kind = match value {
            Value::Null => None,
            Value::Bool(_) => Some("boolean"),
            Value::Number(_) => Some("number"),
            Value::String(_) => Some("string"),
            Value::Array(items) => {
                left.extend(items.into_iter().map(|item| (format!("{path}[]"), item)));
                Some("array")
            }
            Value::Object(fields) => {
                let fields = fields.into_iter();
                left.extend(fields.map(|(name, field)| (format!("{path}.{name}"), field)));
                Some("object")
            }
        };
        facts.insert(format!("{subject}: has json{path}"));
        facts.extend(kind.map(|kind| format!("{subject}: has json{path} as {kind}")));
    }
}
