//! A follower whose disk has not finished a sync.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::RaftLogReader;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use tokio::time::timeout;

use super::nodes::*;
use super::scripted::*;
use crate::type_config::{TypeConfig, Vote};

/// Returns a request without entries that follows the entry at `index`.
fn heartbeat_after(index: u64) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        entries: Vec::new(),
        ..append(index + 1)
    }
}

#[tokio::test]
async fn heartbeats_are_answered_during_a_sync_but_promise_nothing_about_it() {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut replication = leader.client(follower.address()).await;
    let mut heartbeats = leader.heartbeat_client(follower.address()).await;
    let mut prober = leader.client(follower.address()).await;
    let matches = |index| [Ok(Ok(Some(log_id(LEADER, index))))];
    assert_eq!(append_all(&mut replication, [append(0)]).await, matches(0));

    let stalled = follower.log.stall().await;
    let mut appending = pin!(append_all(&mut replication, [append(1)]));
    let mut log = follower.log.clone();
    tokio::select! {
        answers = &mut appending => panic!("acknowledged before the sync: {answers:?}"),
        () = eventually("the entry is in the log", || {
            let entries = log.try_get_log_entries(1..2).now_or_never();
            entries.is_some_and(|entries| !entries.unwrap().is_empty())
        }) => {}
    }
    let answers = append_all(&mut heartbeats, [heartbeat_after(0)]).await;
    assert_eq!(answers, matches(0));

    // An answer to this one would count the entry as durable.
    let mut probing = pin!(append_all(&mut prober, [heartbeat_after(1)]));
    let early = timeout(Duration::from_millis(200), &mut probing).await;
    assert!(early.is_err(), "acknowledged before the sync: {early:?}");
    drop(stalled);
    assert_eq!(appending.await, matches(1));
    assert_eq!(probing.await, matches(1));
    follower.stop().await;
}

#[tokio::test]
async fn heartbeats_are_not_answered_while_the_disk_hangs() {
    let follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;
    append_all(&mut client, [append(0)]).await;

    follower.server.handler.disk_hangs.send_replace(true);
    let mut beating = pin!(append_all(&mut client, [heartbeat_after(0)]));
    let early = timeout(Duration::from_millis(200), &mut beating).await;
    assert!(early.is_err(), "{early:?}");
    follower.server.handler.disk_hangs.send_replace(false);
    assert_eq!(beating.await, [Ok(Ok(Some(log_id(LEADER, 0))))]);
    follower.stop().await;
}

#[tokio::test]
async fn a_follower_that_has_voted_for_another_node_repeats_no_acknowledgement() {
    let follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;
    append_all(&mut client, [append(0)]).await;

    let vote = Vote::new(4, 9);
    let request = VoteRequest {
        leadership_transfer_from: Some(leader_vote(LEADER)),
        ..VoteRequest::new(vote, Some(log_id(LEADER, 0)))
    };
    assert!(follower.raft.vote(request).await.unwrap().vote_granted);
    let answers = append_all(&mut client, [heartbeat_after(0)]).await;
    assert_eq!(answers, [Ok(Err(AppendError::HigherVote(vote)))]);
    follower.stop().await;
}
