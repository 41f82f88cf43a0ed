//! A slip in a shell line is refused or gets a warning, also without a terminal. The table of all
//! forms is in `src/cli/slips`.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{code, ran, result_of};
use crate::harness::Server;
use crate::harness::process::detached_shell;

/// After this long, the command line gives up a lookup, and lets a slip pass.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

/// How often a case is tried on a machine that is too slow for its lookups.
const ATTEMPTS_MAX: usize = 10;

/// A server, and a working directory with programs that print `ran`.
pub(super) struct Host {
    server: Server,
    pub(super) dir: TempDir,
    /// True if the last line took so long that a lookup may have timed out.
    was_slow: Cell<bool>,
}

impl Host {
    pub(super) fn new() -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        fs::create_dir(dir.path().join("day=1")).expect("it is writable");
        for name in ["a.sh", "-x", "day=1/a.sh", "no-mode.sh"] {
            let path = dir.path().join(name);
            fs::write(&path, "#!/bin/sh\necho ran\n").expect("it is writable");
            let mode = if name == "no-mode.sh" { 0o644 } else { 0o755 };
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
        }
        let server = Server::single(&[]);
        Self {
            server,
            dir,
            was_slow: Cell::new(false),
        }
    }

    /// Returns a shell for a line, in which `$0` is the binary.
    pub(super) fn shell(&self, line: &str) -> Command {
        let mut shell = detached_shell(line);
        shell.current_dir(self.dir.path());
        shell.env("TICKETING_ADDRS", &self.server.address);
        shell
    }

    /// Runs such a line. Leaves out a single server's warning.
    pub(super) fn run(&self, line: &str) -> (i32, String, String) {
        let started = Instant::now();
        let (code, out, error) = result_of(self.shell(line));
        self.was_slow.set(started.elapsed() >= LOOKUP_TIME_MAX);
        let error = error.lines().filter(|line| !line.contains("single mode"));
        (code, out, error.collect())
    }
}

/// Runs a case whose message depends on a lookup. If it fails right after a slow line, it starts
/// again on a new host.
fn with_lookups(case: impl Fn(&Host)) {
    for attempt in 1.. {
        let host = Host::new();
        match catch_unwind(AssertUnwindSafe(|| case(&host))) {
            Ok(()) => return,
            Err(_) if host.was_slow.get() && attempt < ATTEMPTS_MAX => {}
            Err(panic) => resume_unwind(panic),
        }
    }
}

#[test]
fn a_line_that_cannot_be_correct_is_refused_and_uses_up_no_run() {
    for (rest, word) in [
        ("job --forgett", "\"--forgett\""),
        ("job \u{2013}wait 5 -- ./a.sh", "\"\u{2013}wait\""),
        ("job -- \"$UNSET\" ./a.sh", "\"\""),
        ("job -- DAY=1 ./a.sh", "\"DAY=1\""),
        ("job -- TZ=Europe/Berlin ./a.sh", "\"TZ=Europe/Berlin\""),
        ("job -- LONG=$(printf %0300d 0) ./a.sh", "\"LONG=0"),
        ("job -- -c true", "\"-c\" was read as the command"),
        ("-- job -c true", "\"-c\" was read as the command"),
        ("job --quiet true -- ./a.sh", "\"true\""),
        ("job -c pg_dump -h db shop", "\"-h\""),
    ] {
        with_lookups(|host| {
            for call in ["once --id 1 --at-most-once", "lock"] {
                let (code, out, error) = host.run(&format!("\"$0\" {call} {rest}"));
                assert_eq!((code, out.as_str()), (code::USAGE, ""), "{rest}: {error}");
                assert!(error.contains(word), "{rest}: {error}");
            }
            let (_, grant, _) = ran("acquire", &host.server.address, "--output token job");
            assert_eq!(grant, "1\n", "nothing was granted before");
        });
    }
}

#[test]
fn a_doubtful_line_works_with_a_warning_also_on_a_host_that_skips() {
    for (line, word, outputs) in [
        ("once --id 1 $UNSET -- sh ./a.sh", "\"sh\"", ["ran\n", ""]),
        ("once --id $UNSET job -- sh ./a.sh", "\"sh\"", ["ran\n", ""]),
        ("once --id '$(V)' job ./a.sh", "\"$(V)\"", ["ran\n", ""]),
        ("lock '${KEY}' ./a.sh", "\"${KEY}\"", ["ran\n", "ran\n"]),
    ] {
        with_lookups(|host| {
            for expected in outputs {
                let (code, out, error) = host.run(&format!("\"$0\" {line}"));
                assert_eq!((code, out.as_str()), (0, expected), "{line}: {error}");
                assert!(error.contains("warning") && error.contains(word), "{error}");
            }
        });
    }
}

#[test]
fn a_tool_that_was_replaced_by_true_runs_with_a_warning() {
    let host = Host::new();
    for (tool, expected) in [("true", 0), ("false", 1)] {
        let (code, _, error) = host.run(&format!("\"$0\" lock k --renew {tool} -n lib"));
        assert!(
            code == expected && error.contains("put `--` before it"),
            "{code}: {error}"
        );
        let (code, _, error) = host.run(&format!("\"$0\" lock k --renew -- {tool} -n lib"));
        assert_eq!((code, error.as_str()), (expected, ""));
    }
}

#[test]
fn the_commands_that_clean_up_after_a_doubtful_name_do_not_warn() {
    let host = Host::new();
    assert_eq!(host.run("\"$0\" once --id '$(V)' job ./a.sh").0, 0);
    let (code, _, error) = host.run("\"$0\" acquire --holder '$(POD)' --lease 1h held");
    assert!(
        code == 0 && error.contains("--holder \"$(POD)\""),
        "{error}"
    );
    for line in [
        "acquire --quiet --holder '$(POD)' held",
        "release --holder '$(POD)' held",
        "once --id '$(V)' job --show",
        "once --id '$(V)' job --forget",
    ] {
        let (code, _, error) = host.run(&format!("\"$0\" {line}"));
        assert_eq!((code, error.as_str()), (0, ""), "{line}");
    }
}

#[test]
fn a_host_that_skips_warns_exactly_if_it_could_not_start_the_command() {
    for (environment, program, can_start) in [
        ("", "./a.sh", true),
        ("", "./missing.sh", false),
        ("", "./no-mode.sh", false),
        ("", "./day=1", false),
        ("", "./a.sh/below", false),
        ("", "a.sh", false),
        ("PATH=/nowhere:", "a.sh", true),
        ("PATH=", "a.sh", true),
        ("PATH=/nowhere", "true", false),
        ("unset PATH;", "true", true),
        ("PATH=.", "-x", true),
        ("", "day=1/a.sh", true),
    ] {
        with_lookups(|host| {
            assert_eq!(host.run("\"$0\" once --id 1 job ./a.sh").0, 0);
            let (code, _, error) = host.run(&format!("{environment} \"$0\" lock job -- {program}"));
            assert_eq!(code == 0, can_start, "{environment} {program}: {error}");
            assert!(
                [0, 126, 127].contains(&code) && !error.contains("warning"),
                "{error}"
            );
            let skip = format!("{environment} \"$0\" once --id 1 job");
            let (code, out, error) = host.run(&format!("{skip} -- {program}"));
            assert_eq!((code, out.as_str()), (0, ""), "{error}");
            let has_warned = error.contains("could not have run it") && error.contains(program);
            assert_eq!(
                (has_warned, error.is_empty()),
                (!can_start, can_start),
                "{program}: {error}"
            );
            assert_eq!(host.run(&format!("{skip} -q -- {program}")).2, "");
        });
    }
}

#[test]
fn a_program_may_appear_during_the_wait() {
    let host = Host::new();
    let line = "token=$(\"$0\" acquire --lease 250 --output token job); mkfifo waiting; \
                \"$0\" lock --wait 200 job -- day=1/later.sh 2>waiting & exec 3<waiting; \
                read -r notice <&3; ln day=1/a.sh day=1/later.sh; \"$0\" release job $token; \
                wait $!";
    let (code, out, error) = host.run(line);
    assert!(code == 0 && out.contains("ran\n"), "{code}: {out} {error}");
}

#[test]
fn a_script_that_exists_and_is_not_found_gets_its_cause() {
    let host = Host::new();
    for (name, first_line, cause) in [
        ("dos.sh", r"#!/bin/sh\r", "Windows line ends"),
        ("my dos.sh", r"#! /bin/sh\r", "Windows line ends"),
        (
            "lost.py",
            r"#!\t/no/python -u",
            "interpreter \"/no/python\"",
        ),
        ("nested.sh", "#!./lost.py", "an interpreter or loader"),
    ] {
        // If this process wrote it, another test's fork could keep it open, and `exec` would fail.
        let write = format!("printf '{first_line}\\necho ran\\n' >'{name}' && chmod +x '{name}'");
        assert_eq!(host.run(&write).0, 0);
        for call in ["lock job -- ./", "once --id 1 job -- "] {
            let (code, out, error) = host.run(&format!("PATH=/nowhere:. \"$0\" {call}'{name}'"));
            assert_eq!((code, out.as_str()), (127, ""), "{error}");
            assert!(error.contains(cause) && !error.contains("-c"), "{error}");
        }
    }
    let (code, _, error) = host.run("\"$0\" lock job -- ./missing.sh");
    assert!(code == 127 && error.ends_with("(os error 2)"), "{error}");
}
