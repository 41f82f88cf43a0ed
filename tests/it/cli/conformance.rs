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
        .args(["build", "--locked", "--quiet", "--workspace"])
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
fn the_official_client_passes_every_case() {
    // Longer than one step of a case can take, so that the case says what was awaited.
    let (code, said) = check(&[], &adapter(), 3 * SETTLE);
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
    let (code, _) = check(&[], Path::new("/no/such/client"), PATIENCE);
    assert_eq!(code, Some(1));
}

#[test]
fn cases_are_listed_and_an_unknown_one_is_refused() {
    let mut command = binary();
    command.args(["conformance", "client", "--list"]);
    let listed = output(command, PATIENCE);
    assert!(String::from_utf8_lossy(&listed.stdout).contains("late-grant"));
    let (code, _) = check(&["--case", "no-such-case"], Path::new("true"), PATIENCE);
    assert_eq!(code, Some(code::USAGE));
}
