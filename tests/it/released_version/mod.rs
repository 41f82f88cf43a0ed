//! A rolling upgrade from the released server under load, and the rollback.
//!
//! `build` makes that server from the history of the repository. These tests guard every format
//! that two builds share: the data directory, Raft's messages, snapshots and control requests.
//!
//! Only the last release runs as a server. For the switch from older formats, which stored data
//! still needs, a current server plays an older one, and an older command line calls it.

mod encryption;
mod jobs;
mod mixed;
mod old_levels;

use std::path::Path;
use std::process::Command;

use client::Error;

use crate::harness::clients::Clients;
use crate::harness::holder::Holder;
use crate::harness::process::{
    binary, caller_of_old_levels, clean, older_format, released_version,
};
use crate::harness::{
    Cluster, DEFAULT_TIMERS, Frame, SETTLE, Server, acquire, eventually, release,
};
use crate::recovery::jobs::{await_jobs, call, slot_of};
use crate::recovery::{
    assert_held, await_ready, grant, kill_all, prepare, run_until_done, start_clients, status,
};

const SNAPSHOT_ENTRIES: u64 = 50;

/// The numbers of nodes to upgrade before a rollback. A cluster on an older format than 5 switches
/// once its last node is upgraded.
const ALL: usize = 3;
const ALL_BUT_ONE: usize = 2;

#[test]
#[ignore = "needs the released version"]
fn a_cluster_is_upgraded_and_rolled_back_under_load_without_losing_a_lock() {
    upgrade_with_sticky_locks_and_records(&released_version(), ALL);
}

#[test]
#[ignore = "needs the released version"]
fn a_cluster_of_format_4_is_rolled_back_before_its_last_node_and_then_upgraded() {
    upgrade_with_sticky_locks_and_records(&older_format(4), ALL_BUT_ONE);
}

/// Upgrades `count` nodes, rolls them back, and upgrades all for good.
fn upgrade_with_sticky_locks_and_records(released: &Path, count: usize) {
    let mut cluster = start_released(released);
    let holder = Holder::connect(&cluster.nodes);
    let ticket = holder.try_hold("renewed").expect("a leader");
    let token = holder.try_hold_as("freeze", "ops").expect("a leader");
    assert!(holder.try_run("job", "1").expect("a leader"));
    let mut runs = 1;
    let mut assert_all_is_kept = || {
        assert!(holder.renew(&ticket));
        // Both builds answer both new forms of `s`.
        assert_eq!(
            holder.try_hold_as("freeze", "ops").expect("a leader"),
            token
        );
        holder.try_hold_as("step", "ops").expect("a leader");
        holder.release_as("step", "ops").expect("a leader");
        // Each step adds a record, and finds all earlier ones.
        runs += 1;
        for id in 1..=runs {
            assert_eq!(
                holder.try_run("job", &id.to_string()).expect("a leader"),
                id == runs
            );
        }
    };
    upgrade_and_roll_back(&mut cluster, released, count, &mut assert_all_is_kept);
    upgrade_for_good(&mut cluster);
    assert_all_is_kept();
}

/// Upgrades all nodes, and lets them crash after the switch.
fn upgrade_for_good(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        restart_with(node, None);
    }
    await_format_5(cluster);
    kill_all(cluster);
    cluster.start_all();
}

#[test]
#[ignore = "needs the released version"]
fn jobs_and_slots_begin_at_the_switch_and_include_those_of_released_clients() {
    let old = || clean(Command::new(caller_of_old_levels()));
    let mut cluster = start_released(&older_format(3));
    // Only the older command line runs jobs and takes permits at level 3.
    let assert_each_skips_the_other = |cluster: &Cluster, id: &str| {
        let new = || if id == "after" { binary() } else { old() };
        for (key, programs) in [("old", [old(), new()]), ("new", [new(), old()])] {
            let line = format!("once --id {id} --remember 1d {key} -- echo ran");
            let ends = programs.map(|program| call(program, cluster, &line));
            let found = ends.each_ref().map(|end| (end.code, &*end.output));
            assert_eq!(found, [(0, "ran\n"), (0, "")], "{ends:?}");
        }
    };
    assert_each_skips_the_other(&cluster, "before");
    assert_eq!(
        call(
            old(),
            &cluster,
            "once --id 1 --remember 1d earlier -- false"
        )
        .code,
        1
    );
    let has_slot = |cluster: &Cluster, name: &str| {
        let line = format!("acquire --json --permits 3 --lease 1h --wait 60 --holder {name} pool");
        let ended = call(old(), cluster, &line);
        assert_eq!(ended.code, 0, "{ended:?}");
        ended.output.contains("slot")
    };
    assert_eq!(["a", "c"].map(|name| has_slot(&cluster, name)), [false; 2]);
    (0..2).for_each(|index| restart_with(&mut cluster.nodes[index], None));
    transfer(&mut cluster, 0);
    assert_each_skips_the_other(&cluster, "mixed");
    assert!(!has_slot(&cluster, "b"));
    assert_eq!(call(old(), &cluster, "release --holder a pool").code, 0);
    await_equal_states(&cluster);

    // The leader serves through the switch.
    restart_with(&mut cluster.nodes[2], None);
    eventually("level 4", SETTLE, || has_slot(&cluster, "b").then_some(()));
    assert_each_skips_the_other(&cluster, "after");
    assert_eq!(
        call(old(), &cluster, "once --id 1 --remember 1d later -- false").code,
        1
    );
    assert_eq!(
        call(
            old(),
            &cluster,
            "once --id 1 --remember 1d earlier -- echo ran"
        )
        .output,
        ""
    );
    let assert_all_is_shown = |cluster: &Cluster| {
        let slots = ["c", "b", "d"].map(|name| slot_of(cluster, name));
        assert_eq!(slots, [0, 1, 2].map(Some));
        let states = [
            ["earlier", "failed"],
            ["later", "failed"],
            ["new", "ok"],
            ["old", "ok"],
        ];
        await_equal_states(cluster);
        await_jobs(cluster, &states)
    };
    let jobs = assert_all_is_shown(&cluster);
    kill_all(&mut cluster);
    cluster.start_all();
    assert_eq!(assert_all_is_shown(&cluster), jobs);
}

fn await_format_5(cluster: &Cluster) {
    for node in &cluster.nodes {
        eventually("the switch to format version 5", SETTLE, || {
            (status(node)["format_version_written"] == 5).then_some(())
        });
    }
}

fn await_equal_states(cluster: &Cluster) {
    eventually("all nodes have the same state hash", SETTLE, || {
        let [a, b, c] = [0, 1, 2].map(|index| status(&cluster.nodes[index])["state_hash"].clone());
        (!a.is_null() && a == b && b == c).then_some(())
    });
}

#[test]
#[ignore = "needs the released version"]
fn a_cluster_of_level_1_is_rolled_back_before_its_last_node() {
    let released = older_format(1);
    upgrade_and_roll_back(
        &mut start_released(&released),
        &released,
        ALL_BUT_ONE,
        || (),
    );
}

fn start_released(released: &Path) -> Cluster {
    // Each replacement waits for ten election timeouts, and all must fit into the held leases.
    let snapshots = ["--snapshot-entries", &SNAPSHOT_ENTRIES.to_string()];
    let mut cluster = prepare(3, &[DEFAULT_TIMERS, &snapshots].concat());
    for node in &mut cluster.nodes {
        node.set_binary(Some(released));
    }
    cluster.start_all();
    for node in &cluster.nodes {
        await_ready(node);
        assert!(runs_released(node));
    }
    cluster
}

fn upgrade_and_roll_back(
    cluster: &mut Cluster,
    released: &Path,
    count: usize,
    mut after_each_step: impl FnMut(),
) {
    let clients = start_clients(cluster);
    clients.check("before the upgrade");

    let mut grants = vec![grant(cluster, "before")];
    for (binary, step) in [(None, "upgrade"), (Some(released), "rollback")] {
        for index in 0..count {
            restart_with(&mut cluster.nodes[index], binary);
            clients.check(&format!("{step} of node {index}"));
            if index == 0 {
                work_across_builds(cluster, &clients, step);
            }
            grants.push(grant(cluster, &format!("{step}{index}")));
            after_each_step();
        }
        // Each build recovers from a crash what the two have written together.
        kill_all(cluster);
        cluster.start_all();
        cluster.nodes.iter().for_each(await_ready);
        clients.check(&format!("after the {step} and a crash of all nodes"));
        after_each_step();
        for (key, _) in &grants {
            assert_held(cluster, key);
        }
    }
    assert!(grants.is_sorted_by(|a, b| a.1 < b.1), "{grants:?}");
    clients.finish();
}

#[test]
#[ignore = "needs the released version"]
fn empty_nodes_of_both_builds_form_one_cluster() {
    // The first node initiates the bootstrap, so each build has both roles once.
    let cases = [released_version(), older_format(2), older_format(1)]
        .map(|old| [(old.clone(), 0..1), (old, 1..3)]);
    for (released, released_nodes) in cases.concat() {
        let mut cluster = prepare(3, &[]);
        for node in &mut cluster.nodes[released_nodes] {
            node.set_binary(Some(&released));
        }
        cluster.start_all();
        cluster.nodes.iter().for_each(await_ready);
        grant(&mut cluster, "key");
    }
}

#[test]
#[ignore = "needs the released version"]
fn an_upgraded_cluster_offers_level_4_after_the_switch_to_clients_that_stay_connected() {
    let released = older_format(1);
    let mut cluster = prepare(3, &[]);
    for node in &mut cluster.nodes {
        node.set_binary(Some(&released));
    }
    cluster.start_all();
    cluster.nodes.iter().for_each(await_ready);
    let (clients, holder) = (start_clients(&cluster), Holder::connect(&cluster.nodes));
    let (old_key, _) = grant(&mut cluster, "old");
    let assert_level_1 = |when: &str| {
        let refused = holder.try_hold("job");
        assert!(
            matches!(refused, Err(Error::Unsupported)),
            "{when}: {refused:?}"
        );
        clients.check(when);
    };
    assert_level_1("before the upgrade");
    for index in 0..2 {
        restart_with(&mut cluster.nodes[index], None);
        transfer(&mut cluster, index);
        assert_level_1("while a member runs the released build");
    }

    // The leader keeps its connections, and announces the switch on them.
    restart_with(&mut cluster.nodes[2], None);
    let ticket = eventually("level 4", SETTLE, || holder.try_hold("job").ok());
    assert_eq!(status(&cluster.nodes[1])["format_version_written"], 5);
    kill_all(&mut cluster);
    cluster.start_all();
    assert!(holder.renew(&ticket));
    assert_held(&mut cluster, &old_key);
    clients.check("after the switch and a crash of all nodes");
    clients.finish();
}

/// Plays one session of level 1 to a new server of each build.
#[test]
#[ignore = "needs the released version"]
fn a_session_of_level_1_gets_the_bytes_that_the_released_server_sends() {
    let released = released_version();
    let [old, new] = [Some(&*released), None].map(|binary| {
        let mut cluster = prepare(1, &["--max-waiters", "1"]);
        cluster.nodes[0].set_binary(binary);
        cluster.start_all();
        let mut session = cluster.leader_session();
        let requests = [
            acquire("k", 0, 250, 1),
            acquire("k", 0, 250, 2),
            [acquire("k", 255, 250, 3), acquire("k", 255, 250, 4)].concat(),
            release("k", 9),
            release("k", 1),
            Vec::new(),
            release("k", 0),
            b"a".to_vec(),
        ];
        requests.map(|request| session.ask(request))
    });
    assert_eq!(old, new);
    assert_eq!(new[5], Frame::granted(2, 3, "k"));
}

fn runs_released(node: &Server) -> bool {
    let program = |path: &str| std::fs::canonicalize(path).expect("it exists");
    program(&format!("/proc/{}/exe", node.process().pid()))
        != program(env!("CARGO_BIN_EXE_ticketing"))
}

/// Restarts a node with the released binary, or with the current one for `None`.
fn restart_with(node: &mut Server, binary: Option<&Path>) {
    assert!(node.stop().success());
    node.set_binary(binary);
    node.start();
    await_ready(node);
    assert_eq!(runs_released(node), binary.is_some());
}

/// Makes node 0, which runs another build than the other two, exchange every kind of message with
/// node 1 in both directions.
fn work_across_builds(cluster: &mut Cluster, clients: &Clients, step: &str) {
    for (leader, follower) in [(0, 1), (1, 0)] {
        transfer(cluster, leader);
        catch_up_by_snapshot(cluster, leader, follower);
        transfer(cluster, leader);
        replace(cluster, follower);
        clients.check(&format!("{step}, node {leader} leads"));
    }
    // The two that remain run different builds, and need each other's vote.
    transfer(cluster, 2);
    cluster.nodes[2].kill();
    clients.check(&format!("{step}, after a failover"));
    cluster.nodes[2].start();
    await_ready(&cluster.nodes[2]);
}

fn transfer(cluster: &mut Cluster, to: usize) {
    let address = cluster.nodes[to].address.clone();
    while cluster.settle() != to {
        run_until_done(cluster, &["leader", "transfer", "--to", &address, "--yes"]);
    }
}

/// Keeps a follower down until the entries that it lacks are purged.
fn catch_up_by_snapshot(cluster: &mut Cluster, leader: usize, follower: usize) {
    let index = |node: &Server, field: &str| status(node)[field].as_u64();
    cluster.nodes[follower].kill();
    let node = &cluster.nodes[leader];
    let last = index(node, "last_log_index").expect("the leader has a log");
    eventually("the follower's next entry is purged", SETTLE, || {
        index(node, "purged_index").filter(|purged| *purged > last)
    });
    let node = &mut cluster.nodes[follower];
    let logged = node.log().len();
    node.start();
    eventually("a snapshot is installed", SETTLE, || {
        node.log()[logged..].find("installed a snapshot from the leader")
    });
    await_ready(node);
}

/// Restarts a node empty, and waits until it is a voter again.
fn replace(cluster: &mut Cluster, index: usize) {
    let node = &mut cluster.nodes[index];
    node.kill();
    node.wipe();
    node.start();
    await_ready(node);
}
