//! A new cluster follows a lost one: from a backup, from a survivor, from a token alone.

use std::fs;
use std::time::{Duration, Instant};

use super::*;
use crate::harness::holder::Holder;

fn number(value: &Value) -> u64 {
    value.as_u64().expect("a number")
}

/// Adds the other two nodes, which are empty, and has them go on without `first`.
fn grow(cluster: &mut Cluster, first: usize) {
    let clients = start_clients(cluster);
    for node in (0..3).filter(|node| *node != first) {
        cluster.nodes[node].start();
        add(cluster, node);
        clients.check("after a node was added");
    }
    cluster.nodes[first].kill();
    clients.check("without the first node");
    clients.finish();
}

fn assert_quarantined(cluster: &mut Cluster) {
    assert_eq!(cluster.ask(&acquire("k", 5, 1, 1)), Frame::busy(1, "k"));
    await_status(cluster, "until the leases of the earlier cluster expire");
    let leader = cluster.leader();
    await_not_ready(&cluster.nodes[leader], "until the leases");
}

#[test]
fn a_backup_is_restored_into_one_node_and_grown_to_three_and_no_token_comes_twice() {
    let mut cluster = start(&[]);
    let (key, token) = grant(&mut cluster, "before");
    let saved = eventually("a backup with the grant", SETTLE, || {
        let saved = run_until_done(&cluster, &["snapshot", "save", "backup", "--json"]).json();
        (number(&saved["last_token"]) >= token).then_some(saved)
    });
    assert_eq!(
        run(&cluster, &["snapshot", "inspect", "backup", "--json"]).json(),
        saved
    );
    let (_, unsaved) = grant(&mut cluster, "after");
    kill_all(&mut cluster);

    let restore = [
        "snapshot",
        "restore",
        "backup",
        "--quarantine",
        "3",
        "--yes",
    ];
    run_on(&cluster, 1, &restore).assert_refused(1, "it contains data");
    cluster.nodes.iter().for_each(Server::wipe);
    let mut bytes = fs::read(cluster.dir().join("backup")).expect("it was saved");
    bytes[40] ^= 1;
    fs::write(cluster.dir().join("damaged"), bytes).expect("it can be written");
    run_on(&cluster, 1, &["snapshot", "restore", "damaged", "--yes"]).assert_refused(1, "checksum");
    run_on(&cluster, 1, &restore[..5]).assert_refused(64, "--yes");
    assert!(!cluster.nodes[1].data_dir().exists());
    assert_eq!(run_on(&cluster, 1, &restore).code, 0);

    let started = Instant::now();
    cluster.nodes[1].start();
    let (_, first) = grant(&mut cluster, "after");
    assert!(started.elapsed() >= Duration::from_secs(3));
    assert!(first > unsaved && first > token + 1_000_000_000, "{first}");
    assert_ne!(status(&cluster.nodes[1])["cluster_id"], saved["cluster_id"]);
    grow(&mut cluster, 1);
    assert_held(&mut cluster, &key);
    assert!(grant(&mut cluster, "last").1 > first);
}

#[test]
fn a_survivor_counts_the_tail_of_its_log_and_begins_a_cluster_above_it() {
    let mut cluster = start(&["--snapshot-entries", "16"]);
    let clients = start_clients(&cluster);
    clients.check("before the loss");
    clients.finish();
    inspect(&cluster, 0).assert_refused(1, "stop the node first");
    // A node writes down that an entry is committed only with the next one.
    let (survivor, key, token) = eventually("a grant in the tail of a log", 2 * SETTLE, || {
        cluster.start_all();
        let (key, token) = grant(&mut cluster, "held");
        kill_all(&mut cluster);
        let found = [0, 1, 2].map(|node| inspect(&cluster, node).json());
        let has = |found: &Value| number(&found["last_token"]) >= token;
        assert!(
            found.iter().filter(|found| has(found)).count() >= 2,
            "{found:?}"
        );
        let in_tail = |found: &Value| has(found) && number(&found["committed_token"]) < token;
        Some((found.iter().position(in_tail)?, key, token))
    });
    let before = inspect(&cluster, survivor).json();
    let shown = run_on(&cluster, survivor, &["recover"]);
    shown.assert_refused(64, "--yes");
    assert!(
        shown.output.contains("for 250 s") && shown.output.contains("Risks"),
        "{shown:?}"
    );
    assert_eq!(inspect(&cluster, survivor).json(), before);

    let recover = [
        "recover",
        "--tokens-ahead",
        "500",
        "--quarantine",
        "1",
        "--yes",
        "--json",
    ];
    assert_eq!(run_on(&cluster, survivor, &recover).json()["done"], true);
    let after = inspect(&cluster, survivor).json();
    assert_eq!(after["last_token"], number(&before["last_token"]) + 500);
    assert_ne!(after["cluster_id"], before["cluster_id"]);
    for lost in (0..3).filter(|node| *node != survivor) {
        cluster.nodes[lost].wipe();
    }
    cluster.nodes[survivor].start();
    assert!(grant(&mut cluster, "first").1 > token + 500);
    grow(&mut cluster, survivor);
    cluster.start_all();
    assert_held(&mut cluster, &key);
}

#[test]
fn a_grant_is_renewed_after_a_restart_but_not_after_a_recovery_or_a_restore() {
    let mut cluster = prepare(1, &[]);
    cluster.start_all();
    let holder = Holder::connect(&cluster.nodes);
    let recover = ["recover", "--quarantine=0", "--yes"];
    let restore = ["snapshot", "restore", "backup", "--quarantine=0", "--yes"];
    for (key, command) in [("recovered", &recover[..]), ("restored", &restore[..])] {
        let ticket = holder.try_hold(key).expect("the cluster offers level 2");
        kill_all(&mut cluster);
        cluster.start_all();
        assert!(holder.renew(&ticket));
        run_until_done(&cluster, &["snapshot", "save", "backup"]);
        kill_all(&mut cluster);
        if key == "restored" {
            cluster.nodes[0].wipe();
        }
        assert_eq!(run_on(&cluster, 0, command).code, 0);
        cluster.start_all();
        assert!(!holder.renew(&ticket), "{key}");
        await_ready(&cluster.nodes[0]);
        assert_held(&mut cluster, key);
    }
    let renewable = holder.try_hold("new");
    assert!(renewable.is_ok(), "no level 2: {renewable:?}");
}

#[test]
fn no_sequence_of_recoveries_and_restores_grants_a_token_twice() {
    let mut cluster = prepare(1, &[]);
    cluster.start_all();
    let mut last = grant(&mut cluster, "first").1;
    run_until_done(&cluster, &["snapshot", "save", "old"]);
    let steps = [
        "snapshot restore old",
        "snapshot restore old",
        "recover",
        "snapshot restore new",
        "snapshot restore old",
        "recover --tokens-from=5000",
    ];
    for (number, step) in steps.into_iter().enumerate() {
        run_until_done(&cluster, &["snapshot", "save", "new"]);
        last = last.max(grant(&mut cluster, &format!("unsaved-{number}")).1);
        kill_all(&mut cluster);
        if step != "recover" {
            cluster.nodes[0].wipe();
        }
        let command = Vec::from_iter(step.split(' ').chain(["--quarantine=0", "--yes"]));
        assert_eq!(run_on(&cluster, 0, &command).code, 0);
        cluster.start_all();
        let (_, token) = grant(&mut cluster, &format!("after-{number}"));
        assert!(
            last < token && token < 1 << 53,
            "{step}: {token} after {last}"
        );
        last = token;
    }
}

#[test]
fn without_any_data_a_cluster_begins_above_a_token_that_is_named() {
    let mut cluster = prepare(3, &[]);
    inspect(&cluster, 0).assert_refused(1, "is not a data directory");
    run_on(&cluster, 0, &["recover", "--yes"]).assert_refused(64, "--tokens-from");
    let ended = run_on(
        &cluster,
        0,
        &[
            "recover",
            "--tokens-from=5000",
            "--tokens-ahead=1",
            "--quarantine",
            "--yes",
        ],
    );
    assert_eq!(ended.code, 0, "{ended:?}");
    for _ in 0..2 {
        cluster.nodes[0].start();
        assert_quarantined(&mut cluster);
        assert_eq!(status(&cluster.nodes[0])["tokens_granted"], 5000);
        cluster.nodes[0].kill();
    }
}

#[test]
fn a_floor_needs_all_initial_members_and_its_quarantine_outlives_the_leader() {
    let mut cluster = prepare(3, &["--cluster-token-floor", "5000"]);
    cluster.nodes[2].set_flag("--cluster-token-floor", "0");
    cluster.nodes.iter_mut().for_each(Server::spawn);
    for node in &cluster.nodes {
        await_log(
            node,
            "CLUSTER_TOKEN_FLOOR or CLUSTER_QUARANTINE_SECONDS differs",
        );
    }
    cluster.nodes[2].kill();
    cluster.nodes[2].set_flag("--cluster-token-floor", "5000");
    cluster.start_all();
    assert_quarantined(&mut cluster);
    let leader = cluster.leader();
    cluster.nodes[leader].kill();
    assert_quarantined(&mut cluster);
}

#[test]
fn a_floor_lifts_a_cluster_that_began_at_1_and_takes_effect_once() {
    let mut cluster = prepare(1, &[]);
    cluster.start_all();
    let mut last = grant(&mut cluster, "low").1;
    cluster.nodes[0].set_variable("CLUSTER_TOKEN_FLOOR", "5000");
    for seconds in ["1", "250"] {
        cluster.nodes[0].kill();
        cluster.nodes[0].set_variable("CLUSTER_QUARANTINE_SECONDS", seconds);
        cluster.start_all();
        let (_, token) = grant(&mut cluster, seconds);
        assert!(token > last.max(5000), "{token} after {last}");
        last = token;
    }
}
