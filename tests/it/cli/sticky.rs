//! `acquire`, `renew` and `release` with `--holder`: locks that belong to a name.

use rustix::process::Signal;
use serde_json::Value;

use super::{Running, addresses_of, client, code, ran, result_of};
use crate::harness::{Cluster, SETTLE, Server, eventually};

/// Returns the grant that a successful subcommand prints, which has nothing to complain of.
fn grant(subcommand: &str, addresses: &str, words: &str) -> Value {
    let (code, out, error) = ran(subcommand, addresses, &format!("--output json {words}"));
    assert_eq!((code, &*error), (0, ""), "{words}");
    serde_json::from_str(&out).expect("it is JSON")
}

fn left(grant: &Value) -> f64 {
    grant["remaining_seconds"].as_f64().expect("it has an end")
}

#[test]
fn a_name_keeps_its_lock_and_token_through_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(3);
    let all = addresses_of(&cluster);
    let first = grant(
        "acquire",
        &all,
        "-q --holder run-1 --lease 2h --label freeze job",
    );
    assert_eq!(first["lease_seconds"], 7200);
    assert!((7000.0..=7200.0).contains(&left(&first)), "{first}");
    cluster.nodes.iter_mut().for_each(Server::kill);
    cluster.start_all();

    let again = grant("acquire", &all, "-q --holder run-1 --lease 30 job");
    assert_eq!(again["token"], first["token"]);
    assert!(left(&again) > 7000.0, "it is never shortened: {again}");
    assert!(ran("watch", &all, "--once job").1.contains("by \"freeze\""));
    for other in ["--holder run-2 --lease 30", ""] {
        let refused = ran("acquire", &all, &format!("--wait 0 {other} job"));
        assert_eq!(refused.0, code::NOT_ACQUIRED, "{refused:?}");
    }
    assert!(left(&grant("renew", &all, "--holder run-1 --lease 3d job")) > 250_000.0);
    let own = grant("renew", &all, "--holder run-1 job");
    assert_eq!(own["token"], first["token"]);
    assert!(left(&own) > 250_000.0, "{own}");

    let token = first["token"].as_u64().expect("a number");
    for (subcommand, words, expected) in [
        ("renew", "--holder run-2 job", code::NOT_CURRENT),
        ("release", "--holder run-2 job", code::NOT_CURRENT),
        (
            "release",
            &format!("--holder run-1 job {}", token + 1),
            code::NOT_CURRENT,
        ),
        ("release", &format!("--holder run-1 job {token}"), 0),
        ("release", "--holder run-1 job", code::NOT_CURRENT),
        ("renew", "--holder run-1 job", code::NOT_CURRENT),
        ("acquire", "--wait 0 job", 0),
    ] {
        assert_eq!(
            ran(subcommand, &all, words).0,
            expected,
            "{subcommand} {words}"
        );
    }
}

#[test]
fn each_name_takes_one_permit_without_an_end() {
    let server = Server::single(&[]);
    let reboot = |host: &str| {
        let words = format!("--holder {host} --lease forever --permits 2 --wait 0 reboot");
        ran("acquire", &server.address, &words)
    };
    let (_, first, warning) = reboot("a");
    assert_eq!(
        first,
        "key reboot\ntoken 1\nremaining-seconds forever\nslot 0\n"
    );
    assert!(warning.contains("a restart forgets this lock"), "{warning}");
    assert_eq!(reboot("a").1, first);
    assert_eq!((reboot("b").0, reboot("c").0), (0, code::NOT_ACQUIRED));
    assert_eq!(ran("release", &server.address, "--holder a reboot").0, 0);
    assert_eq!(reboot("c").0, 0);
    let endless = grant(
        "acquire",
        &server.address,
        "-q --holder b --lease 30 --permits 2 reboot",
    );
    for field in [
        "lease_seconds",
        "remaining_seconds",
        "valid_until_wall_clock",
    ] {
        assert_eq!(endless.get(field), Some(&Value::Null), "{endless}");
    }
}

#[test]
fn a_blocked_caller_learns_the_names_and_from_an_admin_endpoint_the_time_left() {
    let server = Server::single(&[]);
    for holder in ["sale --lease 2h", "audit --lease forever"] {
        grant(
            "acquire",
            &server.address,
            &format!("-q --shared --holder {holder} job"),
        );
    }
    let refusal = ran("lock", &server.address, "--wait 0 job -- true").2;
    assert!(
        refusal.contains(" as sale\"") && refusal.contains(" as audit\""),
        "{refusal}"
    );
    // A slow admin endpoint is passed over.
    let refusal = eventually("the admin endpoint replies in time", SETTLE, || {
        let mut command = client(
            "lock",
            &server.address,
            &["--wait", "0", "job", "--", "true"],
        );
        command.env("TICKETING_ADMIN_ADDRS", &server.admin);
        Some(result_of(command).2).filter(|line| line.contains("has 2 holders"))
    });
    for part in ["as \"sale\"", " min left", "as \"audit\"", "without an end"] {
        assert!(refusal.contains(part), "{refusal}");
    }
}

#[test]
fn a_caller_that_is_stopped_in_the_queue_never_gets_the_lock() {
    let server = Server::single(&[]);
    let address = &server.address;
    assert_eq!(ran("acquire", address, "--holder a --lease 1d job").0, 0);
    let words = ["--holder", "b", "--lease", "1d", "--wait", "forever", "job"];
    let mut waiter = Running::start(client("acquire", address, &words));
    waiter.said("ticketing: waiting for");
    waiter.process.signal(Signal::TERM);
    assert_eq!(waiter.code(), 128 + Signal::TERM.as_raw());
    assert_eq!(ran("release", address, "--holder a job").0, 0);
    assert_eq!(ran("acquire", address, "--wait 0 job").0, 0);
}

#[test]
fn a_release_by_name_without_an_answer_says_to_repeat_it_before_the_next_acquire() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.settle();
    let address = cluster.nodes[leader].address.clone();
    grant("acquire", &address, "-q --holder a --lease 1d job");
    for follower in cluster.others(leader) {
        cluster.nodes[follower].pause();
    }
    let (exit, _, error) = ran("release", &address, "--holder a job");
    assert!(
        exit == code::NO_SERVER && error.contains("0 or 79, and only then acquire"),
        "{error}"
    );
}

#[test]
fn wrong_flags_are_refused_by_name_before_a_server_is_asked() {
    let too_long = format!("--holder {} job", "x".repeat(65));
    for (subcommand, words, named) in [
        ("acquire", "--lease 2h job", "--holder NAME"),
        ("acquire", "--lease 251 job", "--holder NAME"),
        ("acquire", "--lease forever job", "--holder NAME"),
        ("renew", "--claim-file f --lease 2h job 1", "--holder NAME"),
        ("acquire", "--holder freeze job", "--holder needs --lease"),
        ("acquire", "--holder a --lease 367d job", "366 days"),
        ("acquire", "--holder a --claim-file f job", "--claim-file"),
        ("acquire", &too_long, "--holder"),
        ("renew", "job 1", "--claim-file"),
        ("release", "--holder a job 0", "token 0"),
    ] {
        let (exit, _, error) = ran(subcommand, "127.0.0.1:1", words);
        assert_eq!(exit, code::USAGE, "{words}: {error}");
        assert!(error.contains(named), "{words}: {error}");
    }
}
