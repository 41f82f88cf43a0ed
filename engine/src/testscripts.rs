//! Helpers for the *golden scripts* in the folder `testscripts`. Each script lists commands and the
//! output that they must produce. These helpers run a folder of scripts, and parse and format the
//! values in them.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use goldenscript::Runner;
use wire::{CLAIM_BYTES, Claim, ClaimedAcquire, Lease, Limit, Owner, Wait};

use crate::lock_table::Applicant;

const SECOND: u64 = 1_000_000_000;

/// Plays every script in a folder of `testscripts`, each with a new runner.
pub(crate) fn play<R: Runner>(folder: &str, runner: impl Fn() -> R) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directory = root.join("testscripts").join(folder);
    let mut paths: Vec<_> = std::fs::read_dir(&directory)
        .expect("the scripts are there")
        .map(|file| file.expect("the directory can be read").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {}", directory.display());
    for path in paths {
        println!("{}", path.display());
        goldenscript::run(&mut runner(), &path).expect("the script can be run");
    }
}

/// Returns the claim with this number, which must not be 0.
pub(crate) fn claim(number: u64) -> Claim {
    let mut bytes = [0; CLAIM_BYTES];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Claim::new(bytes).expect("claims count from 1")
}

/// Returns the number of a [`claim`].
pub(crate) fn claim_number(claim: Claim) -> u64 {
    u64::from_le_bytes(*claim.to_bytes().first_chunk().expect("it is longer"))
}

/// Returns an applicant of the identity `all`, with the [`claim`] that has this `number`.
pub(crate) fn applicant(number: u64, attempt: u32, limit: u16, label: &str) -> Arc<Applicant> {
    // An applicant takes only the limit, claim, attempt and label. The other fields are
    // placeholders.
    let acquire = ClaimedAcquire {
        wait: Wait(0),
        lease: Lease::from_seconds(1).expect("a lease"),
        owner: Owner(0),
        limit: Limit::new(limit).expect("a limit"),
        claim: claim(number),
        attempt,
        key: "unused".parse().expect("a key"),
        label: label.parse().expect("a label"),
    };
    Arc::new(Applicant::claiming("all", &acquire))
}

/// Writes nanoseconds as seconds.
pub(crate) fn time(nanos: u64) -> String {
    let fraction = format!("{:09}", nanos % SECOND);
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{}{point}{fraction}", nanos / SECOND)
}

/// Reads seconds as nanoseconds.
pub(crate) fn parse_time(text: &str) -> Result<u64, Box<dyn Error>> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    // Pad the fraction with zeros on the right, to the nine digits of nanoseconds.
    let nanos: u64 = format!("{fraction:0<9}").parse()?;
    Ok(seconds.parse::<u64>()? * SECOND + nanos)
}

#[test]
fn times_are_read_and_written_alike() {
    for text in ["0", "0.000000001", "10.5", "18446744073"] {
        assert_eq!(time(parse_time(text).unwrap()), text);
    }
}
