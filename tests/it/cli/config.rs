//! A configuration is checked and shown before a server starts with it, and told when it does.

use std::process::Output;

use crate::harness::process::{binary, output};
use crate::harness::{Cluster, PATIENCE, Raw, Server, acquire, gate};

/// The command line is wrong.
const USAGE: i32 = 64;

fn run(arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = binary();
    command.args(arguments).envs(environment.iter().copied());
    output(command, PATIENCE)
}

/// Exit code, standard output and standard error.
fn said(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    let code = output.status.code();
    (code, text(&output.stdout), text(&output.stderr))
}

#[test]
fn a_node_without_its_peers_is_no_single_server() {
    for command in [&["serve"][..], &["config", "check"]] {
        // Forgotten, and misspelt.
        let node = [
            ("DATA_DIR", "/nowhere"),
            ("CLUSTER_SECRET_FILE", "/nowhere"),
            ("CLUSTER_BOOTSTRAP", "never"),
        ];
        let (code, shown, line) = said(&run(command, &node));
        assert_eq!((code, shown.as_str()), (Some(USAGE), ""), "{line}");
        for word in [
            "CLUSTER_PEERS",
            "DATA_DIR, CLUSTER_SECRET_FILE, CLUSTER_BOOTSTRAP",
        ] {
            assert!(line.contains(word), "{line}");
        }
        let misspelt = [("CLUSTER_PEER", "127.0.0.1:1")];
        assert_eq!(
            said(&run(command, &misspelt)),
            (
                Some(USAGE),
                String::new(),
                "ticketing: CLUSTER_PEER is not a setting: the nearest name is CLUSTER_PEERS"
                    .to_owned()
            )
        );
    }
}

#[test]
fn a_near_miss_of_a_protection_is_refused_unless_the_real_one_is_set() {
    for (typed, meant) in [
        ("TLS_CERT_FILE", "TLS_CERT"),
        ("AUTH_TOKENFILE", "AUTH_TOKEN_FILE"),
    ] {
        for command in [["config", "check"], ["serve", "--port=0"]] {
            let (code, _, line) = said(&run(&command, &[(typed, "/file")]));
            let advice = format!("{typed} is not a setting, and {meant} is not set");
            assert!(code == Some(USAGE) && line.contains(&advice), "{line}");
        }
    }
    let others = [
        ("AUTH_TOKENFILE", "/of/another/program"),
        ("SSL_CERT_FILE", "/etc/ssl/cert.pem"),
        ("TLS_CERT_FILE", ""),
    ];
    let (code, _, line) = said(&run(&["config", "check", "--auth-token=x"], &others));
    assert_eq!(code, Some(0), "{line}");
}

#[test]
fn each_value_is_shown_with_its_origin_and_no_secret_is() {
    let environment = [
        ("AUTH_TOKEN", "0123456789abcdef"),
        ("MAX_WAITERS", "12"),
        ("TICKETING_SERVICE_HOST", "10.96.0.10"),
        ("TICKETING_PORT", "tcp://10.96.0.10:5225"),
    ];
    let flags = ["config", "show", "--bind", "0.0.0.0", "--port", "7000"];
    let (code, shown, errors) = said(&run(&flags, &environment));
    assert_eq!((code, errors.as_str()), (Some(0), ""), "{shown}");
    let rows: Vec<Vec<&str>> = shown
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    for row in [
        ["--bind", "--bind", "0.0.0.0"],
        ["--auth-token", "AUTH_TOKEN", "(hidden)"],
        ["--max-waiters", "MAX_WAITERS", "12"],
        ["--max-connections", "default", "1024"],
        ["--tls-cert", "not", "set"],
    ] {
        assert!(rows.iter().any(|shown| *shown == row), "{row:?}: {shown}");
    }
    assert!(!shown.contains("0123456789abcdef"));
    let sentence = "a single server, which keeps nothing when it stops, and so refuses runs and \
                    sticky locks; clients at 0.0.0.0:7000, \
                    no admin endpoint";
    assert!(shown.contains(sentence), "{shown}");
    assert!(
        shown.contains("warning: clients are served in plaintext"),
        "{shown}"
    );
}

#[test]
fn a_server_says_at_its_start_what_it_is() {
    let server = Server::single(&["--max-waiters", "12", "--auth-token", "the secret one"]);
    let log = server.log();
    let first = log.lines().next().expect("a line");
    // Only an optimised binary knows its commit, and the test may be of another build.
    let (_, version, _) = said(&run(&["--version"], &[]));
    let parts = [
        "starting",
        version.strip_prefix("ticketing ").expect("the name"),
        "mode=\"single\"",
        &format!("clients={}", server.address),
        &format!("admin={}", server.admin),
        "--auth-token=(hidden)",
        "--max-waiters=12",
    ];
    for part in parts {
        assert!(first.contains(part), "{part:?} is not in {first}");
    }
    assert!(log.contains("nothing is kept"), "{log}");

    let mut cluster = Cluster::prepare(gate::shared(), 1, &[]);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    let log = node.log();
    let first = log.lines().next().expect("a line");
    let peers = format!("peers={}", node.peer_address);
    assert!(
        first.contains("mode=\"cluster\"") && first.contains(&peers),
        "{first}"
    );
    assert!(!log.contains("nothing is kept"), "{log}");
}

#[test]
fn a_single_server_logs_the_token_at_which_it_begins() {
    for (flags, first) in [(&[][..], 1), (&["--single-token-floor=5000"], 5001)] {
        let server = Server::single(flags);
        let granted = Raw::connect(&server.address).ask(acquire("k", 0, 30, 1));
        assert_eq!(granted.token(), first);
        let log = server.log();
        assert!(log.contains(&format!("begin at {first} again")), "{log}");
    }
}

#[test]
fn every_setting_has_a_name_with_the_prefix_which_wins_over_the_short_one() {
    let names = ticketing_server::config::SETTINGS.iter();
    let names: Vec<_> = names.map(|one| format!("TICKETING_{}", one.env)).collect();
    let all: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
    let (_, shown, errors) = said(&run(&["config", "show"], &all));
    assert!(names.iter().all(|name| shown.contains(name)), "{shown}");
    assert!(
        errors.contains("TICKETING_SOCKET_BIND is \"1\""),
        "{errors}"
    );

    let both = [("TICKETING_SERVER_PORT", "7001"), ("SERVER_PORT", "7002")];
    let (code, shown, _) = said(&run(&["config", "check"], &both));
    assert_eq!(code, Some(0));
    assert!(shown.contains("clients at 127.0.0.1:7001"), "{shown}");
    assert!(shown.contains("warning: SERVER_PORT is ignored"), "{shown}");
}
