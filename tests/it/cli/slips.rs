//! A slip in a shell line is refused or gets a warning, also without a terminal. The table of all
//! forms is in `src/cli/slips`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;

use super::{code, ran, result_of};
use crate::harness::Server;
use crate::harness::process::detached_shell;

/// A server, and a working directory with programs that print `ran`.
struct Host {
    server: Server,
    dir: TempDir,
}

impl Host {
    fn new() -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        fs::create_dir(dir.path().join("day=1")).expect("it is writable");
        for name in ["a.sh", "-x", "day=1/a.sh", "no-mode.sh"] {
            let path = dir.path().join(name);
            fs::write(&path, "#!/bin/sh\necho ran\n").expect("it is writable");
            let mode = if name == "no-mode.sh" { 0o644 } else { 0o755 };
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
        }
        let server = Server::single(&[]);
        Self { server, dir }
    }

    /// Runs a shell line, in which `$0` is the binary. Leaves out a single server's warning.
    fn run(&self, line: &str) -> (i32, String, String) {
        let mut shell = detached_shell(line);
        shell.current_dir(self.dir.path());
        shell.env("TICKETING_ADDRS", &self.server.address);
        let (code, out, error) = result_of(shell);
        let error = error.lines().filter(|line| !line.contains("single mode"));
        (code, out, error.collect())
    }
}

#[test]
fn a_line_that_cannot_be_correct_is_refused_and_uses_up_no_run() {
    let host = Host::new();
    for (rest, word) in [
        ("--forgett", "\"--forgett\""),
        ("\u{2013}wait 5 -- ./a.sh", "\"\u{2013}wait\""),
        ("-- \"$UNSET\" ./a.sh", "\"\""),
        ("-- DAY=1 ./a.sh", "\"DAY=1\""),
        ("--quiet true -- ./a.sh", "\"true\""),
        ("-c pg_dump -h db shop", "\"-h\""),
    ] {
        for call in ["once --id 1 --at-most-once", "lock"] {
            let (code, out, error) = host.run(&format!("\"$0\" {call} job {rest}"));
            assert_eq!((code, out.as_str()), (code::USAGE, ""), "{rest}: {error}");
            assert!(error.contains(word), "{rest}: {error}");
        }
    }
    let (_, grant, _) = ran("acquire", &host.server.address, "--output token job");
    assert_eq!(grant, "1\n", "nothing was granted before");
}

#[test]
fn a_doubtful_line_works_with_a_warning_also_on_a_host_that_skips() {
    let host = Host::new();
    for (line, word, outputs) in [
        ("once --id 1 $UNSET -- sh ./a.sh", "\"sh\"", ["ran\n", ""]),
        ("once --id $UNSET job -- sh ./a.sh", "\"sh\"", ["ran\n", ""]),
        ("once --id '$(V)' job ./a.sh", "\"$(V)\"", ["ran\n", ""]),
        ("lock '${KEY}' ./a.sh", "\"${KEY}\"", ["ran\n", "ran\n"]),
    ] {
        for expected in outputs {
            let (code, out, error) = host.run(&format!("\"$0\" {line}"));
            assert_eq!((code, out.as_str()), (0, expected), "{line}: {error}");
            assert!(error.contains("warning") && error.contains(word), "{error}");
        }
    }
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
    let host = Host::new();
    assert_eq!(host.run("\"$0\" once --id 1 job ./a.sh").0, 0);
    for (environment, program, can_start) in [
        ("", "./a.sh", true),
        ("", "./missing.sh", false),
        ("", "./no-mode.sh", false),
        ("", "./day=1", false),
        ("", "a.sh", false),
        ("PATH=/nowhere:", "a.sh", true),
        ("PATH=", "a.sh", true),
        ("PATH=/nowhere", "true", false),
        ("unset PATH;", "true", true),
        ("PATH=.", "-x", true),
        ("", "day=1/a.sh", true),
    ] {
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
