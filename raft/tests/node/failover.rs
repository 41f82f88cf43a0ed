//! A leader that is gone.

use std::time::Duration;

use engine::LeaderEpoch;

use crate::cluster::{Cluster, Settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_restarts_at_once_costs_no_grant() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    let mut last = 0;
    for round in 0..5 {
        let token = cluster.acquire(&format!("k{round}")).await.token.get();
        assert!(token > last);
        last = token;
        let (leader, _) = cluster.until_serving().await;
        drop(cluster.kill(leader));
        cluster.start(leader).await;
    }
    cluster.acquire("end").await;
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_comes_and_goes_does_not_move_the_leader() {
    let mut cluster = Cluster::started(3, Settings::steady()).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let (leader, epoch) = cluster.until_serving().await;
    let term = cluster.node(leader).status().term;
    for round in 0..6 {
        let follower = (leader + 1 + round % 2) % 3;
        drop(cluster.kill(follower));
        cluster.start(follower).await;
        cluster.acquire(&format!("k{round}")).await;
        cluster.until_equal().await;
    }
    assert_eq!(
        cluster.node(leader).serving(),
        Some(epoch),
        "{}",
        cluster.show()
    );
    assert_eq!(cluster.node(leader).status().term, term);
}

/// Ends the streams to `follower` while the leader's port refuses everybody: for that follower all
/// looks as if the leader's process were gone.
async fn alarm(cluster: &mut Cluster, leader: usize, follower: usize) {
    cluster.link(leader).refuse().await;
    cluster.link(follower).cut();
    // Longer than a failover takes, shorter than the timers.
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.link(leader).accept().await;
}

fn leads_on(cluster: &Cluster, leader: usize, epoch: LeaderEpoch, term: u64) {
    assert_eq!(
        cluster.node(leader).serving(),
        Some(epoch),
        "{}",
        cluster.show()
    );
    for (_, node) in cluster.running() {
        assert_eq!(node.overview().term, term, "{}", cluster.show());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_alone_loses_the_leader_does_not_depose_it() {
    let mut cluster = Cluster::started_with_links(3, Settings::steady()).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let (leader, epoch) = cluster.until_serving().await;
    let term = cluster.node(leader).status().term;
    for _ in 0..5 {
        alarm(&mut cluster, leader, (leader + 1) % 3).await;
        leads_on(&cluster, leader, epoch, term);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn false_alarms_of_two_followers_in_turn_do_not_depose_the_leader() {
    let mut cluster = Cluster::started_with_links(3, Settings::steady()).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let (leader, epoch) = cluster.until_serving().await;
    let term = cluster.node(leader).status().term;
    for round in 0..6 {
        alarm(&mut cluster, leader, (leader + 1 + round % 2) % 3).await;
        leads_on(&cluster, leader, epoch, term);
        // If this follower had no stream yet at the next alarm, a majority would miss the leader.
        cluster.acquire(&format!("k{round}")).await;
        cluster.until_equal().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_reaches_one_of_four_followers_lets_the_connected_three_elect() {
    let mut cluster = Cluster::started_with_links(5, Settings::default()).await;
    cluster.acquire("before").await;
    cluster.until_equal().await;
    let (leader, _) = cluster.until_serving().await;
    drop(cluster.kill((leader + 1) % 5));
    // The leader's heartbeats still reach the fifth node, whose vote the other two need.
    for follower in [(leader + 2) % 5, (leader + 3) % 5] {
        cluster.separate(leader, follower);
    }
    // The simulation's scenario `stranded-leader` limits how long this takes.
    cluster
        .until("another node serves", |cluster| {
            cluster.serving().filter(|(number, _)| *number != leader)
        })
        .await;
    cluster.acquire("after").await;
}
