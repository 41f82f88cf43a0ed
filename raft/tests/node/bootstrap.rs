//! Empty nodes that form a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Bootstrap, Error};

use crate::cluster::{Cluster, Running, Settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_bootstraps_its_cluster_and_serves() {
    let mut cluster = Cluster::started(1, Settings::default()).await;
    assert_eq!(cluster.acquire("a").await.token.get(), 1);

    drop(cluster.kill(0));
    cluster.start(0).await;
    assert_eq!(
        cluster.acquire("b").await.token.get(),
        2,
        "the counter survives a restart"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_empty_nodes_bootstrap_one_cluster() {
    let cluster = Cluster::started(3, Settings::default()).await;
    assert_eq!(cluster.acquire("a").await.token.get(), 1);
    cluster.until_equal().await;
    let clusters: Vec<_> = cluster
        .running()
        .map(|(_, node)| node.overview().cluster_id)
        .collect();
    assert!(clusters[0].is_some());
    assert!(clusters.iter().all(|id| *id == clusters[0]), "{clusters:?}");
    for (_, node) in cluster.running() {
        assert_eq!(node.overview().members.len(), 3);
        assert!(node.overview().members.iter().all(|member| member.voter));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_begins_while_a_peer_is_missing() {
    let mut cluster = Cluster::stopped(3, Settings::default());
    cluster.start(0).await;
    cluster.start(1).await;
    tokio::time::sleep(cluster.settings.election_timeout() * 3).await;
    for (_, node) in cluster.running() {
        assert_eq!(node.overview().members, [], "{}", cluster.show());
        assert_eq!(node.overview().last_log, None, "{}", cluster.show());
    }

    cluster.start(2).await;
    cluster.until_serving().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_peer_lists_stop_both_nodes_and_the_message_names_both_lists() {
    let mut cluster = Cluster::stopped(3, Settings::default());
    let all = cluster.peers();
    let two = all[..2].to_vec();
    cluster.try_start(0, two, Bootstrap::Auto).await.unwrap();
    cluster
        .try_start(1, all.clone(), Bootstrap::Auto)
        .await
        .unwrap();

    for number in 0..2 {
        let failed = cluster.node(number).node.failed();
        let error = tokio::time::timeout(Duration::from_secs(20), failed)
            .await
            .unwrap();
        assert!(matches!(error, Error::PeerLists { .. }), "{error}");
        let message = error.to_string();
        assert!(
            message.contains(&all[2].client),
            "the longer list: {message}"
        );
        assert_eq!(
            message.matches(&all[0].raft).count(),
            2,
            "both lists: {message}"
        );
    }
    for (_, node) in cluster.running() {
        assert_eq!(node.overview().members, []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_without_this_node_is_a_settings_error() {
    let mut cluster = Cluster::stopped(2, Settings::default());
    let other = cluster.peers()[1..].to_vec();
    let error = cluster
        .try_start(0, other, Bootstrap::Auto)
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Settings(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_never_a_full_set_of_empty_disks_does_not_start_over() {
    let never = Settings {
        bootstrap: Bootstrap::Never,
        ..Settings::default()
    };
    let mut cluster = Cluster::stopped(3, never);
    for number in 0..3 {
        cluster.start(number).await;
    }
    tokio::time::sleep(cluster.settings.election_timeout() * 3).await;
    for (number, node) in cluster.running() {
        assert_eq!(node.overview().members, [], "node {number}");
        assert_eq!(node.overview().cluster_id, None, "node {number}");
    }

    // The same disks do form a cluster when they may.
    cluster.settings.bootstrap = Bootstrap::Auto;
    for number in 0..3 {
        drop(cluster.kill(number));
        cluster.start(number).await;
    }
    cluster.until_serving().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_peer_that_may_not_bootstrap_holds_up_the_others() {
    let mut cluster = Cluster::stopped(3, Settings::default());
    let peers = cluster.peers();
    cluster.start(0).await;
    cluster.start(1).await;
    cluster.try_start(2, peers, Bootstrap::Never).await.unwrap();
    tokio::time::sleep(cluster.settings.election_timeout() * 3).await;
    for (number, node) in cluster.running() {
        assert_eq!(node.overview().members, [], "node {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initiator_that_is_restarted_again_and_again_bootstraps_once() {
    let mut cluster = Cluster::stopped(3, Settings::default());
    cluster.start(1).await;
    cluster.start(2).await;
    for pause_ms in [0, 20, 40, 80, 120, 160] {
        cluster.start(0).await;
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        drop(cluster.kill(0));
    }
    cluster.start(0).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let clusters: Vec<_> = cluster
        .running()
        .map(|(_, node)| node.overview().cluster_id)
        .collect();
    assert!(
        clusters[0].is_some() && clusters.iter().all(|id| *id == clusters[0]),
        "{clusters:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initiator_whose_disk_is_lost_during_the_bootstrap_is_superseded() {
    lose_the_initiator_once(|initiator| initiator.overview().cluster_id.is_some()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initiator_whose_disk_is_lost_after_the_first_election_is_superseded() {
    // Any of the three may have won it.
    lose_the_initiator_once(|initiator| initiator.status().leader.is_some()).await;
}

/// Takes the disk of the initiator of three nodes at the first moment at which `condition` holds:
/// the peers may have confirmed, begun their logs, or voted.
async fn lose_the_initiator_once(condition: impl Fn(&Running) -> bool) {
    let mut cluster = Cluster::stopped(3, Settings::default());
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.start(0).await;
    cluster
        .until("the initiator is so far", |cluster| {
            condition(cluster.node(0)).then_some(())
        })
        .await;
    drop(cluster.kill(0));
    cluster.lose_disk(0);
    cluster.start(0).await;
    cluster.acquire("a").await;
    cluster
        .until("all three are voters of one cluster", |cluster| {
            // What only a leader knows of a member differs from node to node.
            let members = |number: usize| {
                let members = cluster.node(number).overview().members.into_iter();
                let members = members.map(|member| (member.id, member.peer, member.voter));
                members.collect::<Vec<_>>()
            };
            let first = members(0);
            let all = cluster
                .running()
                .all(|(number, _)| members(number) == first);
            (all && first.len() == 3 && first.iter().all(|(_, _, voter)| *voter)).then_some(())
        })
        .await;
}

/// Two nodes have the initiator's address. Each has the promise of one peer. Then each peer finds
/// the other initiator at the address, all at the same moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_initiators_with_crossed_promises_only_one_succeeds() {
    let mut cluster = Cluster::stopped_with_links(3, Settings::default()).await;
    let peers = cluster.peers();
    let double = cluster.add_impostor(0);
    let both = [cluster.listens(0), cluster.listens(double)];
    let half_a_second = Duration::from_millis(500);
    let mut initiators = Vec::new();
    for (initiator, asked, other) in [(0, 1, 2), (double, 2, 1)] {
        let target = cluster.listens(initiator);
        cluster.link(0).lead_to(target, BTreeMap::new());
        for (number, bootstrap) in [
            (asked, Bootstrap::Auto),
            (other, Bootstrap::Never),
            (initiator, Bootstrap::Auto),
        ] {
            let started = cluster.try_start(number, peers.clone(), bootstrap);
            started.await.unwrap();
        }
        tokio::time::sleep(half_a_second).await;
        initiators.push(cluster.node(initiator).overview().node_id);
        for number in [asked, other, initiator] {
            drop(cluster.kill(number));
        }
    }

    for number in [1, 2] {
        let started = cluster.try_start(number, peers.clone(), Bootstrap::Auto);
        started.await.unwrap();
    }
    let id = |number: usize| cluster.node(number).overview().node_id;
    let routes = BTreeMap::from([(id(1), both[1]), (id(2), both[0])]);
    cluster.link(0).lead_to(both[0], routes);
    // Each initiator finds out who is there, and then its next question to one of them is late.
    cluster.link(2).hold_after(1, initiators[0]);
    cluster.link(1).hold_after(1, initiators[1]);
    for number in [0, double] {
        let started = cluster.try_start(number, peers.clone(), Bootstrap::Auto);
        started.await.unwrap();
    }
    tokio::time::sleep(half_a_second).await;
    cluster.link(1).release();
    cluster.link(2).release();
    tokio::time::sleep(half_a_second).await;

    // The address leads to one of them again.
    cluster.link(0).lead_to(both[0], BTreeMap::new());
    let voters = |c: &Cluster, number: usize| {
        let members = c.node(number).overview().members.into_iter();
        members.map(|member| member.id).collect::<Vec<_>>()
    };
    let initiator = cluster
        .until("both peers belong to the cluster of one initiator", |c| {
            let first = voters(c, 1);
            let initiator = [0, double]
                .into_iter()
                .find(|initiator| first.contains(&c.node(*initiator).overview().node_id))?;
            (first == voters(c, 2) && first == voters(c, initiator)).then_some(initiator)
        })
        .await;
    let other = if initiator == 0 { double } else { 0 };
    assert_eq!(voters(&cluster, other), [], "{}", cluster.show());
    assert_eq!(cluster.acquire("a").await.token.get(), 1);
}

/// Nodes 0 and 1 of three, where 1 has had the time to promise itself to 0, and 2 promises nothing
/// yet.
async fn half_promised() -> Cluster {
    let mut cluster = Cluster::stopped(3, Settings::default());
    let peers = cluster.peers();
    cluster.start(1).await;
    cluster.try_start(2, peers, Bootstrap::Never).await.unwrap();
    cluster.start(0).await;
    tokio::time::sleep(cluster.settings.election_timeout() * 2).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initiator_that_lost_its_disk_is_not_waited_for() {
    let mut cluster = half_promised().await;
    let old = cluster.node(0).overview().node_id;
    drop(cluster.kill(0));
    cluster.lose_disk(0);
    cluster.start(0).await;
    drop(cluster.kill(2));
    cluster.start(2).await;

    cluster.acquire("a").await;
    cluster.until_equal().await;
    for (number, node) in cluster.running() {
        let members = node.overview().members;
        assert_eq!(members.len(), 3, "node {number}");
        let is_old = members.iter().any(|member| member.id == old);
        assert!(!is_old, "node {number}: {members:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initiator_that_its_address_does_not_reach_gets_no_promise() {
    let mut cluster = half_promised().await;
    let peers = cluster.peers();
    let initiator = cluster.node(0).overview().node_id;
    let impostor = cluster.add_impostor(0);
    let started = cluster.try_start(impostor, peers.clone(), Bootstrap::Auto);
    started.await.unwrap();
    drop(cluster.kill(0));
    drop(cluster.kill(2));
    let started = cluster.try_start(2, peers.clone(), Bootstrap::Auto);
    started.await.unwrap();
    // The impostor reaches all, and all are ready to promise themselves.
    tokio::time::sleep(cluster.settings.election_timeout() * 3).await;
    for (number, node) in cluster.running() {
        assert_eq!(node.overview().members, [], "node {number}");
        assert_eq!(node.overview().cluster_id, None, "node {number}");
    }

    cluster.try_start(0, peers, Bootstrap::Auto).await.unwrap();
    cluster.acquire("a").await;
    let members = cluster.node(1).overview().members;
    let is_member = |id: u64| members.iter().any(|member| member.id == id);
    assert!(is_member(initiator), "{members:?}");
    let impostor = cluster.node(impostor).overview().node_id;
    assert!(!is_member(impostor), "{members:?}");
}
