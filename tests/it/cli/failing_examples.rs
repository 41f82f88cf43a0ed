//! The examples of the help, CLI.md and HTTP.md, when their work fails and when no server is there.
//! Each must fail with a message, and leave the previous result alone.

use std::collections::BTreeSet;
use std::fs;

use tempfile::TempDir;

use super::examples::blocks;
use super::{code, result_of};
use crate::harness::process::detached_shell;
use crate::harness::{Server, avoid_ticks};

const HELP: &str = include_str!("../../../src/cli/tools/reference/examples.txt");
const CLI: &str = include_str!("../../../docs/reference/CLI.md");
const HTTP: &str = include_str!("../../../docs/reference/HTTP.md");

/// Nothing listens there.
const NOWHERE: &str = "127.0.0.1:1";

/// The programs that do the examples' work.
const WORK: &str = "dump pg_dump build send deploy.sh import.sh migrate.sh report.sh transfer.sh";

/// The files in which examples keep their results.
const RESULTS: [&str; 2] = ["db", "shop.dump"];

/// Returns the examples that acquire a lock, without their lines that start no work.
fn examples() -> Vec<String> {
    let all = HELP.lines().map(str::to_owned).chain(blocks(CLI));
    let acquires = |line: &str| {
        let starts = ["ticketing lock ", "ticketing once ", "ticketing acquire "];
        starts.iter().any(|start| line.contains(start)) && !is_for_operators(line)
    };
    let kept = all.filter(|text| text.lines().any(acquires)).map(|text| {
        let lines = text.lines().filter(|line| !is_for_operators(line));
        Vec::from_iter(lines).join("\n")
    });
    kept.collect()
}

fn is_for_operators(line: &str) -> bool {
    let flags = ["--show", "--forget", "--dry-run"];
    flags.iter().any(|flag| line.contains(flag))
}

/// Runs `script` where all work fails. Returns its exit code and its messages.
fn run(script: &str, address: &str) -> (i32, String) {
    let dir = TempDir::new().expect("it can be made");
    let read = |name| fs::read_to_string(dir.path().join(name)).expect("the test wrote it");
    let (results, script) = (RESULTS.join(" "), script.replace("/mnt/backups", "."));
    let mut shell = detached_shell(&format!(
        r#"for name in {results}; do printf good >$name; done
        for name in {WORK}; do echo 'echo half; echo $0 failed >&2; exit 3' >$name; done
        chmod +x {WORK}; ln -s "$0" ticketing; PATH=$PWD:$PATH TMPDIR=$PWD; export TMPDIR
        {script}"#
    ));
    shell.current_dir(&dir);
    shell.envs([("TICKETING_ADDRS", address), ("no_proxy", "*")]);
    let (exit, _, error) = result_of(shell);
    assert_eq!(RESULTS.map(read), ["good"; 2], "{script}");
    (exit, error)
}

#[test]
fn work_that_fails_is_reported_and_leaves_the_last_result() {
    let server = Server::single(&[]);
    let mut failed = BTreeSet::new();
    for (index, example) in examples().into_iter().enumerate() {
        if !WORK.split(' ').any(|program| example.contains(program)) {
            continue;
        }
        // With an id of its own, no example skips or waits for a tick.
        let (id, daily) = (
            format!("--id {index} --remember 1d"),
            "--schedule @daily --tz UTC",
        );
        let example = example
            .replace("--schedule '30 1 * * *' --tz Europe/Berlin", &id)
            .replace(daily, &id)
            .replace("--hold-at-least 60", "--hold-at-least 1");
        let (exit, error) = run(&example, &server.address);
        let programs = error.lines().filter_map(|it| it.strip_suffix(" failed"));
        let programs = Vec::from_iter(programs.filter_map(|path| path.rsplit('/').next()));
        assert!(exit == 3 && programs.len() == 1, "{example}\n{error}");
        failed.insert(programs[0].to_owned());
    }
    let expected = WORK.split(' ').filter(|program| *program != "send");
    assert_eq!(failed, expected.map(str::to_owned).collect());
}

#[test]
fn without_a_server_no_work_starts_and_the_failure_names_the_address() {
    avoid_ticks();
    let check = |example: String| {
        // By default a scheduled job waits until its next tick, and cron sends no mail before.
        let is_bounded = !example.contains("--schedule") || example.contains("--wait 3h");
        assert!(is_bounded, "{example}");
        let mut words = Vec::from_iter(example.split(' '));
        if let Some(at) = words.iter().position(|word| *word == "--wait") {
            words.drain(at..at + 2);
        }
        let mut script = words.join(" ");
        for subcommand in ["lock", "once", "acquire"] {
            let start = format!("ticketing {subcommand} ");
            script = script.replace(&start, &format!("{start}--wait 1 "));
        }
        let (exit, error) = run(&script, NOWHERE);
        assert_eq!(exit, code::NO_SERVER, "{script}\n{error}");
        assert!(
            error.matches(NOWHERE).count() == 1 && !error.contains(" failed\n"),
            "{script}\n{error}"
        );
    };
    std::thread::scope(|scope| {
        for example in examples() {
            scope.spawn(|| check(example));
        }
    });
}

#[test]
#[ignore = "needs curl"]
fn without_a_server_a_script_with_curl_stops_before_its_work() {
    for block in blocks(HTTP) {
        let script = block.replace("127.0.0.1:8225", NOWHERE) + "\n./deploy.sh";
        let (exit, error) = run(&script, NOWHERE);
        let is_stopped = error.starts_with("curl: ") && !error.contains("deploy.sh");
        assert!(exit != 0 && is_stopped, "{script}\n{error}");
    }
}
