//! A slip in a shell line is refused before anything is locked. The table of all forms is in
//! `src/cli/slips.rs`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use client::{Client, Error, Once, Ticket};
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
        for name in ["a.sh", "-x", "day=1/a.sh"] {
            let path = dir.path().join(name);
            fs::write(&path, "#!/bin/sh\necho ran\n").expect("it is writable");
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is ours");
        }
        let server = Server::single(&[]);
        Self { server, dir }
    }

    /// Returns a shell for a line, in which `$0` is the binary.
    fn shell(&self, line: &str) -> Command {
        let mut shell = detached_shell(line);
        shell.current_dir(self.dir.path());
        shell.env("TICKETING_ADDRS", &self.server.address);
        shell
    }

    /// Runs such a line. Leaves out a single server's warning.
    fn run(&self, line: &str) -> (i32, String, String) {
        let (code, out, error) = result_of(self.shell(line));
        let error = error.lines().filter(|line| !line.contains("single mode"));
        (code, out, error.collect())
    }
}

#[test]
fn a_slip_is_refused_and_uses_up_no_run() {
    let host = Host::new();
    for (rest, word) in [
        ("job ./a.sh 'a b'", "must follow `--`"),
        ("job --wiat", "write --wait"),
        ("job \u{2013}wait 5 -- ./a.sh", "write --wait"),
        ("job -- \"$UNSET\" ./a.sh", "is blank"),
        ("job -- DAY=1 ./a.sh", "NAME=value"),
        ("job -- TZ=Europe/Berlin ./a.sh", "NAME=value"),
        ("job -- -c true", "begins with a dash"),
        ("-100123 -- ./a.sh", "`-- KEY -- COMMAND`"),
        ("-- -100123 ./a.sh", "`-- KEY -- COMMAND`"),
        ("-- job -c true", "no key stands before `--`"),
        ("$UNSET -- sh ./a.sh", "Is a variable unset?"),
        ("--label $UNSET job -- sh ./a.sh", "Is a variable unset?"),
        ("job --quiet true ./a.sh", "Write only --quiet"),
        ("job --quiet true -- ./a.sh", "Write only --quiet"),
        ("--quiet true -- ./a.sh", "Write only --quiet"),
        ("job -c pg_dump -h db shop", "\"-h\""),
        ("job -c df -h", "\"-h\""),
        ("job --once -- ./a.sh", "begins with a dash"),
    ] {
        for call in ["once --id 1 --remember 1d --at-most-once", "lock"] {
            let (code, out, error) = host.run(&format!("\"$0\" {call} {rest}"));
            assert_eq!((code, out.as_str()), (code::USAGE, ""), "{rest}: {error}");
            assert!(error.contains(word), "{rest}: {error}");
        }
    }
    let (_, grant, _) = ran("acquire", &host.server.address, "--output token job");
    assert_eq!(grant, "1\n", "nothing was granted before");
}

#[test]
fn no_message_shows_a_password_in_the_command() {
    let host = Host::new();
    for rest in [
        "job -c 'mysql -phunter2 | gzip'",
        "job -c 'mysql -phunter2 &'",
        "job -c mysql -phunter2",
        "job mysql -phunter2",
        "$UNSET mysql hunter2",
        "job -- PGPASSWORD=hunter2 psql",
        "$UNSET -- PGPASSWORD=hunter2 psql",
        "job -- $UNSET -phunter2",
        "job $UNSET --password=hunter2",
        "--password=hunter2 job -- mysql",
        "job -- 'mysql -phunter2'",
        "job --dry-run -- 'mysql -phunter2'",
    ] {
        for call in ["once --id 1 --remember 1d", "lock"] {
            let (code, out, error) = host.run(&format!("\"$0\" {call} {rest}"));
            assert!(code != 0 && !error.is_empty(), "{rest}");
            assert!(!(out + &error).contains("hunter2"), "{rest}: {error}");
        }
    }
}

#[test]
fn a_line_that_only_resembles_a_slip_runs_in_silence() {
    let host = Host::new();
    for (rest, printed) in [
        ("job --renew -- true", ""),
        ("job --label true -- ./a.sh -h --renew true", "ran\n"),
        ("job -- ./-x", "ran\n"),
        ("job -- ./day=1/a.sh", "ran\n"),
        ("sh -- ./a.sh", "ran\n"),
        ("-c ./a.sh -- -job", "ran\n"),
        ("-- -100123 -- printenv -- TICKETING_KEY", "-100123\n"),
        (
            "'{user}:42' --also 'Outer$Inner' --also 'HOST$' -- ./a.sh",
            "ran\n",
        ),
        (
            "'\"public\".\"users\"' --label '$USER' -- ./a.sh '${X}'",
            "ran\n",
        ),
    ] {
        let ended = host.run(&format!("\"$0\" lock {rest}"));
        assert_eq!(ended, (0, printed.into(), String::new()), "{rest}");
    }
}

#[test]
fn an_unexpanded_or_quoted_name_is_refused() {
    let host = Host::new();
    for name in [
        "$(RELEASE)",
        "v${N}",
        "{{.Values.key}}",
        "db_$env",
        "v$VERSION",
        "%BUILD_ID%",
        "fn:$LATEST",
        "\"k\"",
        "\u{201c}k\u{201d}",
    ] {
        for line in [
            "once -q --id NAME --remember 1d job -- ./a.sh",
            "once --per 1d NAME -- ./a.sh",
            "lock NAME -- ./a.sh",
            "lock job --also NAME -- ./a.sh",
            "acquire NAME",
            "acquire --holder NAME --lease 1h job",
        ] {
            let line = line.replace("NAME", &format!("'{name}'"));
            let (code, out, error) = host.run(&format!("\"$0\" {line}"));
            assert_eq!((code, out.as_str()), (code::USAGE, ""), "{line}: {error}");
            let is_helpful = error.contains(&format!("{name:?}")) && error.contains("--literal");
            assert!(is_helpful, "{line}: {error}");
        }
    }
}

#[test]
fn a_real_name_that_looks_unexpanded_is_accepted_as_literal() {
    let host = Host::new();
    for (line, exit) in [
        ("once --id 'v$N_1' --remember 1d '$SYS/broker' -- ./a.sh", 0),
        ("lock 'fn:$LATEST' --also '\"k\"' -- ./a.sh", 0),
        ("acquire --holder '$me' --lease 1h 'hub/$Default/0'", 0),
        ("renew --holder '$me' 'hub/$Default/0'", 0),
        ("release --holder '$me' 'hub/$Default/0' && echo done", 0),
        ("lock 'job\u{200b}' -- ./a.sh", code::USAGE),
    ] {
        let (code, out, error) =
            host.run(&format!("\"$0\" {}", line.replacen(' ', " --literal ", 1)));
        assert_eq!((code, out.is_empty()), (exit, exit != 0), "{line}: {error}");
    }
}

#[tokio::test]
async fn the_commands_that_clean_up_take_such_a_name() {
    let (host, hour) = (Host::new(), Duration::from_secs(3600));
    let client = Client::builder().addresses([&host.server.address]);
    let client = client.build().expect("the address is valid");
    let held = client.acquire_sticky("$KEY", "$(POD)", hour).await;
    held.expect("it is free");
    let work = async |_: &Ticket| Ok::<_, Error>(());
    let done = client.once("$JOB", Once::id("$(V)").remember(hour), work);
    done.await.expect("it runs");
    let inspect = format!("inspect --admin {} '$KEY'", host.server.admin);
    for line in [
        &inspect,
        "renew --holder '$(POD)' '$KEY'",
        "release --holder '$(POD)' '$KEY'",
        "once --id '$(V)' '$JOB' --show",
        "once --id '$(V)' '$JOB' --forget",
    ] {
        let (code, _, error) = host.run(&format!("\"$0\" {line}"));
        assert_eq!((code, error.as_str()), (0, ""), "{line}");
    }
}

#[test]
fn a_program_may_appear_during_the_wait() {
    let host = Host::new();
    let line = "token=$(\"$0\" acquire --lease 250 --output token job); mkfifo waiting; \
                \"$0\" lock --wait 200 job -- ./day=1/later.sh 2>waiting & exec 3<waiting; \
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
        for call in ["lock job -- ./", "once --id 1 --remember 1d job -- "] {
            let (code, out, error) = host.run(&format!("PATH=/nowhere:. \"$0\" {call}'{name}'"));
            assert_eq!((code, out.as_str()), (127, ""), "{error}");
            assert!(error.contains(cause) && !error.contains("-c"), "{error}");
        }
    }
    let (code, _, error) = host.run("\"$0\" lock job -- ./missing.sh");
    assert!(code == 127 && error.ends_with("(os error 2)"), "{error}");
}
