//! The machine's programs that `cargo test` uses.
//!
//! Inside a shell line, a missing program or option shows only as a timeout. So each is tried
//! once, as the tests use it, and a test that needs it fails at once with its name.

use std::process::Command;
use std::sync::LazyLock;

/// The programs that any shell line in a test may use.
pub(super) const OF_SHELL_LINES: [&str; 7] =
    ["bash", "find", "grep", "sed", "setsid", "sleep", "timeout"];

/// For each program, a line that succeeds if it has the options that the tests pass.
const TRIALS: [&str; 11] = [
    "bash -c :",
    "find /dev/null -perm /077",
    "git --version",
    "grep -q . /proc/self/stat",
    "gzip --version",
    "script --quiet --return --flush --command : /dev/null",
    "sed q /dev/null",
    "setsid -f -w true",
    "sleep 0.01",
    "tar --no-same-owner --version",
    "timeout 600 true",
];

static FAILURES: LazyLock<[Option<String>; TRIALS.len()]> = LazyLock::new(|| TRIALS.map(failure));

/// Panics unless all of these programs work.
#[track_caller]
pub(crate) fn require(programs: &[&str]) {
    for program in programs {
        let is_its = |line: &&str| line.split(' ').next() == Some(program);
        let index = TRIALS.iter().position(is_its).expect("it has a trial");
        if let Some(failure) = &FAILURES[index] {
            panic!("this test needs the program `{program}`, but {failure}");
        }
    }
}

fn failure(line: &str) -> Option<String> {
    let words = Vec::from_iter(line.split(' '));
    let mut trial = Command::new(words[0]);
    let cause = match trial.args(&words[1..]).env("SHELL", "/bin/sh").output() {
        Ok(ended) if ended.status.success() => return None,
        Ok(ended) => String::from_utf8_lossy(&ended.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    Some(format!("`{line}` fails: {cause}"))
}

#[test]
fn a_missing_program_or_option_is_named() {
    for line in ["no-such-program", "sleep --no-such-option"] {
        assert!(failure(line).is_some_and(|text| text.contains(line)));
    }
    assert_eq!(failure("true"), None);
}
