//! The jobs, attempts and slots in the [`data`](super::data) of a release.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Output;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::run;
use crate::harness::Server;
use crate::harness::http::get;
use crate::harness::process::binary_path;

/// Grants that one call of [`Jobs::record`] leaves: two records and a permit.
const GRANTS: usize = 3;

/// The arguments of a run that fails, and prints the number of its attempt.
const FAILING: &str = "once --id 1 --max-attempts 3 --retry-failed --remember 366d";

/// The part of the stored state that level 4 adds.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Jobs {
    /// The jobs, as the release listed them.
    listed: Vec<Value>,
    /// The slots of the sticky permits, by the name that was given to [`Jobs::record`].
    slots: BTreeMap<String, u64>,
}

pub(super) fn call(binary: &Path, node: &Server, line: &str) -> Output {
    let arguments = Vec::from_iter(line.split(' '));
    // The node announces the address of the stored cluster, where it does not listen.
    let variables = [
        ("TICKETING_ADDRS", &*node.address),
        ("TICKETING_FOLLOW", "false"),
    ];
    run(binary, Path::new("/"), &arguments, &variables)
}

fn attempt(binary: &Path, node: &Server, name: &str) -> Vec<u8> {
    let line = format!("{FAILING} {name}-failed -- printenv TICKETING_ATTEMPT UNSET");
    call(binary, node, &line).stdout
}

/// Acquires a permit, or the same one again, and returns its slot.
fn slot(binary: &Path, node: &Server, name: &str, holder: &str) -> u64 {
    let line = format!("acquire --json --permits 3 --lease forever --holder {holder} {name}-pool");
    let grant: Value = serde_json::from_slice(&call(binary, node, &line).stdout).expect("JSON");
    grant["slot"].as_u64().expect("a permit has a slot")
}

/// Lists the jobs, without what depends on today's date.
fn list(node: &Server) -> Vec<Value> {
    let mut answer = get(&node.admin, "/v1/jobs").json();
    let mut jobs: Vec<Value> = serde_json::from_value(answer["jobs"].take()).expect("a list");
    for job in jobs.iter_mut().filter(|job| !job["due_unix_ms"].is_null()) {
        job.as_object_mut().expect("fields").remove("state");
    }
    jobs
}

/// Returns true if `now` has every field of `stored`. Later versions may add fields.
fn includes(now: &Value, stored: &Value) -> bool {
    match stored {
        Value::Object(fields) => fields.iter().all(|(name, it)| includes(&now[name], it)),
        _ => now == stored,
    }
}

impl Jobs {
    /// Has `binary` run a scheduled job, fail an attempt of another, and take the second slot of a
    /// pool. Their keys begin with `name`.
    pub(super) fn record(&mut self, binary: &Path, node: &Server, name: &str) {
        let succeed = |line: String| assert!(call(binary, node, &line).status.success(), "{line}");
        succeed(format!(
            "once --schedule @daily --tz Europe/Berlin --grace 2h {name}-daily -- true"
        ));
        assert_eq!(attempt(binary, node, name), b"1\n");
        assert_eq!(slot(binary, node, name, "first"), 0);
        let second = slot(binary, node, name, "second");
        succeed(format!("release --holder first {name}-pool"));
        self.slots.insert(name.to_owned(), second);
        self.listed = list(node);
    }

    /// Returns the number of grants that these take.
    pub(super) fn grants(&self) -> usize {
        GRANTS * self.slots.len()
    }

    /// Returns the number of runs that [`assert_kept`](Self::assert_kept) repeats.
    pub(super) fn unfinished_runs(&self) -> usize {
        self.slots.len()
    }

    /// Checks that the node has the jobs and the slots, and counts on from the stored attempts.
    pub(super) fn assert_kept(&self, node: &Server) {
        if self.listed.is_empty() {
            return;
        }
        let jobs = list(node);
        assert_eq!(jobs.len(), self.listed.len(), "{jobs:#?}");
        for (now, stored) in jobs.iter().zip(&self.listed) {
            assert!(includes(now, stored), "{now:#} was {stored:#}");
        }
        for (name, stored) in &self.slots {
            assert_eq!(slot(&binary_path(), node, name, "second"), *stored);
            assert_eq!(attempt(&binary_path(), node, name), b"2\n");
        }
    }
}
