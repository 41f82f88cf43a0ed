//! Settings and flags as people type them, and as env files and Kubernetes pass them.

use ticketing_server::config::SETTINGS;

use super::{client, code, ran, result_of};
use crate::harness::process::{binary, detached, output};
use crate::harness::{Raw, SETTLE, Server, acquire};

const NODE: [(&str, &str); 6] = [
    ("SOCKET_BIND", "0.0.0.0"),
    ("AUTH_TOKEN", "0123456789abcdef"),
    ("CLUSTER_SECRET", "0123456789abcdef"),
    ("CLUSTER_PEERS", "10.0.0.1:5225,10.0.0.2:5225,10.0.0.3:5225"),
    ("CLUSTER_SELF", "10.0.0.1:5225"),
    ("DATA_DIR", "/nowhere"),
];

/// Runs `config check` for [`NODE`] with changed variables. Returns the exit code and all output.
fn check(changed: &[(&str, &str)]) -> (i32, String) {
    let mut command = binary();
    command
        .args(["config", "check"])
        .envs(NODE)
        .envs(changed.iter().copied());
    let said = output(command, SETTLE);
    let text = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
    (said.status.code().expect("it exits by itself"), text)
}

#[test]
fn an_ordinary_value_gives_the_same_result_as_a_clean_one() {
    let clean = check(&[]);
    assert_eq!(clean.0, 0);
    for changed in [
        (
            "CLUSTER_PEERS",
            "\"10.0.0.1:5225, 10.0.0.2:5225, 10.0.0.3:5225,\"",
        ),
        ("CLUSTER_SELF", "10.0.0.1:5225\r"),
        ("CLUSTER_BOOTSTRAP", "Never"),
        ("LOG_FORMAT", "JSON"),
        ("ALLOW_READABLE_SECRETS", "True"),
        ("ADMIN_BIND", "Off"),
        ("SERVER_PORT", "'5225' "),
        ("TLS_CERT", "\"\""),
        ("RUST_LOG", "warning"),
        ("TICKETING_SERVER_PORT", "tcp://10.96.0.10:5225"),
    ] {
        assert_eq!(check(&[changed]), clean, "{changed:?}");
    }
}

#[test]
fn a_value_that_cannot_work_is_named() {
    let peers = |third| format!("10.0.0.1:5225,10.0.0.2:5225,{third}:5225");
    let [any, large, local] = ["0.0.0.0", "10.0.0.300", "localhost"].map(peers);
    for (name, value, expected, cause) in [
        ("DATA_DIR", "\"/data\"", code::USAGE, "quotes"),
        ("DATA_DIR", "~/data", code::USAGE, "`~`"),
        ("ADMIN_BIND", "7225", code::USAGE, "IP:PORT"),
        ("AUTH_TOKEN", "\"\"", code::USAGE, "only spaces or quotes"),
        ("CLUSTER_PEERS", &any, code::USAGE, "wildcard address"),
        ("CLUSTER_PEERS", &large, code::USAGE, "0 to 255"),
        ("CLUSTER_PEERS", &local, 0, "would dial itself"),
        ("SOCKET_BIND", "127.0.0.1", 0, "10.0.0.2:6225 can't reach"),
        ("CLUSTER_PEER_BIND", "127.0.0.1", 0, "can't reach"),
        ("RUST_LOG", "wran", 0, "names no level"),
    ] {
        let (code, said) = check(&[(name, value)]);
        let is_named = |line: &str| line.contains(name) && line.contains(cause);
        assert!(
            code == expected && said.lines().any(is_named),
            "{name}={value}: {said}"
        );
    }
}

#[test]
fn a_star_in_a_prefix_gets_a_warning_at_the_start_and_on_reload() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |prefix| {
        let head = "[[identity]]\nname = 'pay'\ntokens = ['0123456789abcdef']\nrights = []";
        std::fs::write(&file, format!("{head}\nprefixes = ['{prefix}']\n")).unwrap();
    };
    write("pay/*");
    let server = Server::single(&["--identities-file", file.path().to_str().unwrap()]);
    server.logs(&["WARN", "`*` is no wildcard", "write \"pay/\""]);
    write("bank/*");
    server.logs(&["WARN", "`*` is no wildcard", "write \"bank/\""]);
}

#[test]
fn the_command_line_reads_values_as_a_server_does() {
    let server = Server::single(&[]);
    let run = |arguments: &[&str]| {
        let mut command = detached();
        command.args(arguments).env("TICKETING_FOLLOW", "True");
        command.env("TICKETING_ADDRS", format!("\"{},\"", server.address));
        command.env("TICKETING_ADMIN_ADDRS", format!("{},\n", server.admin));
        output(command, SETTLE)
    };
    for arguments in [
        &["acquire", "--lease", "30", "--output", "JSON", "job"][..],
        &["locks", "--output", "Text"],
    ] {
        let said = run(arguments);
        assert!(said.status.success(), "{said:?}");
    }
    for arguments in [
        &["acquire", "--lease", "30", "--ca", "~/ca.pem", "job"][..],
        &["locks", "--admin-token-file", "~/token"],
        &["data", "inspect", "~/data"],
        &["snapshot", "inspect", "~/backup"],
    ] {
        let said = run(arguments);
        assert_eq!(said.status.code(), Some(code::USAGE), "{said:?}");
        assert!(
            String::from_utf8_lossy(&said.stderr).contains("`~`"),
            "{said:?}"
        );
    }
}

#[test]
fn every_setting_for_a_time_takes_units() {
    for setting in SETTINGS {
        let (bare, with_unit) = match setting.placeholder() {
            "MS" if setting.flag.contains("heartbeat") => ("100", "0.1s"),
            "MS" => ("2000", "2s"),
            "SECONDS" => ("120", "2m"),
            "MINUTES" => ("120", "2h"),
            _ => continue,
        };
        let expected = check(&[(setting.env, bare)]);
        assert_eq!(expected.0, 0, "{}: {expected:?}", setting.env);
        assert_eq!(check(&[(setting.env, with_unit)]), expected);
    }
}

#[test]
fn a_name_with_an_invisible_character_is_not_acquired_but_can_be_released() {
    let server = Server::single(&[]);
    for (name, character) in [("\u{feff}job", "U+FEFF"), ("job\t", "U+0009")] {
        for (subcommand, rest) in [
            ("acquire", &[name][..]),
            ("acquire", &["--holder", name, "--lease=1h", "job"]),
            ("lock", &[name, "--", "true"]),
            ("lock", &["--also", name, "job", "--", "true"]),
            ("once", &["--per", "1d", name, "--", "true"]),
            (
                "once",
                &["--id", name, "--remember=1d", "job", "--", "true"],
            ),
        ] {
            let (code, _, said) = result_of(client(subcommand, &server.address, rest));
            assert!(
                code == code::USAGE && said.contains(character),
                "{rest:?}: {said}"
            );
        }
        let token = Raw::connect(&server.address)
            .ask(acquire(name, 0, 250, 1))
            .token();
        let release = client("release", &server.address, &[name, &token.to_string()]);
        assert_eq!(result_of(release).0, 0);
    }
}

#[test]
fn both_flags_for_json_give_json() {
    let server = Server::single(&[]);
    assert_eq!(
        ran("once", &server.address, "--id 1 --remember 1d job -- true").0,
        0
    );
    for flag in ["--json", "--output=json"] {
        for words in [
            "acquire --lease 30 --shared key",
            "watch --once key",
            "once --show --id 1 job",
            "once --show job",
            "config check",
            "config show",
            &format!("health --admin {}", server.admin),
        ] {
            let mut command = detached();
            command.args(words.split(' ')).arg(flag);
            command.env("TICKETING_ADDRS", &server.address);
            command.env("TICKETING_ADMIN_ADDRS", &server.admin);
            let (code, printed, said) = result_of(command);
            let parsed = serde_json::from_str::<serde_json::Value>(&printed);
            assert!(
                code == 0 && parsed.is_ok(),
                "{words} {flag}: {printed}{said}"
            );
        }
    }
}
