//! The state of jobs and the slots of permits, through a restart, a recovery and a restore.

use std::process::Command;

use super::*;

/// Runs a subcommand of `program` that talks to the client ports. `line` has no quoting.
pub(crate) fn call(mut program: Command, cluster: &Cluster, line: &str) -> Ended {
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.address.as_str()));
    program
        .args(line.split(' '))
        .env("TICKETING_ADDRS", addresses.join(","));
    finish(program)
}

/// Acquires one of three sticky permits, or the same one again, and returns its slot.
pub(crate) fn slot_of(cluster: &Cluster, holder: &str) -> Option<u64> {
    let line = format!("acquire --json --permits 3 --lease 1h --wait 60 --holder {holder} pool");
    call(binary(), cluster, &line).json()["slot"].as_u64()
}

/// Waits until `ticketing jobs` lists exactly these keys and states, and returns its rows.
pub(crate) fn await_jobs(cluster: &Cluster, expected: &[[&str; 2]]) -> Vec<Value> {
    eventually(&format!("the jobs {expected:?}"), SETTLE, || {
        let listing = run_until_done(cluster, &["jobs", "--json"]).json();
        let jobs = listing["jobs"].as_array()?;
        let found = jobs.iter().map(|job| [&job["key"], &job["state"]]);
        found.eq(expected.iter().copied()).then(|| jobs.clone())
    })
}

#[test]
fn they_survive_a_restart_a_recovery_and_a_restore() {
    const STATES: [[&str; 2]; 2] = [["bad", "failed"], ["good", "ok"]];
    let mut cluster = prepare(1, &[]);
    cluster.start_all();
    await_ready(&cluster.nodes[0]);
    let attempt = |cluster: &Cluster| {
        // It prints the first variable, and fails because the second is not set.
        let line = "once --id 1 --remember 1d --max-attempts 2 --retry-failed bad -- printenv \
                    TICKETING_ATTEMPT X";
        call(binary(), cluster, line).output
    };
    assert_eq!(attempt(&cluster), "1\n");
    assert_eq!(
        call(binary(), &cluster, "once --per 1d good -- true").code,
        0
    );
    assert_eq!(
        ["a", "b"].map(|name| slot_of(&cluster, name)),
        [Some(0), Some(1)]
    );
    assert_eq!(call(binary(), &cluster, "release --holder a pool").code, 0);
    let jobs = await_jobs(&cluster, &STATES);
    assert!(jobs[1]["due_unix_ms"].is_u64() && jobs[1]["last_success"].is_object());
    run_until_done(&cluster, &["snapshot", "save", "backup"]);
    let inspected = run(&cluster, &["snapshot", "inspect", "backup", "--json"]);
    assert_eq!(inspected.json()["jobs"], 2);

    for procedure in [&[][..], &["recover"], &["snapshot", "restore", "backup"]] {
        kill_all(&mut cluster);
        if procedure.contains(&"restore") {
            cluster.nodes[0].wipe();
        }
        if !procedure.is_empty() {
            let arguments = [procedure, &["--quarantine=0", "--yes"]].concat();
            let ended = run_on(&cluster, 0, &arguments);
            let warns = ended
                .output
                .contains("(jobs: 2). Newer jobs and failures are forgotten");
            assert!(ended.code == 0 && warns, "{ended:?}");
        }
        cluster.start_all();
        await_ready(&cluster.nodes[0]);
        assert_eq!(await_jobs(&cluster, &STATES), jobs, "{procedure:?}");
        assert_eq!(slot_of(&cluster, "b"), Some(1), "{procedure:?}");
    }
    assert_eq!([attempt(&cluster), attempt(&cluster)], ["2\n", ""]);
}
