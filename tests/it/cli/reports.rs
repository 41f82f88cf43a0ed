//! Exit codes when standard output is a full disk or a closed pipe.

use std::fs::File;
use std::process::Stdio;

use crate::harness::process::binary;
use crate::harness::{Cluster, SETTLE, eventually};
use crate::recovery::await_ready;

const TOKEN: &str = "operator";

/// Runs a subcommand, and returns its exit code and standard error.
fn run(cluster: &Cluster, words: &str, stdout: impl Into<Stdio>) -> (Option<i32>, String) {
    let mut command = binary();
    command
        .args(words.split(' '))
        .current_dir(cluster.dir())
        .env("TICKETING_ADDRS", &cluster.nodes[0].address)
        .env("TICKETING_ADMIN_ADDRS", &cluster.nodes[0].admin)
        .env("TICKETING_ADMIN_TOKEN", TOKEN);
    let ended = command.stdout(stdout).output().expect("it starts");
    let errors = String::from_utf8_lossy(&ended.stderr).into_owned();
    (ended.status.code(), errors)
}

fn full_disk() -> File {
    File::options()
        .write(true)
        .open("/dev/full")
        .expect("Linux has it")
}

fn closed_pipe() -> Stdio {
    std::io::pipe().expect("a pipe can be made").1.into()
}

#[test]
fn a_report_fails_on_a_full_disk_but_a_change_does_not() {
    let mut cluster = Cluster::start_with(1, &["--admin-token", TOKEN]);
    await_ready(&cluster.nodes[0]);
    cluster.hold("job");
    // On a busy machine the node may miss the 2 s that a command allows it.
    let expect = |words: &str, stdout: &dyn Fn() -> Stdio, code: i32, error: &str| {
        eventually(&format!("`{words}` exits with {code}"), SETTLE, || {
            let (ended, errors) = run(&cluster, words, stdout());
            eprint!("{errors}");
            (ended == Some(code) && errors.contains(error)).then_some(())
        });
    };
    let full = || full_disk().into();
    expect("snapshot save backup", &full, 0, "");
    expect("once --id 1 --remember 1h run -- true", &full, 0, "");
    for report in [
        "jobs",
        "jobs --json",
        "status",
        "status --json",
        "locks",
        "history job",
        "inspect job",
        "members",
        "top",
        "config show",
        "snapshot inspect backup",
        "once --id 1 --show run",
        "lock --dry-run free -- true",
        "--version",
    ] {
        expect(report, &full, 1, "standard output: No space left on device");
        expect(report, &closed_pipe, 0, "");
    }
    let health = format!("health --admin {}", cluster.nodes[0].admin);
    expect(&health, &full, 0, "");
    expect("jobs --retire run --yes", &full, 0, "");
    expect("release --force job --reason test --yes", &full, 0, "");
}
