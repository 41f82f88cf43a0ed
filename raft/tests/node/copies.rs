//! A node whose data directory is replaced with an old copy.

use std::fs;
use std::path::{Path, PathBuf};

use engine::lock_table::{Attempt, Outcome};
use raft::node::Error;

use crate::cluster::{Cluster, Settings, acquire_command, open};

/// Stops a node; it has let go of its data when this returns.
async fn stop(cluster: &mut Cluster, number: usize) {
    cluster.kill(number).node.shutdown().await;
    // A write that was under way keeps the directory a little longer.
    drop(open(cluster.hosts[number].data.clone()).await.unwrap());
}

/// Copies the data of a node while it does not run, and starts the node again: it takes part when
/// this returns, so all others know.
async fn copy_and_restart(cluster: &mut Cluster, number: usize) -> PathBuf {
    stop(cluster, number).await;
    let data = &cluster.hosts[number].data;
    let kept = data.with_extension("copy");
    copy(data, &kept);
    cluster.start(number).await;
    cluster
        .until("it hears the leader", |cluster| {
            cluster.node(number).status().leader
        })
        .await;
    kept
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Starts a node that was stopped with the copy in the place of its data.
async fn start_from(cluster: &mut Cluster, number: usize, copy: &Path) {
    let data = &cluster.hosts[number].data;
    fs::remove_dir_all(data).unwrap();
    fs::rename(copy, data).unwrap();
    cluster.start(number).await;
}

/// Waits until the node stops because its data is an old copy. It must not start a second time.
async fn until_refused(cluster: &mut Cluster, number: usize) {
    let id = cluster.node(number).overview().node_id;
    let failed = cluster.node(number).node.failed();
    let patience = std::time::Duration::from_secs(40);
    match tokio::time::timeout(patience, failed).await {
        Ok(reason) => assert!(matches!(reason, Error::OldCopy { .. }), "{reason}"),
        Err(_) => panic!("the old copy runs on\n{}", cluster.show()),
    }
    assert_eq!(cluster.node(number).serving(), None);
    stop(cluster, number).await;
    let (peers, bootstrap) = (cluster.peers(), cluster.settings.bootstrap);
    let started = cluster.try_start(number, peers, bootstrap).await;
    assert!(
        matches!(started, Err(Error::OldCopy { id: refused }) if refused == id),
        "{started:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_is_refused_while_the_leader_lives() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("before").await;
    cluster.until_equal().await;
    let (leader, _) = cluster.until_serving().await;
    let copied = (leader + 1) % 3;
    let kept = copy_and_restart(&mut cluster, copied).await;
    for number in 0..20 {
        cluster.acquire(&format!("k{number}")).await;
    }
    cluster.until_equal().await;
    stop(&mut cluster, copied).await;
    start_from(&mut cluster, copied, &kept).await;
    until_refused(&mut cluster, copied).await;
    assert_eq!(cluster.acquire("after").await.token.get(), 22);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_and_a_follower_that_is_behind_elect_no_leader() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("before").await;
    cluster.until_equal().await;
    let (leader, _) = cluster.until_serving().await;
    let (copied, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    let kept = copy_and_restart(&mut cluster, copied).await;
    // From now on only the leader and the copied node have what is committed.
    drop(cluster.kill(behind));
    let held = cluster.acquire("held").await;
    drop(cluster.kill(leader));
    stop(&mut cluster, copied).await;

    start_from(&mut cluster, copied, &kept).await;
    cluster.start(behind).await;
    until_refused(&mut cluster, copied).await;
    assert_eq!(cluster.serving(), None, "{}", cluster.show());

    // The leader that was has everything.
    cluster.start(leader).await;
    let (serving, epoch) = cluster.until_serving().await;
    let node = cluster.node(serving);
    let again = node.propose(epoch, acquire_command("held"));
    let applied = cluster
        .until("it is decided", |_| node.outcome(again))
        .await;
    let outcome = applied.outcomes[0].clone();
    assert!(
        matches!(outcome, Outcome::Acquired(Attempt::Held(grant)) if grant.token == held.token),
        "{held:?}, and then {outcome:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_has_forgotten_nothing_is_taken() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("before").await;
    let (leader, _) = cluster.until_serving().await;
    let copied = (leader + 1) % 3;
    stop(&mut cluster, copied).await;
    let data = cluster.hosts[copied].data.clone();
    let kept = data.with_extension("copy");
    copy(&data, &kept);
    cluster.acquire("meanwhile").await;
    start_from(&mut cluster, copied, &kept).await;
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_leader_does_not_campaign_before_its_data_is_confirmed() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("before").await;
    let (leader, _) = cluster.until_serving().await;
    // The followers first, and without a word, so that the leader keeps its vote.
    for follower in [1, 2].map(|steps| (leader + steps) % 3) {
        drop(cluster.kill(follower));
    }
    let term = cluster.node(leader).status().term;
    drop(cluster.kill(leader));

    cluster.start(leader).await;
    // A restored leader would campaign while Raft starts, before it reports any term.
    let reported =
        |cluster: &Cluster| Some(cluster.node(leader).status().term).filter(|it| *it > 0);
    assert_eq!(cluster.until("it reports a term", reported).await, term);
}
