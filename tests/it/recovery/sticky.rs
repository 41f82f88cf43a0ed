//! Sticky locks and the records of runs, through a restart, a restore and a recovery.

use super::*;
use crate::harness::holder::Holder;

const LOST: &str = "not in this data are lost, and the quarantine does not cover them";

#[test]
fn they_survive_a_restart_of_all_nodes_and_a_restore_brings_back_those_of_the_backup() {
    let mut cluster = start(&[]);
    let holder = Holder::connect(&cluster.nodes);
    let hold = |key| holder.try_hold_as(key, "ops").expect("it is free");
    let (kept, returning) = (hold("kept"), hold("returning"));
    assert!(holder.try_run("job", "saved").expect("a leader"));

    kill_all(&mut cluster);
    cluster.start_all();
    assert_eq!(holder.token_of("kept", "ops"), Some(kept));
    assert_held(&mut cluster, "kept");
    assert!(!holder.try_run("job", "saved").expect("a leader"));

    eventually("a backup with the locks and the record", SETTLE, || {
        let saved = run_until_done(&cluster, &["snapshot", "save", "backup", "--json"]).json();
        (saved["locks_held"] == 3).then_some(())
    });
    holder.release_as("returning", "ops").expect("a leader");
    assert_eq!(holder.token_of("returning", "ops"), None);
    hold("lost");
    assert!(holder.try_run("job", "unsaved").expect("a leader"));
    kill_all(&mut cluster);
    cluster.nodes.iter().for_each(Server::wipe);

    let restore = ["snapshot", "restore", "backup", "--quarantine=0", "--yes"];
    let plan = run_on(&cluster, 0, &restore[..4]).output;
    assert!(plan.contains(LOST), "{plan}");
    assert!(plan.contains("(sticky locks: 2, records: 1)"), "{plan}");
    assert_eq!(run_on(&cluster, 0, &restore).code, 0);
    cluster.nodes[0].start();
    await_ready(&cluster.nodes[0]);
    let tokens = ["kept", "returning", "lost"].map(|key| holder.token_of(key, "ops"));
    assert_eq!(tokens, [Some(kept), Some(returning), None]);
    assert!(!holder.try_run("job", "saved").expect("a leader"));
    assert!(holder.try_run("job", "unsaved").expect("a leader"));
    assert_held(&mut cluster, "kept");
    holder.release_as("kept", "ops").expect("a leader");
    assert!(holder.try_hold_as("kept", "next").expect("it is free") > kept);
}

#[test]
fn a_recovered_sticky_lock_is_renewed_and_released_but_not_acquired_during_the_quarantine() {
    let mut cluster = prepare(1, &[]);
    let without_data = run_on(&cluster, 0, &["recover", "--tokens-from=1"]).output;
    assert!(without_data.contains(LOST) && !without_data.contains("are kept"));
    cluster.start_all();
    let holder = Holder::connect(&cluster.nodes);
    let token = holder.try_hold_as("freeze", "ops").expect("it is free");
    kill_all(&mut cluster);

    let plan = run_on(&cluster, 0, &["recover"]).output;
    assert!(plan.contains("(sticky locks: 1, records: 0)"), "{plan}");
    assert_eq!(run_on(&cluster, 0, &["recover", "--yes"]).code, 0);
    cluster.start_all();
    assert_eq!(holder.token_of("freeze", "ops"), Some(token));
    let acquire = [
        "acquire", "--holder", "ops", "--lease", "1h", "--wait", "1", "freeze", "--addrs",
    ];
    let refused = run(
        &cluster,
        &[&acquire[..], &[&cluster.nodes[0].address]].concat(),
    );
    refused.assert_refused(75, "it is in quarantine");
    holder.release_as("freeze", "ops").expect("a leader");
    assert_eq!(holder.token_of("freeze", "ops"), None);
    await_not_ready(&cluster.nodes[0], "until the leases");
}
