//! `-c` of `lock` and `once`: a whole shell line runs under the lock, or not at all.

use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use super::{Running, client, code, lock, result_of, send};
use crate::harness::Server;
use crate::harness::process::{clean, is_alive, on_terminal, status_field};

/// Two processes that print their ids and the signal that ends them, and a step that must not run.
const PIPELINE: &str = r#"sh -c "$STAGE" left | sh -c "$STAGE" right; echo next step"#;

/// A stage dies of its signal. After one that only exits, bash takes Ctrl-C as handled.
const STAGE: &str = r#"
    for name in TERM INT; do
        trap "echo >&2; echo $0 got $name >&2; trap - $name; kill -s $name $$" $name
    done
    echo $0 is $$ >&2; while :; do sleep 0.05; done"#;

#[test]
fn a_host_that_skips_runs_no_part_of_the_line() {
    let (server, dir) = (Server::single(&[]), TempDir::new().unwrap());
    let line = "echo $TICKETING_RUN | cat >result && echo second step";
    for (words, printed) in [
        (["job", "-c", line], "second step\n"),
        (["-c", line, "job"], ""),
    ] {
        let mut once = client("once", &server.address, &["--id", "7"]);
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
    "./job |& cat",
    "[[ -e job ]] && echo there",
    "[ a == a ] && echo equal",
    "set -o pipefail; ./job | cat",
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
fn a_line_does_what_it_does_in_its_own_shell_whatever_the_users_is() {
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
        (&FOR_SH, "/bin/sh", "/bin/bash"),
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
fn a_line_that_may_rely_on_bash_gets_a_warning_where_dash_runs_it() {
    let server = Server::single(&[]);
    let is_dash = std::fs::canonicalize("/bin/sh").unwrap().ends_with("dash");
    let path = format!("{}:~/bin", std::env::var("PATH").unwrap());
    let (bash, dot) = (("SHELL", "/bin/bash"), ". /dev/null");
    for (id, variable, words, warns) in [
        ("dot", bash, &["-c", dot][..], true),
        // This host skips the run.
        ("dot", bash, &["-c", dot], false),
        ("env", ("BASH_ENV", "/dev/null"), &["-c", "true"], true),
        ("path", ("PATH", &path), &["-c", "true"], true),
        ("plain", bash, &["-c", "true ."], false),
        ("cron", ("SHELL", "/bin/sh"), &["-c", dot], false),
        ("syntax", bash, &["-c", ". /dev/null &>/dev/null"], false),
        ("bash", bash, &["--", "bash", "-c", dot], false),
        ("sh", bash, &["--", "sh", "-c", dot], false),
    ] {
        let mut once = client("once", &server.address, &["--id", id, "job"]);
        once.args(words).envs([bash, variable]);
        let (exit, _, error) = result_of(once);
        let edits = ["`-- bash -c`", "`-- sh -c`"].map(|edit| error.matches(edit).count());
        let expected = [usize::from(warns && is_dash); 2];
        assert_eq!((exit, edits), (0, expected), "{id}: {error}");
    }
}

#[test]
fn the_flag_is_read_only_before_a_command() {
    let server = Server::single(&[]);
    for (words, exit, said) in [
        (&["job", "-c", "exit 3 | exit 4"][..], 4, ""),
        (&["-c", "exit 3", "job", "--wait", "5"], 3, ""),
        (&["job", "sh", "-c", "exit $0", "5"], 5, ""),
        (&["job", "--", "sh", "-c", "exit 6"], 6, ""),
        (&["job", "test", "--command", "=", "-c"], 1, ""),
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
    let words = ["--id", "1", "--lease", "250", "job", "-c", &line];
    let detached = || client("once", address, &words);
    let typed = || {
        let once = format!("\"$0\" once --addrs {address} {}", words[..6].join(" "));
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
