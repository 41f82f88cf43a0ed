//! `--dry-run` of `lock` and `once` gets the refusal of the real call, and changes nothing.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Command;

use tempfile::TempDir;

use super::signals::Silent;
use super::{Running, client, code, ran, result_of};
use crate::harness::Server;
use crate::harness::process::detached;

const IDENTITIES: &str = r#"
    [[identity]]
    name = "app"
    tokens = ["the-token-of-the-app"]
    prefixes = ["app/"]
    rights = ["acquire", "release"]
    max_hold_seconds = 100

    [[identity]]
    name = "hoarder"
    tokens = ["the-token-without-release"]
    prefixes = [""]
    rights = ["acquire"]
"#;

fn call(server: &Server, line: &str) -> Command {
    let words = Vec::from_iter(line.split(' '));
    client(words[0], &server.address, &words[1..])
}

#[test]
fn it_names_the_run_and_the_shell_and_leaves_no_trace() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    for (line, printed) in [
        (
            "once --id=7 --remember=1d --at-most-once job -c >ran",
            "run job@7\nshell /bin/sh\n",
        ),
        (
            "once --id=7 --remember=1d job -- touch ran",
            "run job@7\nshell none\n",
        ),
        (
            "lock job --also=other -c :&>ran",
            "key job\nshell /bin/bash\n",
        ),
    ] {
        let mut command = call(&server, &line.replacen(' ', " --dry-run ", 1));
        command.env_remove("SHELL").current_dir(&dir);
        assert_eq!(result_of(command), (0, printed.into(), String::new()));
    }
    assert!(!dir.path().join("ran").exists());
    let mut jobs = detached();
    jobs.args(["jobs", "--json", "--admin", &server.admin]);
    let (exit, jobs, _) = result_of(jobs);
    assert!(exit == 0 && !jobs.contains("\"job\""), "{jobs}");
    let (_, token, _) = ran("acquire", &server.address, "--lease=250 --output token job");
    assert_eq!(token, "1\n", "nothing was granted before");
    // A holder is no refusal, so there is no wait for it.
    let held = ran(
        "lock",
        &server.address,
        "--dry-run --wait=forever job -- true",
    );
    assert_eq!(held.0, 0);
}

#[test]
fn it_has_the_exit_code_of_the_real_call() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("identities");
    fs::write(&file, IDENTITIES).unwrap();
    let flags = [
        "--allow-readable-secrets=true",
        "--identities-file",
        file.to_str().unwrap(),
    ];
    let mut server = Server::single(&flags);
    let check = |server: &Server, token: &str, line: &str, exit: i32| {
        for flag in [" --dry-run ", " "] {
            let mut command = call(server, &line.replacen(' ', flag, 1));
            command.env("TICKETING_AUTH_TOKEN", token).current_dir(&dir);
            let (code, _, error) = result_of(command);
            assert_eq!(code, exit, "{line} with{flag}: {error}");
        }
    };
    let token = "the-token-of-the-app";
    for (line, exit) in [
        ("lock app/a -- true", 0),
        ("once --id=1 --remember=250 app/a -- true", 0),
        ("once --id=1 app/a -- true", code::USAGE),
        ("once --per=1d app/a -c true|true", code::USAGE),
        ("lock --no-retry --wait=5m app/a -- true", code::USAGE),
        ("lock app/$A -- true", code::USAGE),
        ("lock app/a --also=other -- true", code::NOT_ALLOWED),
        ("lock --lease=101 app/a -- true", code::NOT_ALLOWED),
        (
            "once --id=2 --remember=251 app/a -- true",
            code::NOT_ALLOWED,
        ),
        ("lock app/a -- ./identities", 126),
        ("once --id=3 --remember=250 app/a -- no-such-program", 127),
    ] {
        check(&server, token, line, exit);
    }
    check(&server, "wrong", "lock app/a -- true", code::NOT_ALLOWED);

    let hoarder = "the-token-without-release";
    check(&server, hoarder, "lock b -- true", code::LOCK_LOST);
    // The real call fails only on a later host, which finds the key still held after a skip.
    let mut once = call(&server, "once --dry-run --id=1 --remember=250 c -- true");
    once.env("TICKETING_AUTH_TOKEN", hoarder);
    let (exit, _, error) = result_of(once);
    assert!(exit == code::NOT_ALLOWED && error.contains("right `release`"));

    server.kill();
    check(
        &server,
        token,
        "lock --wait=0 app/a -- true",
        code::NO_SERVER,
    );
    server.set_variable("ALLOW_VOLATILE_STATE", "false");
    server.start();
    check(&server, token, "lock app/a -- true", 0);
    let run = "once --id=4 --remember=250 app/a -- true";
    check(&server, token, run, code::NO_SERVER);
}

#[test]
fn it_finds_a_syntax_error_and_neither_runs_nor_quotes_the_line() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    let long = format!("fi hunter2\n{}", ": ".repeat(60_000));
    for (line, exit) in [
        ("echo 'hunter2", 2),
        (":>ran\nsource /dev/null; if hunter2; fi", 2),
        ("set +o pipefail; echo \"hunter2 | cat", 2),
        ("shopt -s extglob; : !(hunter2)", 2),
        (&long, 2),
        (":>ran; echo \"it's\" # it's", 0),
        ("set +o pipefail; :>ran | cat", 0),
        ("set -o pipefail; files=(a b); cat <(:>ran) | cat", 0),
        ("shopt -s extglob\n: !(a) >ran", 0),
    ] {
        let run = |call: &str, flags: &[&str]| {
            let mut command = client(call, &server.address, flags);
            command.args(["job", "-c", line]).current_dir(&dir);
            result_of(command)
        };
        let once = run("once", &["--dry-run", "--per=1d"]);
        for (code, out, error) in [once, run("lock", &["--dry-run"])] {
            let found = (code, error.contains("syntax error"));
            assert_eq!(found, (exit, exit != 0), "{line:.50}: {error}");
            assert!(!(out + &error).contains("hunter2"), "{error}");
        }
        assert!(!dir.path().join("ran").exists(), "{line:.50}");
        assert_eq!(run("lock", &[]).0, exit, "{line:.50}");
        let _ = fs::remove_file(dir.path().join("ran"));
    }
}

#[test]
fn at_level_1_it_passes_only_a_plain_lock() {
    for (flag, exit) in [("--quiet", 0), ("--shared", code::NO_SERVER)] {
        let server = Silent::new();
        let words = ["--dry-run", flag, "job", "--", "true"];
        let mut running = Running::start(client("lock", &server.address(), &words));
        // The client asks whether this node leads, with a release of token 0.
        let (mut stream, mut probe) = (server.accept(), Vec::new());
        BufReader::new(&stream)
            .read_until(b'\n', &mut probe)
            .unwrap();
        probe[0] = b'N';
        stream.write_all(&probe).unwrap();
        assert_eq!(running.code(), exit, "{flag}");
    }
}
