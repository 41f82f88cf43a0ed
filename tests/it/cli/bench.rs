//! `ticketing bench`.

use serde_json::Value;

use super::client;
use crate::harness::process::output;
use crate::harness::{Raw, SETTLE, Server, acquire};

/// Returns the report, and the number of grants that the server made.
fn bench(flags: &str) -> (Value, f64) {
    let server = Server::single(&[]);
    let flags: Vec<_> = flags.split(' ').chain(["--json"]).collect();
    let said = output(client("bench", &server.address, &flags), SETTLE);
    assert!(said.status.success(), "{said:?}");
    let next = Raw::connect(&server.address)
        .ask(acquire("next", 0, 1, 1))
        .token();
    (
        serde_json::from_slice(&said.stdout).expect("it is JSON"),
        (next - 1) as f64,
    )
}

fn number(value: &Value) -> f64 {
    value.as_f64().expect("it is a number")
}

#[test]
fn the_report_has_every_acquire_and_the_time_of_the_hold() {
    let (report, grants) =
        bench("--keys 1 --tasks 8 --connections 3 --hold-ms 5 --tries 50 --operations 60");
    let done = number(&report["operations"]);
    assert_eq!(done + number(&report["refused_tries"]), 60.0);
    assert!((30.0..60.0).contains(&done), "{report}");
    assert_eq!(grants, done + 3.0, "one more for each connection");
    assert!(number(&report["operation_ms"]["p50"]) >= 5.0, "{report}");
}

#[test]
fn a_run_lasts_its_time_and_the_warm_up_is_not_counted() {
    let (report, grants) = bench("--tasks 2 --hold-ms 10 --seconds 1 --warm-up 1");
    assert!(number(&report["seconds"]) >= 1.0, "{report}");
    assert!(grants > number(&report["operations"]) + 1.0, "{report}");
}

#[test]
fn held_locks_are_renewed_and_counted() {
    let (report, grants) = bench("--renew --keys 50 --lease 6 --label-bytes 128 --seconds 4");
    assert_eq!((number(&report["locks"]), grants), (50.0, 51.0));
    assert!(
        (1.0..=150.0).contains(&number(&report["renewals"])),
        "{report}"
    );
    assert_eq!(report["lost"], 0);
}
