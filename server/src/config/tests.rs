//! Tests of whole configurations: how settings are interpreted, and how invalid ones are refused.

use super::*;

pub(super) fn resolve(given: &[(&str, &str)]) -> Result<Config, String> {
    let lookup = |setting: &Setting| {
        let flag = given.iter().find(|(name, _)| *name == setting.flag);
        let env = given.iter().find(|(name, _)| *name == setting.env);
        flag.map(|(_, value)| (Source::Flag, (*value).to_owned()))
            .or(env.map(|(_, value)| (Source::Environment, (*value).to_owned())))
    };
    Config::resolve(&lookup).map_err(|error| error.to_string())
}

pub(super) fn refused(given: &[(&str, &str)], line: &str) {
    assert_eq!(resolve(given).expect_err("it must be refused"), line);
}

#[test]
fn a_cluster_refuses_the_token_floor_of_single_mode() {
    let floor = ("SINGLE_TOKEN_FLOOR", "7");
    assert_eq!(resolve(&[floor]).unwrap().single_token_floor, 7);
    let (node, dir) = ("127.0.0.1:1", ("DATA_DIR", "data"));
    refused(
        &[floor, dir, ("CLUSTER_PEERS", node), ("CLUSTER_SELF", node)],
        "SINGLE_TOKEN_FLOOR is \"7\": a cluster takes --cluster-token-floor",
    );
}

#[test]
fn defaults_are_single_mode_on_loopback() {
    let config = resolve(&[]).expect("the defaults are valid");
    assert_eq!(
        (config.bind.to_string(), config.port),
        ("127.0.0.1".to_owned(), 5225)
    );
    assert_eq!(config.identities.get().tokens(), [AuthToken::default()]);
    assert!(config.cluster.is_none() && config.tls.is_none() && config.warnings.is_empty());
    let limits = Limits {
        waiters_per_key: 2048,
        waiters: 16_384,
        connections: 1024,
    };
    assert_eq!(config.limits, limits);
}

#[test]
fn flag_wins_over_environment_and_both_are_named_in_complaints() {
    let given = [("port", "7000"), ("SERVER_PORT", "8000")];
    assert_eq!(resolve(&given).expect("valid").port, 7000);
    refused(&[("port", "0")], "--port is \"0\": it must be 1 to 65535");
    refused(
        &[("SERVER_PORT", "x")],
        "SERVER_PORT is \"x\": it must be 1 to 65535",
    );
}

#[test]
fn hard_caps_are_errors_and_never_clamped() {
    refused(
        &[("max-waiters", "16385")],
        "--max-waiters is \"16385\": it must be 1 to 16384",
    );
    refused(
        &[("MAX_TOTAL_WAITERS", "65537")],
        "MAX_TOTAL_WAITERS is \"65537\": it must be 1 to 65536",
    );
    refused(
        &[("max-connections", "8193")],
        "--max-connections is \"8193\": it must be 1 to 8192",
    );
}

#[test]
fn beyond_loopback_a_short_token_is_refused_unless_allowed() {
    let line = "--auth-token (value hidden): --bind 0.0.0.0 is beyond loopback, so a token \
                needs at least 16 bytes (--allow-no-auth starts without)";
    refused(&[("bind", "0.0.0.0"), ("auth-token", "short")], line);
    let allowed = [("bind", "0.0.0.0"), ("ALLOW_NO_AUTH", "true")];
    assert_eq!(resolve(&allowed).expect("allowed").warnings.len(), 1);
    assert!(resolve(&[("bind", "::"), ("auth-token", "0123456789abcdef")]).is_ok());
}

#[test]
fn a_cluster_needs_its_own_entry_a_directory_and_beyond_loopback_a_secret() {
    let peers = ("cluster-peers", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3");
    refused(
        &[peers, ("CLUSTER_SELF", "127.0.0.1:4")],
        "CLUSTER_SELF is \"127.0.0.1:4\": it must be one of the client addresses in \
         --cluster-peers: 127.0.0.1:1, 127.0.0.1:2, 127.0.0.1:3",
    );
    let own = ("cluster-self", "127.0.0.1:2");
    refused(
        &[peers, own],
        "--data-dir (DATA_DIR) is not set: it is required for a cluster",
    );
    let config = resolve(&[peers, own, ("data-dir", "/tmp/x")]).expect("valid");
    let cluster = config.cluster.expect("cluster mode");
    assert_eq!(
        (cluster.peers.len(), cluster.own.raft.as_str()),
        (3, "127.0.0.1:1002")
    );
    refused(
        &[
            ("cluster-peers", "db1:1"),
            ("cluster-self", "db1:1"),
            ("data-dir", "/tmp/x"),
        ],
        "--cluster-secret (CLUSTER_SECRET) is not set: a cluster beyond loopback needs a \
         secret of at least 16 bytes",
    );
}

#[test]
fn without_peers_no_setting_of_a_cluster_is_ignored() {
    let line = |given: &str| {
        format!(
            "--cluster-peers (CLUSTER_PEERS) is not set: it is required for a cluster, and only a \
             cluster uses {given}; without any of them this is a single server, with its state in \
             memory only"
        )
    };
    let own = ("cluster-self", "127.0.0.1:2");
    refused(&[own], &line("--cluster-self"));
    let forgotten = [
        ("DATA_DIR", "/var/lib/ticketing"),
        ("CLUSTER_SECRET_FILE", "/nowhere"),
        ("CLUSTER_BOOTSTRAP", "never"),
    ];
    let named = "DATA_DIR, CLUSTER_SECRET_FILE, CLUSTER_BOOTSTRAP";
    refused(&forgotten, &line(named));
    let others = [
        "bind", "port", "max-", "auth-", "ident", "allow-", "tls-", "http-", "admin-", "log-",
        "history", "single-",
    ];
    for setting in SETTINGS {
        let is_for_all = others.iter().any(|prefix| setting.flag.starts_with(prefix));
        if !is_for_all && setting.flag != "cluster-peers" {
            refused(&[(setting.env, "1")], &line(setting.env));
        }
    }
}

#[test]
fn an_election_timeout_below_four_heartbeats_is_refused() {
    let base = [
        ("cluster-peers", "127.0.0.1:1"),
        ("cluster-self", "127.0.0.1:1"),
        ("data-dir", "/tmp/x"),
        ("cluster-heartbeat-ms", "100"),
        ("cluster-election-timeout-ms", "300"),
    ];
    refused(
        &base,
        "--cluster-election-timeout-ms is \"300\": it must be at least four heartbeats of \
         100 ms",
    );
}

#[test]
fn a_token_file_holds_one_or_two_tokens() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("tokens");
    let file = path.to_str().expect("UTF-8");
    support::secret::write(&path, "new-token\nold-token\n").expect("written");
    let config = resolve(&[("auth-token-file", file)]).expect("valid");
    assert_eq!(
        config.identities.get().tokens(),
        ["new-token", "old-token"].map(AuthToken::new)
    );
    std::fs::write(&path, "a\nb\nc\n").expect("written");
    assert!(resolve(&[("auth-token-file", file)]).is_err());
    let missing = resolve(&[("AUTH_TOKEN_FILE", "/nowhere")]).expect_err("refused");
    assert!(
        missing.starts_with("AUTH_TOKEN_FILE is \"/nowhere\": cannot read it"),
        "{missing}"
    );
}
