//! `-c` of `lock` and `once`: a whole shell line runs under the lock, or not at all.

use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use super::{Running, client, code, lock, result_of, send};
use crate::harness::Server;
use crate::harness::process::{clean, detached_shell, is_alive, on_terminal, status_field};

/// Two processes that print their ids and the signal that ends them, and a step that must not run.
const PIPELINE: &str =
    r#"set -o pipefail; sh -c "$STAGE" left | sh -c "$STAGE" right; echo next step"#;

/// A stage dies of its signal. After one that only exits, bash takes Ctrl-C as handled.
const STAGE: &str = r#"
    for name in TERM INT; do
        trap "echo >&2; echo $0 got $name >&2; trap - $name; kill -s $name $$" $name
    done
    echo $0 is $$ >&2; while :; do sleep 0.05; done"#;

#[test]
fn a_host_that_skips_runs_no_part_of_the_line() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    let line = "set -o pipefail; echo $TICKETING_RUN | cat >result && echo second step";
    for (words, printed) in [
        (["job", "-c", line], "second step\n"),
        (["-c", line, "job"], ""),
    ] {
        let mut once = client("once", &server.address, &["--id", "7", "--remember=1d"]);
        once.args(words).current_dir(&dir);
        let (exit, out, _) = result_of(once);
        let result = std::fs::read_to_string(dir.path().join("result")).unwrap();
        assert_eq!((exit, &*out, &*result), (0, printed, "7\n"));
    }
}

/// Lines for bash. Each ends differently under dash.
const FOR_BASH: [&str; 9] = [
    "source ./activate && ./job &>>log",
    "./job &>/dev/null",
    "./job >& log",
    "set +o pipefail; ./job |& cat",
    "[[ -e job ]] && echo there",
    "[ a == a ] && echo equal",
    r"set -o pipefail; source ./activate; ./job | cat; echo 'a\nb'",
    "echo ${RANDOM:+set} $((RANDOM * 0 + 10#08)) {a,b}",
    "cat <(./job) <<<text",
];

/// Lines for `/bin/sh`, in which bash's syntax is only text. bash would print a backslash.
const FOR_SH: [&str; 3] = [
    r"echo 'a\nb'",
    r#"echo 'job &>log\n' "source [[\n" source"#,
    r"./job >log 2>&1; echo 'a\nb' # &>log",
];

#[test]
fn a_line_does_what_it_does_in_its_own_shell() {
    let server = Server::single(&[]);
    let observe = |mut command: Command| {
        let dir = TempDir::new().unwrap();
        let job = "#!/bin/sh\necho out $VENV; echo error >&2; exit 3\n";
        std::fs::write(dir.path().join("activate"), "export VENV=on").unwrap();
        // Another process writes it, so that no child of this one inherits it open for writing.
        let mut write = Command::new("sh");
        write.args(["-c", "printf %s \"$0\" >job && chmod +x job", job]);
        assert!(write.current_dir(&dir).status().unwrap().success());
        command.current_dir(&dir);
        let ended = result_of(command);
        (ended, std::fs::read_to_string(dir.path().join("log")).ok())
    };
    for (lines, shell, users) in [
        (&FOR_BASH[..], "bash", "/usr/sbin/nologin"),
        (&FOR_SH, "/bin/sh", "/usr/bin/fish"),
        (&FOR_SH, "bash", "/bin/bash"),
    ] {
        for line in lines {
            let mut direct = clean(Command::new(shell));
            direct.args(["-c", line]);
            let mut wrapped = lock(&server.address, &["job", "-c", line]);
            wrapped.env("SHELL", users);
            assert_eq!(observe(wrapped), observe(direct), "{line}");
        }
    }
}

#[test]
fn with_bash_as_the_users_shell_a_file_of_settings_is_read_by_bash() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    let settings = "MODE=dry; [[ -e settings ]] && MODE=real\n";
    std::fs::write(dir.path().join("settings"), settings).unwrap();
    for shell in ["/bin/bash", "/only/outside/the/container/bash"] {
        let mut command = lock(&server.address, &["job", "-c", ". ./settings; echo $MODE"]);
        command.env("SHELL", shell).current_dir(&dir);
        assert_eq!(result_of(command), (0, "real\n".into(), String::new()));
    }
}

#[test]
fn a_line_that_would_hide_a_failure_is_refused_and_its_neighbours_run_in_silence() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    let backup = dir.path().join("dump");
    std::fs::write(&backup, "good").unwrap();
    let run = |words: &[&str]| {
        let mut command = lock(&server.address, &[&["job"], words].concat());
        command.current_dir(&dir);
        result_of(command)
    };
    let pipe = ["Begin it with `set -o pipefail;`", "`set +o pipefail;`"];
    let early = ["Begin it with `set +o pipefail;`", "`set -o pipefail;`"];
    let deep = format!("{}false | cat >dump{}", "( ".repeat(65), " )".repeat(65));
    for (line, advice) in [
        ("false | cat >new && mv new dump", pipe),
        (
            "source /dev/null; false |& cat >dump # set -o pipefail",
            pipe,
        ),
        ("echo \"$(false | cat)\" >dump", pipe),
        ("sleep 0.1 >dump &", ["`wait $!`", "`setsid -f`"]),
        ("if yes | grep -q y; then :>dump; fi", early),
        ("yes | head -1 >dump", early),
        (
            "set -o pipefail; yes | grep -q y || :>dump",
            ["`set +o pipefail;`, and keep other options", "`>/dev/null`"],
        ),
        (&deep, ["64 levels", "`-- sh -c`"]),
    ] {
        let (exit, _, error) = run(&["-c", line]);
        assert_eq!(exit, code::USAGE, "{line}: {error}");
        assert!(advice.iter().all(|it| error.contains(it)), "{error}");
        let names_bash = error.contains("runs the line with bash");
        assert_eq!(names_bash, [pipe, early].contains(&advice), "{error}");
    }
    for (line, exit) in [
        ("set -euo pipefail; false | cat >new && mv new dump", 1),
        ("set +o pipefail; false | cat", 0),
        ("false || true", 0),
        ("false; true", 0),
        ("true 'a | b' \"a | b &\"", 0),
        ("case b in a|b) exit 3;; esac", 3),
        ("ssh() { :; }; ssh host 'a | b'", 0),
        ("true & true & wait", 0),
        ("(exit 3) & wait $!", 3),
        ("/usr/bin/setsid true &", 0),
        ("set +o pipefail; yes | grep -q y", 0),
        ("set -o pipefail; seq 100000 | grep 1 >/dev/null", 0),
        ("set -o pipefail; grep -q good dump && false | cat", 1),
        (&format!("{}exit 4{}", "( ".repeat(64), " )".repeat(64)), 4),
    ] {
        assert_eq!(
            run(&["-c", line]),
            (exit, String::new(), String::new()),
            "{line}"
        );
    }
    assert_eq!(run(&["--", "sh", "-c", "false | cat"]).0, 0);
    assert_eq!(std::fs::read_to_string(backup).unwrap(), "good");
}

#[test]
fn with_pipefail_a_line_runs_as_in_bash_and_the_other_prefix_changes_nothing() {
    let server = Server::single(&[]);
    let lines = include_str!("lines_with_pipes.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let (_, _, refusal) = result_of(lock(&server.address, &["job", "-c", line]));
        let advised = refusal.split('`').nth(1).expect(line);
        let mut cases = vec![
            ("set +o pipefail;", "/bin/sh", "/bin/sh"),
            (advised, "/bin/bash", "/bin/bash"),
        ];
        if advised == "set -o pipefail;" {
            cases.push((advised, "/bin/sh", "/bin/bash"));
        }
        for (prefix, users, shell) in cases {
            let observe = |mut command: Command| {
                let dir = TempDir::new().unwrap();
                command.env("SHELL", users).current_dir(&dir);
                let (exit, out, _) = result_of(command);
                (exit, out)
            };
            let mut direct = clean(Command::new(shell));
            direct.args(["-c", line]);
            let line = format!("{prefix} {line}");
            let wrapped = lock(&server.address, &["job", "-c", &line]);
            assert_eq!(observe(wrapped), observe(direct), "{users}: {line}");
        }
    }
}

#[test]
fn a_line_with_pipefail_passes_data_unchanged_and_reads_settings_for_bash() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    let json = r#"{"text": "a\nb\\c"}"#;
    let settings = format!("[[ -e settings ]] && JSON='{json}'\n");
    std::fs::write(dir.path().join("settings"), settings).unwrap();
    for options in [
        "set -o pipefail",
        "set -euo pipefail",
        "set -e; set +o pipefail",
    ] {
        for reader in ["cat", r"tr -d '\r'", "\\\n cat"] {
            let line = format!(r#"{options}; . ./settings; echo "$JSON" | {reader}"#);
            let mut command = lock(&server.address, &["job", "-c", &line]);
            command.env("SHELL", "/bin/sh").current_dir(&dir);
            let expected = (0, format!("{json}\n"), String::new());
            assert_eq!(result_of(command), expected, "{line}");
        }
    }
}

#[test]
fn the_longest_line_is_scanned_quickly() {
    let server = Server::single(&[]);
    let definitions = String::from_iter((0..9_000).map(|n| format!("v{n:04}= ")));
    for (start, repeated) in [
        ("[[", " a"),
        ("set", " a"),
        ("set", " -o a"),
        ("a | grep", " -q"),
        (&definitions, ";$UID"),
        ("", "(('('));"),
    ] {
        // Linux passes at most 128 KiB in one argument.
        let count = (130_000 - start.len()) / repeated.len();
        let line = format!("a | b; {start}{}", repeated.repeat(count));
        // The limit is on processor time, which a busy host does not stretch.
        let mut command = detached_shell(r#"ulimit -t 2; "$0" lock job -c "$1""#);
        command.arg(line).env("TICKETING_ADDRS", &server.address);
        let (exit, _, error) = result_of(command);
        assert_eq!(exit, code::USAGE, "{start:.9}{repeated}: {error}");
    }
}

#[test]
fn the_flag_is_read_only_before_a_command() {
    let server = Server::single(&[]);
    for (words, exit, said) in [
        (&["job", "-c", "exit 4"][..], 4, ""),
        (&["-c", "exit 3", "job", "--wait", "5"], 3, ""),
        (&["job", "--", "sh", "-c", "exit $0", "5"], 5, ""),
        (&["job", "--", "sh", "-c", "exit 6"], 6, ""),
        (&["job", "--", "test", "--command", "=", "-c"], 1, ""),
        (&["job", "--", "true | true"], 127, "pass it with -c"),
        (&["job", "-c", "echo", "unquoted"], code::USAGE, "cannot be"),
        (&["job", "-c", " "], code::USAGE, "empty"),
    ] {
        let ended = result_of(lock(&server.address, words));
        assert!(
            ended.0 == exit && ended.2.contains(said),
            "{words:?}: {ended:?}"
        );
    }
    let forget = ["--id", "1", "--forget", "job", "-c", "true"];
    let ended = result_of(client("once", &server.address, &forget));
    assert_eq!(ended.0, code::USAGE, "{ended:?}");
}

/// Starts [`PIPELINE`], lets `stop` end it, and expects both stages to get `signal`.
fn check_stops(mut command: Command, stop: fn(&mut Running), signal: &str, exit: i32) {
    command.env("STAGE", STAGE);
    let mut running = Running::start(command);
    let stages = ["left is ", "right is "].map(|word| running.pid(word));
    stop(&mut running);
    assert_eq!(running.code(), exit);
    assert_eq!(stages.map(is_alive), [false; 2]);
    for stage in ["left", "right"] {
        assert_eq!(running.said(&format!("{stage} got ")), signal);
    }
    assert!(!running.process.log().contains("next step"));
}

/// Ends the lock from outside, which stops the command as the end of its lease does.
fn take_the_lock_away(running: &mut Running) {
    let release = running.said("release with ");
    let [address, key, token] = Vec::from_iter(release.split(' '))[..] else {
        panic!("{release}");
    };
    assert_eq!(result_of(client("release", address, &[key, token])).0, 0);
}

#[test]
fn signals_and_a_stop_reach_the_whole_pipeline_with_and_without_a_terminal() {
    let server = Server::single(&[]);
    let address = &server.address;
    let line = format!(
        "echo release with {address} $TICKETING_KEY $TICKETING_TOKEN; echo supervisor $PPID; \
         {PIPELINE}"
    );
    let words = [
        "--id",
        "1",
        "--remember=1d",
        "--lease",
        "250",
        "job",
        "-c",
        &line,
    ];
    let detached = || client("once", address, &words);
    let typed = || {
        let once = format!("\"$0\" once --addrs {address} {}", words[..7].join(" "));
        let mut typed = on_terminal(&format!("{once} \"$JOB\""));
        typed.env("JOB", &line);
        typed
    };
    let terminate = |running: &mut Running| {
        let once = status_field(running.pid("supervisor "), "PPid:");
        send(once.parse().unwrap(), Signal::TERM);
    };
    let ctrl_c = |running: &mut Running| running.process.type_in("\u{3}");
    check_stops(detached(), terminate, "TERM", 143);
    check_stops(typed(), terminate, "TERM", 143);
    check_stops(typed(), ctrl_c, "INT", 130);
    check_stops(detached(), take_the_lock_away, "TERM", code::LEASE_OVER);
    check_stops(typed(), take_the_lock_away, "TERM", code::LEASE_OVER);
}
