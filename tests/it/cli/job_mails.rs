//! The messages that cron mails about a job, its check, and the count of its records in `status`.

use std::time::UNIX_EPOCH;

use super::{client, code, ran, result_of};
use crate::harness::Server;
use crate::harness::process::binary;

#[test]
fn a_call_that_gives_up_names_its_run() {
    let mut server = Server::single(&[]);
    assert_eq!(ran("acquire", &server.address, "--lease 250 job").0, 0);
    let held = ran(
        "once",
        &server.address,
        "--id 7 --remember 1d --wait 0 job -- true",
    );
    let quiet = ran(
        "once",
        &server.address,
        "--id 7 --remember 1d --wait 0 --quiet job -- true",
    );
    assert_eq!((quiet.0, quiet.2.as_str()), (code::NOT_ACQUIRED, ""));
    server.kill();
    let down = ran(
        "once",
        &server.address,
        "--id 7 --remember 1d --wait 1 job -- true",
    );
    assert_eq!((held.0, down.0), (code::NOT_ACQUIRED, code::NO_SERVER));
    for mail in [held.2, down.2] {
        assert!(mail.starts_with(r#"ticketing: "job@7": "#), "{mail}");
    }
}

#[test]
fn a_late_call_names_both_zones_if_they_differ() {
    let server = Server::single(&[]);
    let hour = UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600;
    let schedule = format!("0 {} * * *", (hour - 3) % 24);
    let mail_in = |zone: &str| {
        let flags = ["--schedule", &schedule, "--tz", "UTC", "job", "--", "true"];
        let mut command = client("once", &server.address, &flags);
        command.env("TZ", zone);
        result_of(command).2
    };
    let [_, same, other] = ["UTC", "UTC", "JST-9"].map(mail_in);
    assert!(
        same.contains("its time zone or") && !same.contains("--tz is"),
        "{same}"
    );
    assert!(
        other.contains("time zone is JST, but --tz is UTC"),
        "{other}"
    );
}

#[test]
fn a_check_of_one_job_is_not_passed_by_another_with_its_prefix() {
    let server = Server::single(&[]);
    let run = |rest: &str| {
        ran(
            "once",
            &server.address,
            &format!("--id 1 --remember 1d {rest}"),
        )
    };
    let check = |argument| {
        let mut command = binary();
        command.args(["jobs", "--timeout-ms=60s", "--admin", &server.admin]);
        command.args(["--check", argument]);
        let (code, out, _) = result_of(command);
        (code, out)
    };
    run("cron/backup-test -- true");
    let (code, out) = check("cron/backup");
    assert!(
        code == 1 && out.starts_with(r#"no job "cron/backup""#),
        "{out}"
    );
    assert_eq!(["", "cron/", "cron/backup-"].map(|it| check(it).0), [0; 3]);
    run("cron/backup -- true");
    assert_eq!(check("cron/backup").0, 0);
    run("cron/backup-old -- false");
    let (code, out) = check("cron/backup");
    assert!(code == 1 && out.contains("cron/backup-old"), "{out}");
}

#[test]
fn a_check_without_a_token_asks_for_one_that_can_only_read() {
    let server = Server::single_with_open_admin(&["--admin-token", "a-token-for-this-test-only"]);
    let mut command = binary();
    command.args([
        "jobs",
        "--check",
        "--timeout-ms=60s",
        "--admin",
        &server.admin,
    ]);
    let (code, _, error) = result_of(command);
    assert_ne!(code, 0, "{error}");
    let advice = ["the right `read`", "TICKETING_ADMIN_TOKEN_FILE"];
    assert!(advice.iter().all(|it| error.contains(it)), "{error}");
}

#[test]
fn a_record_is_not_counted_as_a_held_lock() {
    let server = Server::single(&[]);
    assert_eq!(
        ran("once", &server.address, "--id 7 --remember 1d job -- true").0,
        0
    );
    assert_eq!(ran("acquire", &server.address, "--lease 250 key").0, 0);
    for (output, expected) in [("text", "locks held 1,"), ("json", r#""active_keys": 2"#)] {
        let mut command = binary();
        command.args([
            "status",
            "--timeout-ms=60s",
            "--admin",
            &server.admin,
            "--output",
            output,
        ]);
        let (_, shown, _) = result_of(command);
        assert!(shown.contains(expected), "{shown}");
    }
}
