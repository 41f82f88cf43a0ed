//! Members come, go and are replaced.

use std::fs;

use super::*;
use crate::harness::http::request;

fn await_members(cluster: &Cluster, voters: usize, learners: usize) {
    eventually(
        &format!("{voters} voters, {learners} learners"),
        SETTLE,
        || {
            let shown = run(cluster, &["members"]).output;
            let counted = ["voter", "learner"].map(|kind| shown.matches(kind).count());
            (counted == [voters, learners]).then_some(())
        },
    );
}

#[test]
#[ignore = "heavy: runs five nodes under load"]
fn three_nodes_become_five_and_three_again_under_load_and_lose_nothing() {
    let mut cluster = prepare(5, &["--snapshot-entries", "100"]);
    let first = &mut cluster.nodes[..3];
    let peers: Vec<_> = first
        .iter()
        .map(|node| format!("{}={}", node.address, node.peer_address))
        .collect();
    for node in first {
        node.set_flag("--cluster-peers", &peers.join(","));
        node.spawn();
    }
    cluster.settle();
    let clients = start_clients(&cluster);
    clients.check("with three nodes");
    for node in [3, 4] {
        cluster.nodes[node].start();
        add(&cluster, node);
        clients.check("after a node was added");
    }
    await_members(&cluster, 5, 0);
    for node in [0, 1] {
        cluster.nodes[node].stop();
        run_until_done(
            &cluster,
            &["members", "remove", &cluster.nodes[node].address, "--yes"],
        );
        clients.check("after a node was removed");
    }
    await_members(&cluster, 3, 0);
    cluster.nodes[2].kill();
    clients.check("with the two new nodes alone");
    clients.finish();
}

#[test]
fn one_of_two_voters_can_be_removed_only_while_it_runs() {
    let mut cluster = start(&[]);
    let (key, _) = grant(&mut cluster, "held");
    // A cluster cannot be formed with two nodes, so it shrinks to two.
    let third = cluster.nodes[2].address.clone();
    cluster.nodes.truncate(2);
    run_until_done(&cluster, &["members", "remove", &third, "--yes"]);

    let leader = cluster.settle();
    let address = cluster.nodes[1 - leader].address.clone();
    cluster.nodes[1 - leader].stop();
    await_not_ready(&cluster.nodes[leader], "");
    let refused = run(&cluster, &["members", "remove", &address, "--yes"]);
    assert_eq!(refused.code, 69, "{refused:?}");

    cluster.start_all();
    await_members(&cluster, 2, 0);
    let removed = 1 - cluster.settle();
    let address = cluster.nodes[removed].address.clone();
    eventually("the advice to keep it running", SETTLE, || {
        let plan = run(&cluster, &["members", "remove", &address]).output;
        assert!(!plan.contains("stop it first"), "{plan}");
        plan.contains("Keep it running").then_some(())
    });
    run_until_done(&cluster, &["members", "remove", &address, "--yes"]);
    cluster.nodes[removed].kill();
    await_members(&cluster, 1, 0);
    assert_held(&mut cluster, &key);
    grant(&mut cluster, "alone");
}

#[test]
fn a_node_without_its_volume_waits_and_is_a_voter_as_before_when_the_volume_is_back() {
    let mut cluster = start(&[DEFAULT_TIMERS, &["--cluster-replace-after", "300"]].concat());
    let (key, _) = grant(&mut cluster, "held");
    let volume = cluster.dir().join("volume");
    let node = &mut cluster.nodes[2];
    node.kill();
    fs::rename(node.data_dir(), &volume).expect("it can be moved");
    node.start();
    await_log(
        node,
        "the replacement of the voter with this address is delayed",
    );
    let word = format!("`ticketing members add {} --yes`", node.address);
    await_log(node, &word);
    assert!(await_status(&cluster, &word).contains("(CLUSTER_REPLACE_AFTER)"));

    let node = &mut cluster.nodes[2];
    node.kill();
    node.wipe();
    fs::rename(&volume, node.data_dir()).expect("it can be moved");
    node.start();
    await_ready(node);
    await_members(&cluster, 3, 0);
    cluster.nodes[0].kill();
    assert_held(&mut cluster, &key);
}

#[test]
#[ignore = "heavy: waits for many election timeouts"]
fn a_second_replacement_needs_an_operator_also_after_a_restart_of_all_nodes() {
    let mut cluster = start(&[DEFAULT_TIMERS, &["--cluster-replace-after", "1"]].concat());
    let (key, _) = grant(&mut cluster, "held");
    for node in [2, 1] {
        cluster.nodes.iter().for_each(await_ready);
        await_members(&cluster, 3, 0);
        // The change before is committed when an entry behind it is.
        grant(&mut cluster, "later");
        cluster.nodes[node].kill();
        cluster.nodes[node].wipe();
        cluster.nodes[node].start();
    }
    await_log(
        &cluster.nodes[1],
        "the replacement of the voter with this address is delayed",
    );
    for node in [0, 2] {
        eventually("the notice", SETTLE, || {
            let notices = status(&cluster.nodes[node])["notices"].to_string();
            notices
                .contains("an hour after the last replacement")
                .then_some(())
        });
    }
    kill_all(&mut cluster);
    cluster.start_all();
    await_status(&cluster, "an hour after the last replacement");
    await_members(&cluster, 3, 1);

    add(&cluster, 1);
    await_members(&cluster, 3, 0);
    grant(&mut cluster, "last");
    cluster.nodes[0].kill();
    assert_held(&mut cluster, &key);
}

#[test]
fn any_node_passes_an_operators_request_to_the_leader_which_checks_the_token() {
    let mut cluster = start(&[]);
    for node in 0..3 {
        let (key, token) = grant(&mut cluster, &format!("stuck{node}"));
        let admin = &cluster.nodes[node].admin.clone();
        let path = format!("/leader/v1/locks/release?key={key}&token={token}&reason=none");
        let answer = eventually("an answer of the leader", SETTLE, || {
            Some(request("POST", admin, &path, "")).filter(|answer| answer.status != 503)
        });
        assert_eq!(answer.status, 401, "{answer:?}");
        assert_held(&mut cluster, &key);

        let members = run_until_done(&cluster, &["members", "--admin", admin]);
        assert_eq!(members.output.matches("voter").count(), 3);
        let force = [
            "release", "--force", &key, "--reason", "stuck", "--yes", "--admin", admin,
        ];
        eventually("the lock is not held", SETTLE, || {
            (run(&cluster, &force).code == 79).then_some(())
        });
        let is_audit = |line: &str| {
            ["by force", "client=127.0.0.1:", &key]
                .iter()
                .all(|part| line.contains(part))
        };
        eventually("the release is logged", SETTLE, || {
            let logs: String = cluster.nodes.iter().map(Server::log).collect();
            logs.lines().any(is_audit).then_some(())
        });
    }
}

#[test]
#[ignore = "needs strace"]
fn a_removal_that_was_reported_survives_a_crash_of_all_nodes() {
    let mut cluster = start(&["--cluster-election-timeout-ms", "5000"]);
    cluster.nodes.iter().for_each(await_ready);
    let leader = cluster.settle();
    let (follower, removed) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[removed].kill();
    // A write that has not begun is lost with its process, as one without a sync is in a power cut.
    // Only the first of each thread is slow, so that an election can still succeed.
    let delay = "delay_enter=3000000:when=1";
    let slow = |node: usize| disks::inject(&cluster.nodes[node], "pwrite64", delay, &[]);
    let straces = [leader, follower].map(slow);
    eventually("strace is attached", SETTLE, || {
        let is_attached = straces.iter().all(|one| one.log().contains("attached"));
        is_attached.then_some(())
    });
    let address = cluster.nodes[removed].address.clone();
    run_until_done(&cluster, &["members", "remove", &address, "--yes"]);
    kill_all(&mut cluster);
    for node in [leader, follower] {
        cluster.nodes[node].start();
    }
    let members = run_until_done(&cluster, &["members"]).output;
    assert!(!members.contains(&address), "{members}");
    assert!(straces.iter().all(|one| one.log().contains("DELAYED")));
}
