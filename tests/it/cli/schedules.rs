//! `once --schedule`: which tick a call belongs to, and in which zone.

use std::process::Command;
use std::time::Instant;

use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;
use ticketing_server::schedule::Schedule;

use super::skewed_hosts::with_clock;
use super::{client, code, ran, result_of};
use crate::harness::{Server, avoid_ticks};

fn scheduled(address: &str, schedule: &str, words: &str) -> Command {
    let mut command = client("once", address, &["--quiet", "--schedule", schedule]);
    command.args(words.split(' '));
    command
}

#[test]
fn a_call_belongs_to_the_latest_tick_or_to_one_that_is_about_to_come() {
    let berlin = TimeZoneDatabase::bundled().get("Europe/Berlin").unwrap();
    // The call and its tick are in UTC, in 2027. The record lasts for so many minutes.
    for (schedule, call, tick, minutes) in [
        ("30 1 * * *", "03-28T23:29:29.9", "03-28T00:30", 47 * 60),
        ("30 1 * * *", "03-28T23:29:30", "03-28T23:30", 48 * 60),
        ("30 1 * * *", "03-28T23:30:00.5", "03-28T23:30", 48 * 60),
        ("30 1 * * *", "03-29T00:10", "03-28T23:30", 48 * 60),
        ("* * * * *", "01-01T00:00:44.9", "01-01T00:00", 5),
        ("* * * * *", "01-01T00:00:45", "01-01T00:01", 5),
        // The skipped hour, and the second pass of the repeated one.
        ("30 2 * * *", "03-28T01:00", "03-28T01:00", 2850),
        ("30 2 * * *", "10-31T01:10", "10-31T00:30", 49 * 60),
        ("30 2 * * *", "10-31T01:30", "10-31T00:30", 49 * 60),
        ("30 0-23/2 * * *", "10-31T01:30", "10-31T00:30", 300),
        ("30 */2 * * *", "10-31T01:30", "10-31T01:30", 240),
        ("@hourly", "10-31T01:00", "10-31T01:00", 120),
        // Mondays with an odd date, and then Mondays and odd dates.
        ("0 1 */2 * mon", "01-20T12:00", "01-11T00:00", 21 * 1440),
        ("0 1 1-31/2 * mon", "01-20T12:00", "01-19T00:00", 4 * 1440),
        ("@monthly", "06-15T00:00", "05-31T22:00", 61 * 1440),
        ("@yearly", "12-31T23:00", "12-31T23:00", 366 * 1440),
    ] {
        let now = format!("2027-{call}Z").parse().unwrap();
        let run = schedule.parse::<Schedule>().unwrap().run_at(now, &berlin);
        let seen = run.map(|run| (run.id(), run.remember.as_secs()));
        let expected = (format!("2027-{tick}Z"), minutes * 60);
        assert_eq!(seen, Ok(expected), "{schedule} at {call}");
    }
}

#[test]
fn a_tick_is_run_shown_and_forgotten_by_the_same_flags() {
    let server = Server::single(&[]);
    // Half a year away, so that no tick comes during the test.
    let month = (Timestamp::now().in_tz("UTC").unwrap().month() + 5) % 12 + 1;
    let schedule = format!("30 12 1 {month} *");
    let call = |words: &str| {
        let words = format!("--tz Asia/Tokyo {words}");
        result_of(scheduled(&server.address, &schedule, &words))
    };
    let run = || call("--label me job -- printenv TICKETING_RUN");
    let first = run();
    assert!(
        first.1.ends_with(&format!("-{month:02}-01T03:30Z\n")),
        "{first:?}"
    );
    assert_eq!(run(), (0, String::new(), String::new()));
    assert_eq!(
        call("--show job").1,
        format!("job@{} me ok\n", first.1.trim())
    );
    assert_eq!(call("--forget job").0, 0);
    assert_eq!(run(), first);
}

#[test]
fn a_wrong_schedule_or_zone_is_refused_before_a_server_is_asked() {
    for (schedule, flags, named) in [
        ("0 0 30 2 *", "--tz UTC", "never fires"),
        ("0 0 1 * * *", "--tz UTC", "five fields"),
        ("@reboot", "--tz UTC", "@monthly"),
        ("0 24 * * *", "--tz UTC", "hour 0-23"),
        ("*/0 * * * *", "--tz UTC", "minute 0-59"),
        ("@daily", "--tz Berlin", "Europe/Berlin"),
        ("@daily", "--tz Etc/Unknown", "Europe/Berlin"),
        ("@daily", "--per 1d", "--per"),
        ("@daily", "--wait 1", "needs --tz"),
    ] {
        let mut command = scheduled("127.0.0.1:1", schedule, &format!("{flags} job -- true"));
        command.env("TZ", "Europe/London");
        let (exit, _, error) = result_of(command);
        assert_eq!(exit, code::USAGE, "{schedule} {flags}: {error}");
        assert!(error.contains(named), "{schedule} {flags}: {error}");
    }
}

#[test]
fn an_ambiguous_duration_or_zone_is_refused_with_a_spelling_for_each_meaning() {
    avoid_ticks();
    let server = Server::single(&[]);
    let once = |flags: &str| ran("once", &server.address, &format!("-q {flags} -- echo 5M"));
    for (flags, named) in [
        ("--id 1 --remember 5M", ["5m", "5months"]),
        ("--per 1d --grace 5M", ["5m", "5months"]),
        ("--per 1d --wait 5M", ["5m", "5months"]),
        ("--per 1d --lease 1M", ["1m", "1months"]),
        ("--per 5M", ["5m", "5months"]),
        ("--per 1d --max-hold 1h30M", ["1h30m", "1h30months"]),
        ("--schedule @yearly --tz est", ["New_York", "Etc/GMT+5"]),
        ("--schedule @yearly --tz MST", ["Denver", "Phoenix"]),
    ] {
        let (exit, out, error) = once(&format!("{flags} job"));
        assert_eq!((exit, &*out), (code::USAGE, ""), "{flags}: {error}");
        assert!(named.iter().all(|it| error.contains(it)), "{error}");
    }
    for flags in [
        "--per 1d --grace 5months --remember 5m --label 5M a",
        "--schedule @yearly --tz Etc/GMT+5 b",
    ] {
        assert_eq!(once(flags), (0, "5M\n".into(), String::new()), "{flags}");
    }
}

#[test]
fn a_duration_that_overflows_is_refused() {
    let words = ["--wait", "18446744073709551615s 1000ms", "job"];
    let (exit, _, error) = result_of(client("acquire", "127.0.0.1:1", &words));
    assert!(exit == code::USAGE && error.contains("--wait"), "{error}");
}

#[test]
#[ignore = "needs libfaketime"]
fn hosts_that_call_early_on_time_and_late_run_each_tick_once() {
    let server = Server::single(&[]);
    for (job, (schedule, zone, ticks)) in [
        (
            "30 1 * * *",
            "Europe/Berlin",
            "03-27T00:30 03-28T00:30 03-28T23:30",
        ),
        (
            "30 2 * * *",
            "Europe/Berlin",
            "03-27T01:30 03-28T01:00 03-29T00:30",
        ),
        (
            "30 2 * * *",
            "Europe/Berlin",
            "10-30T00:30 10-31T00:30 11-01T01:30",
        ),
        (
            "@hourly",
            "Europe/Berlin",
            "10-31T00:00 10-31T01:00 10-31T02:00",
        ),
        (
            "@daily",
            "Europe/London",
            "03-28T00:00 03-28T23:00 03-29T23:00",
        ),
        ("30 23 * * *", "UTC", "01-04T23:30 01-05T23:30 01-06T23:30"),
    ]
    .into_iter()
    .enumerate()
    {
        let words = format!("--tz {zone} job-{job} -- printenv TICKETING_RUN");
        let mut delays_s = [-1, 0, 40 * 60];
        for tick in ticks.split(' ').map(|tick| format!("2027-{tick}Z")) {
            let due = tick.parse::<Timestamp>().unwrap().as_second();
            let outputs = delays_s.map(|delay| {
                let mut command = scheduled(&server.address, schedule, &words);
                let now = Timestamp::from_second(due + delay).unwrap();
                with_clock(&mut command, &now.strftime("%F %T").to_string());
                let started = Instant::now();
                let (exit, out, error) = result_of(command);
                assert!(started.elapsed().as_secs_f64() > -delay as f64, "it sleeps");
                assert_eq!((exit, &*error), (0, ""), "{schedule} at {now}");
                out
            });
            assert_eq!(outputs, [&format!("{tick}\n"), "", ""], "{schedule}");
            // Each host is the first to arrive once.
            delays_s.rotate_left(1);
        }
    }
}

#[test]
#[ignore = "needs cronsim and tzdata"]
fn the_ticks_of_a_year_equal_those_of_cronsim() {
    let script = include_str!("cronsim_ticks.py");
    let printed = Command::new("python3")
        .args(["-c", script])
        .output()
        .unwrap();
    assert!(
        printed.status.success(),
        "{}",
        String::from_utf8_lossy(&printed.stderr)
    );
    let lines = String::from_utf8(printed.stdout).unwrap();
    assert_eq!(lines.lines().count(), 300 * 12);
    let differences = Vec::from_iter(lines.lines().filter_map(first_difference));
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Compares early, punctual and late calls with one line of cronsim's ticks.
fn first_difference(line: &str) -> Option<String> {
    let [name, text, ticks] = Vec::from_iter(line.split('|'))[..] else {
        panic!("{line}");
    };
    // The host's zone files, as Python reads them.
    let zone = jiff::tz::db().get(name).expect(name);
    let schedule: Schedule = text.parse().expect(text);
    let time = |second| Timestamp::from_second(second).expect("a time of this century");
    let ticks: Vec<i64> = ticks.split(' ').map(|it| it.parse().expect(it)).collect();
    assert!(ticks.len() >= 2, "{line}");
    for (&tick, &next) in ticks.iter().zip(&ticks[1..]) {
        // 45 minutes after a tick is often in the second pass of a repeated hour.
        for now in [tick - 15, tick, (tick + 2700).min(next - 31), next - 31].map(time) {
            let run = schedule.run_at(now, &zone).map(|run| (run.tick, run.next));
            let expected = Ok((time(tick), time(next)));
            if run != expected {
                return Some(format!(
                    "{text} in {name} at {now}: {run:?}, not {expected:?}"
                ));
            }
        }
    }
    None
}
