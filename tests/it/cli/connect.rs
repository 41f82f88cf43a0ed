//! The environment variables that stand in for the flags about reaching the servers.

use super::{code, ran, result_of};
use crate::harness::own_machine::on_own_machine;
use crate::harness::process::{detached, output};
use crate::harness::{PATIENCE, Server};

fn try_once(flags: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, String) {
    let mut command = detached();
    command.args(["lock", "--wait", "1"]).args(flags);
    command
        .args(["job", "--", "true"])
        .envs(environment.iter().copied());
    let output = output(command, PATIENCE);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), said)
}

#[test]
fn variables_stand_in_for_flags_and_empty_ones_count_as_not_set() {
    let server = Server::single(&["--auth-token", "secret"]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("the file can be written");
        path.to_string_lossy().into_owned()
    };
    let (right, wrong) = (path("right", "\nsecret\r\n"), path("wrong", "public\n"));
    let (empty, addrs) = (path("empty", "\n"), server.address.as_str());
    let all = ("TICKETING_ADDRS", addrs);
    let token = ("TICKETING_AUTH_TOKEN", "secret");

    let allowed = |flags: &[&str], environment: &[(&str, &str)]| {
        let (code, said) = try_once(flags, environment);
        assert_eq!(
            (code, said.as_str()),
            (Some(0), ""),
            "{flags:?} {environment:?}"
        );
    };
    allowed(&[], &[all, token]);
    allowed(&[], &[all, ("TICKETING_AUTH_TOKEN_FILE", &right)]);
    allowed(
        &[],
        &[
            all,
            token,
            ("TICKETING_AUTH_TOKEN_FILE", ""),
            ("TICKETING_CA", ""),
        ],
    );
    allowed(
        &[],
        &[
            all,
            ("TICKETING_AUTH_TOKEN", ""),
            ("TICKETING_AUTH_TOKEN_FILE", &right),
        ],
    );
    // Flags win.
    allowed(
        &["--addrs", addrs],
        &[("TICKETING_ADDRS", "127.0.0.1:1"), token],
    );
    allowed(&["--addrs", addrs], &[("TICKETING_ADDRS", ""), token]);
    allowed(
        &["--auth-token-file", &right],
        &[all, ("TICKETING_AUTH_TOKEN_FILE", &wrong)],
    );

    let refused = |flags: &[&str], environment: &[(&str, &str)], expected, words: &[&str]| {
        let (code, said) = try_once(flags, environment);
        assert_eq!(code, Some(expected), "{flags:?} {environment:?}: {said}");
        assert_eq!(said.lines().count(), 1, "{said}");
        for word in words {
            assert!(said.contains(word), "{word:?} is not in {said}");
        }
    };
    let wrong_token = [all, ("TICKETING_AUTH_TOKEN_FILE", wrong.as_str())];
    refused(
        &[],
        &wrong_token,
        code::NOT_ALLOWED,
        &["auth token was refused"],
    );
    let unset = ["none was given", "TICKETING_AUTH_TOKEN_FILE"];
    refused(&[], &[all], code::NOT_ALLOWED, &unset);
    // A mistake is named with what it was made in.
    let both = [all, token, ("TICKETING_AUTH_TOKEN_FILE", right.as_str())];
    let names = ["TICKETING_AUTH_TOKEN ", "TICKETING_AUTH_TOKEN_FILE"];
    refused(&[], &both, code::USAGE, &names);
    let missing = [all, ("TICKETING_AUTH_TOKEN_FILE", "/nowhere")];
    refused(
        &[],
        &missing,
        code::USAGE,
        &["TICKETING_AUTH_TOKEN_FILE", "/nowhere"],
    );
    let no_token = ["--auth-token-file", empty.as_str()];
    refused(
        &no_token,
        &[all],
        code::USAGE,
        &["--auth-token-file", &empty, "no token"],
    );
    let no_ca = [all, token, ("TICKETING_CA", "/nowhere")];
    refused(&[], &no_ca, code::USAGE, &["TICKETING_CA", "/nowhere"]);
    refused(&["--addrs", ""], &[all, token], code::USAGE, &["host:port"]);
    let no_port = [("TICKETING_ADDRS", "localhost"), token];
    refused(&[], &no_port, code::USAGE, &["host:port", "localhost"]);
}

#[test]
#[ignore = "needs iproute2 and namespaces"]
fn a_call_without_addresses_names_the_variable() {
    const TEST: &str = "cli::connect::a_call_without_addresses_names_the_variable";
    // No other test's server may listen on the default ports.
    on_own_machine(TEST, || {
        let (clients, admins) = ("TICKETING_ADDRS", "TICKETING_ADMIN_ADDRS");
        for (line, variable, expected) in [
            (
                "once --id a --remember 1d --wait 1 job -- true",
                clients,
                code::NO_SERVER,
            ),
            ("release job 1", clients, code::NO_SERVER),
            ("jobs --check", admins, code::NO_SERVER),
            ("top", admins, code::NO_SERVER),
            ("status", admins, 1),
        ] {
            for value in ["", "127.0.0.1:1"] {
                let mut command = detached();
                command.args(line.split(' ')).env(variable, value);
                let (code, _, said) = result_of(command);
                let is_named = said.contains(&format!("{variable} is not set"));
                assert_eq!((code, is_named), (expected, value.is_empty()), "{said}");
            }
        }
    });
}

#[test]
fn a_single_server_is_refused_in_a_list_of_several_addresses() {
    let servers = [Server::single(&[]), Server::single(&[])];
    let both = format!("{},{}", servers[0].address, servers[1].address);
    for (subcommand, words) in [
        ("lock", "--lease 250 job -- echo ran"),
        ("once", "--id 1 --remember 1d job -- echo ran"),
        ("acquire", "--lease 250 job"),
        ("acquire", "--holder me --lease 1h job"),
    ] {
        let (exit, out, error) = ran(subcommand, &both, words);
        assert_eq!((exit, &*out), (code::USAGE, ""), "{words}: {error}");
        assert!(error.contains("is a single server"), "{error}");
    }
    // Each grant was given back.
    for server in &servers {
        assert_eq!(ran("lock", &server.address, "job -- echo ran").1, "ran\n");
    }
}
