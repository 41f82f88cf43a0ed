//! `ticketing once`: which runs are recorded, who takes over, and what an operator sees.

use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::outages::finish;
use super::{Running, client, code, gone, ran, result_of, stubborn};
use crate::harness::http::get;
use crate::harness::process::{older_format, on_terminal};
use crate::harness::{SETTLE, Server, avoid_ticks, eventually};

/// `once` for the job `job`. An id is remembered for a day, and a single server gives no warning.
fn once(server: &Server, flags: &str, script: &str) -> Command {
    let mut command = client("once", &server.address, &["--quiet"]);
    command.args(flags.split_whitespace());
    if flags.contains("--id") && !flags.contains("--remember") {
        command.arg("--remember=1d");
    }
    command.args(["job", "--", "sh", "-c", script]);
    command
}

/// Returns true if a later caller runs its command. The skip of a failed run is an error.
fn runs_again(server: &Server, run: &str) -> bool {
    let (code, out, error) = result_of(once(server, run, "echo ran"));
    let record = record(server, run);
    let failure = record
        .split_once(' ')
        .filter(|_| !record.ends_with(" ok\n"));
    assert_eq!(
        (code, error.lines().count()),
        (i32::from(failure.is_some()), failure.iter().count()),
        "{run}: {error}"
    );
    assert!(
        failure.is_none_or(|(_, label)| error.contains(label.trim())),
        "{error}"
    );
    !out.is_empty()
}

fn record(server: &Server, run: &str) -> String {
    ran("once", &server.address, &format!("--show {run} job")).1
}

/// Starts a run that lasts until [`finish`].
fn runner(server: &Server, flags: &str) -> Running {
    let mut command = once(server, flags, "echo command $$; read -r line");
    command.stdin(Stdio::piped());
    let running = Running::start(command);
    running.said("command ");
    running
}

/// Starts a second caller without `--quiet`, and returns once it waits.
fn waiter(server: &Server, id: &str) -> Running {
    let words = [
        "--id",
        id,
        "--remember=1d",
        "job",
        "--",
        "echo",
        "took over",
    ];
    let running = Running::start(client("once", &server.address, &words));
    eventually("it waits", SETTLE, || {
        (get(&server.admin, "/v1/locks").json()["locks"][0]["waiters"] == 1).then_some(())
    });
    running
}

#[test]
fn a_run_that_ends_by_itself_is_recorded_whatever_its_exit_code() {
    let server = Server::single(&[]);
    for (script, code, outcome) in [
        ("true", 0, "ok"),
        ("exit 3", 3, "exit 3"),
        ("exit 76", 76, "exit 76"),
        ("exit 127", 127, "exit 127"),
        ("exit 137", 137, "exit 137"),
        ("kill -9 $$", 137, "signal 9"),
    ] {
        let id = outcome.replace(' ', "-");
        let run = format!("--id {id}");
        let first = result_of(once(&server, &format!("{run} --label me"), script));
        assert_eq!(first, (code, String::new(), String::new()));
        assert!(!runs_again(&server, &run), "{script}");
        assert_eq!(record(&server, &run), format!("job@{id} me {outcome}\n"));
    }
}

#[test]
fn a_run_that_failed_with_retry_failed_or_never_started_is_left_to_the_next_caller() {
    let server = Server::single(&[]);
    assert_eq!(
        result_of(once(&server, "--id a --retry-failed", "exit 3")).0,
        3
    );
    assert!(runs_again(&server, "--id a --retry-failed"));
    assert!(!runs_again(&server, "--id a --retry-failed"));
    for (id, program, code) in [("b", "no-such-command", 127), ("c", "/dev/null", 126)] {
        let words = format!("--id {id} --remember 1d job -- {program}");
        assert_eq!(ran("once", &server.address, &words).0, code);
        assert!(runs_again(&server, &format!("--id {id}")));
    }
}

#[test]
fn a_command_that_is_stopped_from_outside_or_hangs_is_not_recorded() {
    let server = Server::single(&[]);
    for (flags, script, code) in [
        ("--id a", "kill -TERM $$", 143),
        ("--id a", "kill -INT $$", 130),
        ("--id a", "kill -HUP $$", 129),
        ("--id a --max-hold 6", "sleep 600", code::LEASE_OVER),
    ] {
        let (exit, _, error) = result_of(once(&server, flags, script));
        assert_eq!((exit, &*record(&server, "--id a")), (code, ""), "{script}");
        assert!(
            error.ends_with("the next caller may repeat it\n"),
            "{error}"
        );
    }
}

#[test]
fn a_run_whose_leftovers_were_killed_has_failed_and_is_not_repeated() {
    let server = Server::single(&[]);
    for run in [
        "--id a",
        "--id b --retry-failed",
        "--id c --retry-failed --max-attempts 3",
        "--id d --at-most-once",
    ] {
        let flags = format!("{run} --kill-after 0.1");
        let (exit, _, error) = result_of(once(&server, &flags, "sleep 600 &"));
        assert!(exit == 1 && error.contains("counts as failed"), "{error}");
        assert!(!runs_again(&server, run), "{run}");
        let job = job(&server);
        assert_eq!(
            json!([job["state"], job["failure"]["reason"], job["last_success"]]),
            json!(["failed", "leftover processes killed", null])
        );
        let shown: Value = record(&server, &format!("--json {run}")).parse().unwrap();
        assert_eq!(shown["outcome"], "failed");
    }
    // Neither a daemon nor a process that ends in time is killed.
    let daemon = "setsid -f sh -c 'echo; exec sleep 2 >&- 2>&-' | read -r line; sleep 0.1 &";
    let ended = result_of(once(&server, "--id e --lease 250 --kill-after 60", daemon));
    assert_eq!((ended.0, &*ended.2), (0, ""));
    assert_eq!(job(&server)["state"], "ok");
}

#[test]
fn the_retry_of_a_failed_or_unfinished_run_fails_too_and_starts_no_next_step() {
    let server = Server::single(&[]);
    for (run, script, code) in [
        ("--id a", "exit 3", 1),
        ("--id b --at-most-once", "kill $$", 1),
        ("--id c", "true", 0),
    ] {
        result_of(once(&server, run, script));
        let (exit, out, error) = result_of(once(&server, run, "echo ran"));
        assert_eq!((exit, &*out), (code, ""), "{run}: {error}");
        assert_eq!(error.contains("--forget"), code != 0, "{run}: {error}");
    }
}

#[test]
fn a_command_that_traps_its_signal_has_succeeded_only_under_lock() {
    let server = Server::single(&[]);
    let run = ["--id=a", "--remember=1d"];
    for (subcommand, flags, signal, own, code) in [
        ("once", &run[..], Signal::TERM, 0, 143),
        ("once", &run, Signal::HUP, 0, 129),
        ("once", &run, Signal::TERM, 3, 3),
        ("lock", &[], Signal::TERM, 0, 0),
        ("once", &run, Signal::USR1, 0, 0),
    ] {
        let line =
            format!("trap 'exit {own}' TERM HUP USR1; echo ready; while :; do sleep 0.05; done");
        let mut command = client(subcommand, &server.address, flags);
        command.args(["job", "-c", &line]);
        let mut running = Running::start(command);
        running.said("ready");
        running.process.signal(signal);
        assert_eq!(running.code(), code, "{subcommand} {signal:?}");
        let is_ok = record(&server, "--id a").ends_with(" ok\n");
        assert_eq!(is_ok, subcommand == "once" && code == 0);
    }
}

#[test]
fn the_command_gets_the_id_of_its_run() {
    let server = Server::single(&[]);
    let call = |run| result_of(once(&server, run, "printf $TICKETING_RUN"));
    assert_eq!(call("--id v2").1, "v2");
    let period = jiff::Timestamp::now().as_second() / (366 * 86_400);
    assert_eq!(call("--per 366d").1, period.to_string());
}

#[test]
fn an_early_call_sleeps_until_its_period_and_then_begins_to_wait() {
    let server = Server::single(&[]);
    // A period of this length ends in three to four seconds.
    let (start, period) = eventually("a second that is no prime", SETTLE, || {
        let start = jiff::Timestamp::now().as_second() + 4;
        Some((start, (60..100_000).find(|period| start % period == 0)?))
    });
    let flags = format!("--per {period}s --wait 0 --remember 3");
    let (exit, out, error) = result_of(once(&server, &flags, "echo $TICKETING_RUN; date +%s"));
    let printed = Vec::from_iter(out.lines().map(|line| line.parse::<i64>().unwrap()));
    assert!(
        exit == 0 && printed[0] == start / period && printed[1] >= start,
        "{out}{error}"
    );
}

/// Runs a command that prints the variables of level 4, inside one that has set them all.
fn nested(server: &Server, flags: &str, end: &str) -> (i32, String, String) {
    let names = ["ATTEMPT", "LAST_SUCCESS", "SLOT", "SLOTS"].map(|it| format!("TICKETING_{it}"));
    let script = format!("echo -n ${}; {end}", names.join(" $"));
    let mut command = once(server, flags, &script);
    command.envs(names.map(|name| (name, "outer")));
    result_of(command)
}

fn job(server: &Server) -> Value {
    get(&server.admin, "/v1/jobs").json()["jobs"][0].take()
}

#[test]
fn attempts_are_counted_reported_and_limited() {
    let server = Server::single(&[]);
    let (a, b) = ("--id a --retry-failed", "--id b --max-attempts 2");
    let c = "--id c --max-attempts 2 --retry-failed";
    // The flags, the command's end; the exit code, output, message, and state of the job.
    for (flags, end, code, output, message, state) in [
        (a, "exit 3", 3, "1 0 0", "may repeat", "failed"),
        (a, "true", 0, "2 0 0", "", "ok"),
        (b, "kill $$", 143, "1 a 0 0", "may repeat", "interrupted"),
        (b, "kill $$", 143, "2 a 0 0", "--forget", "interrupted"),
        (b, "true", 1, "", "--forget --id b job", "interrupted"),
        (c, "exit 3", 3, "1 a 0 0", "attempt 1 of 2", "failed"),
        (c, "exit 3", 3, "2 a 0 0", "--forget", "failed"),
        (c, "true", 1, "", "recorded as", "failed"),
    ] {
        let (exit, out, error) = nested(&server, flags, end);
        assert_eq!((exit, &*out), (code, output), "{flags}: {error}");
        assert!(error.contains(message), "{flags}: {error}");
        assert_eq!(job(&server)["state"], state, "{flags}");
    }
    for (id, outcome) in [("a", "ok"), ("b", "started"), ("c", "failed")] {
        let shown = record(&server, &format!("--json --id {id}"));
        assert_eq!(shown.parse::<Value>().unwrap()["outcome"], outcome);
    }
    assert_eq!(ran("once", &server.address, "--forget --id c job").0, 0);
    assert_eq!(nested(&server, c, "true").1, "1 a 0 0");
    assert!(!runs_again(&server, c));
}

#[test]
fn the_next_run_is_due_at_the_next_tick_or_the_end_of_the_next_period() {
    avoid_ticks();
    let server = Server::single(&[]);
    let id = |flags| result_of(once(&server, flags, "printf $TICKETING_RUN")).1;
    let due = || ["due_unix_ms", "grace_seconds"].map(|name| job(&server)[name].take());
    let tick: jiff::Timestamp = id("--schedule @hourly --tz UTC").parse().unwrap();
    assert_eq!(
        json!(due()),
        json!([tick.as_millisecond() + 3_600_000, 300])
    );
    let hour: u64 = id("--per 1h --grace 0").parse().unwrap();
    // A run by hand leaves the due time as it is.
    assert_eq!(id("--id extra"), "extra");
    assert_eq!(json!(due()), json!([(hour + 2) * 3_600_000, 0]));
}

#[test]
#[ignore = "needs the next version"]
fn a_cluster_of_an_older_format_gives_only_plain_locks() {
    let mut cluster = crate::recovery::prepare(1, &[]);
    cluster.nodes[0].set_binary(Some(&older_format(3)));
    cluster.start_all();
    let server = &cluster.nodes[0];
    let acquire = |words| ran("acquire", &server.address, words);
    let (exit, out, _) = acquire("--lease 30 --wait forever --json k");
    assert!(exit == 0 && !out.contains("slot"), "{out}");
    for words in ["--lease 30 --urgent free", "--lease 30 --permits 2 free"] {
        assert_eq!(acquire(words).0, code::NO_SERVER, "{words}");
    }
    let (exit, out, error) = nested(server, "--id a", "true");
    assert_eq!((exit, &*out), (code::NO_SERVER, ""), "{error}");
    assert!(error.contains("finish upgrading the cluster"), "{error}");
}

#[test]
fn a_caller_that_waits_longer_than_a_record_lasts_skips_or_fails() {
    let server = Server::single(&[]);
    let mut first = runner(&server, "--id a");
    let mut late = ["a", "b --skip-code 0", "b --at-most-once"].map(|run| {
        Running::start(once(
            &server,
            &format!("--remember 1 --id {run}"),
            "echo ran",
        ))
    });
    eventually("all have waited for a second", SETTLE, || {
        let locks = get(&server.admin, "/v1/locks").json();
        (locks["locks"][0]["queue"][2]["waited_ms"].as_u64()? > 1000).then_some(())
    });
    assert_eq!(finish(&mut first), 0);
    assert_eq!((late[0].code(), &*late[0].process.log()), (0, ""));
    for caller in &mut late[1..] {
        assert_eq!(caller.code(), code::NOT_ACQUIRED);
        let log = caller.process.log();
        assert!(log.contains("--remember (1 s)") && log.lines().count() == 1);
    }
    assert!(runs_again(&server, "--id b"));
}

#[test]
fn a_skip_on_a_terminal_names_the_runner_and_a_command_that_forgets_the_run() {
    let server = Server::single(&[]);
    let typed = |line: &str| {
        let mut command = on_terminal(&format!("\"$0\" {line}"));
        command.env("TICKETING_ADDRS", &server.address);
        Running::start(command)
    };
    assert!(runs_again(&server, "--id=-it's$x --label me"));
    let mut skip = typed(r"once --id=-it\'s\$x --remember 1d job -- false");
    let line = skip.said(r#"ticketing: skipped "job@-it's$x", which is recorded as "me ok""#);
    let (_, advice) = line.split_once(": ticketing ").expect("it has a command");
    assert_eq!((skip.code(), typed(advice).code()), (0, 0));
    assert!(runs_again(&server, "--id=-it's$x"));
}

#[test]
fn others_wait_in_silence_and_skip_or_time_out() {
    let server = Server::single(&[]);
    let mut first = runner(&server, "--id a");
    let mut second = waiter(&server, "a");
    // Another run of the job cannot overlap it. Its wait is one period.
    let late = ran("once", &server.address, "--per 3s job -- echo ran");
    assert_eq!((late.0, &*late.1), (code::NOT_ACQUIRED, ""));
    assert_eq!(late.2.lines().count(), 1, "{late:?}");
    assert_eq!((finish(&mut first), second.code()), (0, 0));
    assert_eq!(second.process.log(), "");
}

#[test]
fn a_waiter_takes_over_from_a_runner_that_is_stopped_or_killed() {
    for signal in [Signal::TERM, Signal::KILL] {
        let server = Server::single(&[]);
        let first = runner(&server, "--id a --lease 10");
        let mut second = waiter(&server, "a");
        first.process.signal(signal);
        assert_eq!((second.code(), second.count("took over")), (0, 1));
        gone(&[first.pid("command ")]);
        assert!(
            second
                .process
                .log()
                .contains("a restart forgets the record")
        );
        assert!(!runs_again(&server, "--id a"));
    }
}

#[test]
fn a_run_that_loses_its_lock_is_stopped_and_not_recorded() {
    let server = Server::single(&[]);
    let flags = "--id a --kill-after 0.2";
    let mut first = Running::start(once(&server, flags, &stubborn("command")));
    first.said("command ");
    assert_eq!(ran("release", &server.address, "job 1").0, 0);
    assert_eq!(first.code(), code::LEASE_OVER);
    assert!(runs_again(&server, "--id a"));
}

#[test]
fn a_run_that_cannot_be_recorded_says_so() {
    let server = Server::single(&[]);
    let mut first = runner(&server, "--id a --on-lease-end warn");
    assert_eq!(ran("release", &server.address, "job 1").0, 0);
    assert_eq!(finish(&mut first), code::LOCK_LOST);
    first.said("ticketing: the command ended with 0, but \"job@a\" is not known to be recorded");
    assert!(runs_again(&server, "--id a"));
}

#[test]
fn no_one_takes_over_a_run_that_is_at_most_once() {
    let server = Server::single(&[]);
    let mut first = runner(&server, "--id a --at-most-once --label me");
    first.process.signal(Signal::TERM);
    assert_eq!(first.code(), 128 + Signal::TERM.as_raw());
    assert_eq!(record(&server, "--id a"), "job@a me started\n");
    assert!(!runs_again(&server, "--id a --at-most-once"));
    assert!(runs_again(&server, "--id b --at-most-once --label me"));
    assert_eq!(record(&server, "--id b"), "job@b me ok\n");
}

#[test]
fn a_run_is_repeated_once_it_is_forgotten() {
    let server = Server::single(&[]);
    let operate = |words: &str| {
        let mut command = client("once", &server.address, &[]);
        command.args(words.split(' '));
        command.env("TICKETING_ADMIN_ADDRS", &server.admin);
        result_of(command)
    };
    for words in ["--show job", "--show --id a job", "--forget --id a job"] {
        assert_eq!(operate(words).0, code::NOT_CURRENT, "{words}");
    }
    assert!(runs_again(&server, "--id a --label one"));
    assert!(runs_again(&server, "--id b --label two --remember 30d"));
    let listed = operate("--show job").1;
    let rows: Vec<_> = listed.lines().skip(1).collect();
    assert_eq!(rows.len(), 2, "{listed}");
    assert!(
        rows[0].starts_with("job@a ") && rows[0].ends_with(" one ok"),
        "{listed}"
    );
    assert!(
        rows[1].contains(" 29 d 23 h ") || rows[1].contains(" 30 d 0 h "),
        "{listed}"
    );
    assert_eq!(operate("--forget --id a job").0, 0);
    assert!(runs_again(&server, "--id a") && !runs_again(&server, "--id b"));

    assert!(runs_again(&server, "--id c --remember 5"));
    eventually("the record expires", SETTLE, || {
        runs_again(&server, "--id c").then_some(())
    });
}

#[test]
fn wrong_flags_are_refused_by_name_before_a_server_is_asked() {
    let too_long = format!("--id {} --remember 1d job -- true", "x".repeat(125));
    for (words, named) in [
        ("job -- true", "--per"),
        ("--per 1d job", "COMMAND"),
        ("--id v42 job -- true", "--id v42 --remember 30d"),
        ("--per 1d --id a job -- true", "--id"),
        ("--per 0 job -- true", "--per"),
        ("--per 367d job -- true", "at most 366 days"),
        ("--per 1month job -- true", "--schedule @monthly"),
        ("--per 1d --tz UTC job -- true", "--tz"),
        ("--id a --grace 1m job -- true", "--grace"),
        ("--per 1d --grace 367d job -- true", "366 days"),
        ("--id a --max-attempts 0 job -- true", "--max-attempts"),
        (
            "--id a --max-attempts 2 --at-most-once job -- true",
            "--max-",
        ),
        ("--id a@b --remember 1d job -- true", "@"),
        (&too_long, "128"),
        (
            "--id a --retry-failed --at-most-once job -- true",
            "--at-most-once",
        ),
        ("--id a --lease 2h job -- true", "1 to 250 seconds"),
        ("--forget job", "--per"),
        ("--show --forget --id a job", "--forget"),
        ("--show --id a job -- true", "--show"),
    ] {
        let (exit, _, error) = ran("once", "127.0.0.1:1", words);
        assert_eq!(exit, code::USAGE, "{words}: {error}");
        assert!(error.contains(named), "{words}: {error}");
    }
}
