//! Nodes that lose their disks, and nodes that come back.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use raft::node::{Bootstrap, Node, OperatorRefusal};

use crate::cluster::{Cluster, Running, Settings, TEST_TIMEOUT};
use crate::copies::copy;

fn voters(cluster: &Cluster, number: usize) -> Vec<u64> {
    let members = cluster.node(number).overview().members;
    members
        .iter()
        .filter(|member| member.voter)
        .map(|member| member.id)
        .collect()
}

/// Kills a follower, takes its disk, and waits until the node that comes in its place is a voter.
async fn replace_follower(cluster: &mut Cluster) -> (usize, PathBuf) {
    let (leader, _) = cluster.until_serving().await;
    let number = (leader + 1) % 3;
    let old = cluster.node(number).overview().node_id;
    drop(cluster.kill(number));
    let lost = cluster.lose_disk(number);
    cluster.start(number).await;
    let new = cluster.node(number).overview().node_id;
    assert_ne!(new, old);
    cluster
        .until(
            "the new id is a voter and the old one is gone, for all",
            |cluster| {
                let all = cluster.running().all(|(other, _)| {
                    let voters = voters(cluster, other);
                    voters.len() == 3 && voters.contains(&new) && !voters.contains(&old)
                });
                all.then_some(())
            },
        )
        .await;
    (number, lost)
}

/// Repeats a request to the leader, as a person would, until it is accepted or is `done` already.
async fn ask_leader(
    cluster: &Cluster,
    request: impl AsyncFn(&Node) -> Result<(), OperatorRefusal>,
    done: OperatorRefusal,
) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let (leader, _) = cluster.until_serving().await;
        match request(&cluster.node(leader).node).await {
            Err(refusal) if refusal != done => {
                assert!(Instant::now() < deadline, "{refusal}\n{}", cluster.show());
            }
            _ => return,
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn promote(cluster: &Cluster, id: u64) {
    let promote = async |node: &Node| node.promote(id).await;
    ask_leader(cluster, promote, OperatorRefusal::Voter(id)).await;
}

async fn remove(cluster: &Cluster, id: u64) {
    let remove = async |node: &Node| node.remove(id).await;
    ask_leader(cluster, remove, OperatorRefusal::NoMember(id)).await;
}

/// Three initial members and, as node 3, one at a new address.
async fn three_and_a_newcomer() -> Cluster {
    let mut cluster = Cluster::stopped(4, Settings::default());
    let all = cluster.peers();
    let initial_members = all[..3].to_vec();
    for number in 0..3 {
        let peers = initial_members.clone();
        cluster
            .try_start(number, peers, Bootstrap::Auto)
            .await
            .unwrap();
    }
    cluster.acquire("a").await;
    cluster.try_start(3, all, Bootstrap::Auto).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_comes_back_under_a_new_id_and_is_a_voter() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    for number in 0..5 {
        cluster.acquire(&format!("k{number}")).await;
    }
    let (number, _) = replace_follower(&mut cluster).await;
    cluster.until_equal().await;
    assert_eq!(cluster.node(number).overview().members.len(), 3);

    // Its vote counts: with it and one more there is a quorum.
    let (leader, _) = cluster.until_serving().await;
    let other = (0..3)
        .find(|n| *n != leader && *n != number)
        .unwrap_or(leader);
    drop(cluster.kill(other));
    assert_eq!(cluster.acquire("next").await.token.get(), 6);
}

/// Gives running nodes copies of what they have written so far, all at one moment: a node
/// that is dropped would write a little more.
async fn keep_as_after_a_crash(cluster: &mut Cluster, numbers: &[usize]) {
    let data = numbers.iter().map(|number| &cluster.hosts[*number].data);
    let images: Vec<(PathBuf, PathBuf)> = data
        .map(|data| (data.clone(), data.with_extension("image")))
        .collect();
    loop {
        for (data, image) in &images {
            copy(data, image);
        }
        if images.iter().all(|(data, image)| is_same(data, image)) {
            break;
        }
        // Something was written meanwhile.
        for (_, image) in &images {
            fs::remove_dir_all(image).unwrap();
        }
        tokio::time::sleep(cluster.settings.election_timeout()).await;
    }
    for (number, (_, image)) in numbers.iter().zip(images) {
        cluster.hosts[*number].data = image;
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    if one.is_file() {
        return fs::read(one).unwrap() == fs::read(other).unwrap_or_default();
    }
    let mut entries = fs::read_dir(one).unwrap();
    entries.all(|entry| {
        let name = entry.unwrap().file_name();
        is_same(&one.join(&name), &other.join(&name))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_crash_of_all_a_majority_of_the_newest_voters_suffices() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("a").await;
    let (new, _) = replace_follower(&mut cluster).await;
    // Nothing is written after the change of the membership, so no disk says that it is committed.
    let old = (new + 1) % 3;
    keep_as_after_a_crash(&mut cluster, &[new, old]).await;
    for number in 0..3 {
        drop(cluster.kill(number));
    }
    for number in [new, old] {
        cluster.start(number).await;
    }
    assert_eq!(cluster.acquire("b").await.token.get(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_node_that_comes_back_with_its_old_data_is_told_to_stop() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let (number, lost) = replace_follower(&mut cluster).await;

    let (leader, _) = cluster.until_serving().await;
    let term = cluster.node(leader).status().term;
    drop(cluster.kill(number));
    cluster.hosts[number].data = lost;
    cluster.start(number).await;
    let failed = cluster.node(number).node.failed();
    let patience = cluster.settings.election_timeout() * 60;
    let error = tokio::time::timeout(patience, failed).await;
    let error = error.unwrap_or_else(|_| panic!("not refused\n{}", cluster.show()));
    assert!(
        matches!(error, raft::node::Error::Replaced { .. }),
        "{error}"
    );
    assert_eq!(
        cluster.acquire("b").await.token.get(),
        2,
        "the others go on"
    );
    let (leader, _) = cluster.until_serving().await;
    assert_eq!(
        cluster.node(leader).status().term,
        term,
        "and its votes moved nothing"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_is_alive_is_not_replaced() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    let before = voters(&cluster, 0);
    let (leader, _) = cluster.until_serving().await;
    let number = (leader + 1) % 3;

    // A short absence: the newcomer at its address is turned away for ten election timeouts, and
    // then the old node is there again.
    drop(cluster.kill(number));
    let lost = cluster.lose_disk(number);
    cluster.start(number).await;
    tokio::time::sleep(cluster.settings.election_timeout() * 4).await;
    drop(cluster.kill(number));
    cluster.hosts[number].data = lost;
    cluster.start(number).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    for (other, _) in cluster.running() {
        assert_eq!(voters(&cluster, other), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_address_becomes_a_learner_and_stays_one() {
    let cluster = three_and_a_newcomer().await;
    cluster.until_equal().await;
    let newcomer = cluster.node(3).overview();
    let members = cluster.node(0).overview().members;
    let learners: Vec<u64> = members
        .iter()
        .filter(|member| !member.voter)
        .map(|member| member.id)
        .collect();
    assert_eq!(learners, [newcomer.node_id]);
    assert_eq!(voters(&cluster, 0).len(), 3);

    // It follows the leader like everybody else, and knows who it is.
    cluster
        .until("the learner names the leader", |c| {
            c.node(3).status().leader
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_gives_a_learner_its_vote_and_takes_a_voter_out() {
    let mut cluster = three_and_a_newcomer().await;
    let id = cluster.node(3).overview().node_id;
    promote(&cluster, id).await;
    cluster
        .until("all have four voters", |c| {
            let all = c.running().all(|(other, _)| voters(c, other).len() == 4);
            all.then_some(())
        })
        .await;

    let (leader, _) = cluster.until_serving().await;
    let out = (leader + 1) % 4;
    let out_id = cluster.node(out).overview().node_id;
    drop(cluster.kill(out));
    remove(&cluster, out_id).await;
    cluster
        .until("the three others remain", |c| {
            let gone = |other| {
                let voters = voters(c, other);
                voters.len() == 3 && !voters.contains(&out_id)
            };
            c.running().all(|(other, _)| gone(other)).then_some(())
        })
        .await;
    assert_eq!(cluster.acquire("b").await.token.get(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_learner_that_has_become_a_voter_is_elected_by_a_node_that_saw_it_removed() {
    let mut cluster = three_and_a_newcomer().await;
    let ids = [0, 1, 2, 3].map(|number| cluster.node(number).overview().node_id);
    let have_members = |members: usize, voting: usize| {
        move |cluster: &Cluster| {
            let agrees = |(number, node): (usize, &Running)| {
                node.overview().members.len() == members && voters(cluster, number).len() == voting
            };
            cluster.running().all(agrees).then_some(())
        }
    };
    cluster.until("it is a learner", have_members(4, 3)).await;
    cluster.until_equal().await;
    drop(cluster.kill(3));
    remove(&cluster, ids[3]).await;
    cluster.until("it is removed", have_members(3, 3)).await;
    cluster.acquire("removed").await;
    cluster.until_equal().await;

    // Node 0 misses that the learner returns and takes the place of node 1.
    drop(cluster.kill(0));
    cluster.start(3).await;
    promote(&cluster, ids[3]).await;
    cluster.until("it is a voter", have_members(4, 4)).await;
    // A leader does not remove itself.
    let remove = async |node: &Node| match node.remove(ids[1]).await {
        Err(OperatorRefusal::Own) => node.transfer(None).await.and(Err(OperatorRefusal::Own)),
        other => other,
    };
    ask_leader(&cluster, remove, OperatorRefusal::NoMember(ids[1])).await;
    let is_out = |c: &Cluster| {
        [2, 3]
            .iter()
            .all(|n| voters(c, *n).len() == 3)
            .then_some(())
    };
    cluster.until("node 1 is removed", is_out).await;
    drop(cluster.kill(1));
    cluster.acquire("replaced").await;

    // Node 3 restarts too: if it leads already, it needs no vote.
    cluster.until_equal().await;
    drop(cluster.kill(2));
    drop(cluster.kill(3));
    cluster.start(0).await;
    cluster.start(3).await;
    assert_eq!(cluster.acquire("elected").await.token.get(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_dies_during_a_replacement_leaves_it_to_the_next() {
    let mut cluster = Cluster::started(3, Settings::default()).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let (leader, _) = cluster.until_serving().await;
    let number = (leader + 1) % 3;
    let old = cluster.node(number).overview().node_id;
    drop(cluster.kill(number));
    cluster.lose_disk(number);
    cluster.start(number).await;
    let new = cluster.node(number).overview().node_id;

    // Each leader dies as soon as it has gone one step further: with the newcomer as a learner,
    // with both as voters, with the newcomer alone.
    let step = |cluster: &Cluster, leader: usize| {
        let members = cluster.node(leader).overview().members;
        let voter = |id: u64| members.iter().any(|member| member.id == id && member.voter);
        let known = members.iter().any(|member| member.id == new);
        (known, voter(new), voter(old))
    };
    let mut seen = Vec::new();
    loop {
        let (leader, now) = cluster
            .until("a leader goes one step further", |cluster| {
                let (leader, _) = cluster.serving()?;
                let now = step(cluster, leader);
                (now.0 && !seen.contains(&now)).then_some((leader, now))
            })
            .await;
        seen.push(now);
        drop(cluster.kill(leader));
        cluster.start(leader).await;
        if now == (true, true, false) {
            break;
        }
    }
    println!("killed leaders at (known, voter, old one a voter) = {seen:?}");
    cluster
        .until("all agree on the final voters", |cluster| {
            let all = cluster.running().all(|(other, _)| {
                let voters = voters(cluster, other);
                voters.len() == 3 && voters.contains(&new) && !voters.contains(&old)
            });
            all.then_some(())
        })
        .await;
    assert_eq!(cluster.acquire("b").await.token.get(), 2);
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_cut_off_tells_no_voter_that_it_was_replaced() {
    let mut cluster = Cluster::started_with_links(5, Settings::default()).await;
    cluster.acquire("a").await;
    cluster.until_equal().await;
    let (cut_off, _) = cluster.until_serving().await;
    let others: Vec<usize> = (0..5).filter(|number| *number != cut_off).collect();
    let number = others[0];

    // One loses its disk, and the others replace it behind the leader's back.
    for other in &others {
        cluster.separate(cut_off, *other);
    }
    drop(cluster.kill(number));
    cluster.lose_disk(number);
    cluster.start(number).await;
    cluster.separate(cut_off, number);
    let new = cluster.node(number).overview().node_id;
    cluster
        .until("the newcomer is a voter for itself and three others", |c| {
            let know = others.iter().all(|other| {
                let voters = voters(c, *other);
                voters.len() == 5 && voters.contains(&new)
            });
            know.then_some(())
        })
        .await;
    let deposed = cluster.node(cut_off);
    assert!(deposed.status().leading, "it knows nothing");
    assert_eq!(deposed.status().leader, None, "but it does not say so");
    assert_eq!(
        deposed.node.remove(new).await,
        Err(OperatorRefusal::NoQuorum)
    );
    assert_eq!(
        deposed.node.transfer(None).await,
        Err(OperatorRefusal::NoQuorum)
    );

    // Now the newcomer reaches that leader alone. It asks, is answered, and asks again.
    cluster.link(cut_off).admit(new);
    for other in &others[1..] {
        cluster.separate(number, *other);
    }
    let failed = cluster.node(number).node.failed();
    let mut failed = std::pin::pin!(failed);
    let asked = cluster.until("it asks for the third time", |c| {
        let link = c.hosts[cut_off].link.as_ref().unwrap();
        (link.questions(new) >= 3).then_some(())
    });
    tokio::select! {
        error = &mut failed => panic!("it was told to stop: {error}"),
        () = asked => {}
    }
}
