//! `ticketing conformance`: the official client passes every case, and a program that is no client
//! fails. The document's example checks a real cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::code;
use crate::harness::process::{binary, output};
use crate::harness::{PATIENCE, SETTLE, gate};

/// The adapter of the official client. The workspace's tests build it, if they are not told to
/// build less.
fn adapter() -> PathBuf {
    let folder = Path::new(env!("CARGO_BIN_EXE_ticketing")).parent();
    let folder = folder.expect("the binary is in the folder of its profile");
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .args(["build", "--locked", "--quiet"])
        .args(["--example", "conformance", "--target-dir"])
        .arg(folder.parent().expect("that is in the target folder"))
        .current_dir(env!("CARGO_MANIFEST_DIR"));
    // Cargo sets these for a test. ring's build script watches them, so with them it would run
    // again, and all that depends on it would be built again.
    let set_for_tests = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
    for (name, _) in std::env::vars_os() {
        if set_for_tests
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    if folder.ends_with("release") {
        cargo.arg("--release");
    }
    let built = cargo.output().expect("cargo is there");
    assert!(built.status.success(), "{built:?}");
    folder.join("examples/conformance")
}

fn check(arguments: &[&str], client: &Path, within: Duration) -> (Option<i32>, String) {
    let _gate = gate::shared();
    let mut command = binary();
    command
        .args(["conformance", "client"])
        .args(arguments)
        .arg("--")
        .arg(client);
    let output = output(command, within);
    let said = String::from_utf8(output.stdout).expect("it is text");
    (output.status.code(), said)
}

#[test]
#[ignore = "heavy: replays the conformance kit"]
fn the_official_client_passes_every_case() {
    // Longer than one step of a case can take, so that the case says what was awaited.
    let (code, said) = check(&["--level", "4", "--defaults"], &adapter(), 4 * SETTLE);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.ends_with(" cases, 0 failed\n"), "{said}");
    assert!(!said.contains("not run"), "{said}");
}

#[test]
fn a_program_that_is_no_client_fails_and_the_frames_are_shown() {
    let case = ["--case", "grant"];
    let (code, said) = check(&case, Path::new("true"), PATIENCE);
    assert_eq!(code, Some(1));
    assert!(said.contains("failed   grant: the client ended"), "{said}");
    assert!(said.contains("client < {\"call\":\"a\""), "{said}");
    let (code, said) = check(&["--json", "--case", "grant"], Path::new("true"), PATIENCE);
    assert_eq!(code, Some(1));
    let result: serde_json::Value = serde_json::from_str(&said).expect("it is one object");
    assert_eq!(result["result"], "failed");
    let (code, _) = check(&case, Path::new("/no/such/client"), PATIENCE);
    assert_eq!(code, Some(1));
}

/// Passes `grant` like a client of level 1, and fails if it is told anything else.
const LEVEL_1_ADAPTER: &str = r#"
import base64, hashlib, json, os, socket, sys
host, port = os.environ["TICKETING_ADDRS"].split(":")
node = socket.create_connection((host, int(port))).makefile("rwb")
proof = hashlib.sha256(os.environ["TICKETING_AUTH_TOKEN"].encode() + node.readline()[8:16])
node.write(base64.urlsafe_b64encode(proof.digest())[:43] + b"\n")
steps = {"acquire": (b"A\x3c\x1e", "granted"), "release": (b"R", "released")}
for line in sys.stdin:
    op, outcome = steps[json.loads(line)["do"]]
    node.write(op + (7).to_bytes(8, "big") + b"a\n")
    node.flush()
    node.readline()
    report = {"call": "a", "outcome": outcome, "token": "7", "remaining_ms": 0}
    print(json.dumps(report), flush=True)
"#;

#[test]
#[ignore = "needs python3"]
fn a_client_without_a_hello_gets_no_new_instructions_and_fails_a_strict_run() {
    let folder = tempfile::tempdir().unwrap();
    let adapter = folder.path().join("adapter.py");
    std::fs::write(&adapter, LEVEL_1_ADAPTER).unwrap();
    let run = |flags: &[&str]| {
        let mut command = binary();
        command.args(["conformance", "client"]).args(flags);
        for case in ["grant", "invalid-release", "2/watch"] {
            command.args(["--case", case]);
        }
        command.args(["--", "python3"]).arg(&adapter);
        let output = output(command, 3 * SETTLE);
        let said = String::from_utf8(output.stdout).unwrap();
        (output.status.code(), said)
    };
    let (code, said) = run(&[]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.starts_with("passed   grant\n"), "{said}");
    assert_eq!(said.matches("sends no hello").count(), 2, "{said}");
    let (code, said) = run(&["--strict"]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.ends_with("3 cases, 2 failed\n"), "{said}");
}

#[test]
fn cases_can_be_left_out_by_their_instructions() {
    let list = |instruction: &str| {
        let mut command = binary();
        command.args(["conformance", "client", "--list", "--without", instruction]);
        output(command, PATIENCE)
    };
    let listed = String::from_utf8(list("cancel").stdout).unwrap();
    assert!(listed.contains("2/late-grant"), "{listed}");
    assert!(!listed.contains("withdrawn-call"), "{listed}");
    // Only a case of `--defaults` uses this one.
    assert_eq!(list("resign").status.code(), Some(0));
    assert_eq!(list("cancle").status.code(), Some(code::USAGE));
}

#[test]
fn the_cases_of_level_3_run_only_on_request() {
    for side in ["client", "server"] {
        let has_level_3 = |flags: &[&str]| {
            let mut command = binary();
            command.args(["conformance", side, "--list"]).args(flags);
            let listed = String::from_utf8(output(command, PATIENCE).stdout).unwrap();
            listed.lines().any(|line| line.starts_with("3/"))
        };
        assert!(!has_level_3(&[]) && has_level_3(&["--level", "3"]));
    }
}

#[test]
fn the_defaults_of_once_are_checked_only_on_request() {
    let list = |flags: &[&str]| {
        let (code, listed) = check(&[&["--list"], flags].concat(), Path::new("true"), PATIENCE);
        (code, listed.contains("3/defaults-at"))
    };
    assert_eq!(list(&["--level", "3"]), (Some(0), false));
    assert_eq!(list(&["--level", "3", "--defaults"]), (Some(0), true));
    assert_eq!(list(&["--case", "3/defaults-at"]), (Some(0), true));
    assert_eq!(list(&["--defaults"]), (Some(code::USAGE), false));
}

#[test]
fn cases_are_listed_and_an_unknown_one_is_refused() {
    let mut command = binary();
    command.args(["conformance", "client", "--list"]);
    let listed = output(command, PATIENCE);
    let listed = String::from_utf8_lossy(&listed.stdout);
    let line = listed.lines().find(|line| line.starts_with("late-grant "));
    let duty = "A grant that arrives after its call has ended is released.";
    assert!(line.is_some_and(|line| line.ends_with(duty)), "{listed}");
    let (code, _) = check(&["--case", "no-such-case"], Path::new("true"), PATIENCE);
    assert_eq!(code, Some(code::USAGE));
}
