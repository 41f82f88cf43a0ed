//! Votes and pre-votes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::RPCError;
use openraft::network::{NetVote, RPCOption};
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use tokio::sync::oneshot;

use super::clock::without_stalls;
use super::nodes::*;
use super::scripted::*;
use crate::transport::messages::MessageKind;
use crate::transport::raft_messages::VoteAnswer;
use crate::type_config::{TypeConfig, Vote};

fn candidacy(term: u64) -> VoteRequest<TypeConfig> {
    VoteRequest::new(Vote::new(term, LEADER), None)
}

fn response(term: u64, is_granted: bool) -> VoteAnswer {
    VoteResponse::new(Vote::new(term, LEADER), None, is_granted).into()
}

#[tokio::test]
async fn a_dial_longer_than_an_election_is_finished_for_a_later_one() {
    let follower = ScriptedFollower::start().await;
    let leader = ScriptedLeader::new();
    let (timed_out, wait) = oneshot::channel::<()>();
    let answering = async {
        let socket = follower.accept_socket().await;
        wait.await.unwrap();
        let mut connection = ScriptedConnection::authenticate(socket).await;
        connection.receive().await;
        connection
            .answer(MessageKind::PreVote, response(4, true))
            .await;
        connection
    };
    let elections = async {
        let brief = RPCOption::new(Duration::from_millis(50));
        for _ in 0..2 {
            let mut election = leader.client(&follower.address).await;
            let early = election.pre_vote(candidacy(4), brief.clone()).await;
            assert!(matches!(early, Err(RPCError::Unreachable(_))), "{early:?}");
        }
        timed_out.send(()).unwrap();
        // Only the first of the dials is ever accepted.
        loop {
            let mut election = leader.client(&follower.address).await;
            if let Ok(answer) = election.pre_vote(candidacy(4), patient()).await {
                assert!(answer.vote_granted);
                return;
            }
        }
    };
    join(answering, elections).await;
}

#[tokio::test]
async fn an_answer_too_late_after_a_dial_does_not_cost_the_connection() {
    let follower = ScriptedFollower::start().await;
    let leader = ScriptedLeader::new();
    let (timed_out, wait) = oneshot::channel::<()>();
    let answering = async {
        let mut connection = follower.accept().await;
        connection.receive().await;
        wait.await.unwrap();
        for (term, is_granted) in [(4, false), (5, true)] {
            let response = response(term, is_granted);
            connection.answer(MessageKind::PreVote, response).await;
        }
        connection.receive().await;
        // On the same connection again, and this time nothing is answered.
        connection.receive().await;
        let end = connection.0.next_frame().await.unwrap();
        assert!(end.is_none(), "it stays open");
    };
    let elections = async {
        let brief = || RPCOption::new(Duration::from_secs(1));
        let mut election = leader.client(&follower.address).await;
        let early = election.pre_vote(candidacy(4), brief()).await;
        assert!(matches!(early, Err(RPCError::Unreachable(_))), "{early:?}");
        drop(election);
        timed_out.send(()).unwrap();
        let mut election = leader.client(&follower.address).await;
        let granted = election.pre_vote(candidacy(5), patient()).await.unwrap();
        assert!(granted.vote_granted, "the answer to the call before");
        let silent = election.pre_vote(candidacy(6), brief()).await;
        assert!(silent.is_err(), "{silent:?}");
    };
    without_stalls(join(answering, elections)).await;
}

#[tokio::test]
async fn a_pre_vote_that_reaches_no_peer_is_an_error() {
    let follower = ScriptedFollower::start().await;
    let address = follower.address.clone();
    drop(follower);
    let mut client = ScriptedLeader::new().client(&address).await;
    let asked = client.pre_vote(candidacy(4), patient()).await;
    assert!(matches!(asked, Err(RPCError::Unreachable(_))), "{asked:?}");
}

#[tokio::test]
async fn requests_for_votes_do_not_reach_raft_until_the_node_admits_them() {
    let follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;
    let admits_votes = &follower.server.handler.admits_votes;

    admits_votes.store(false, Ordering::SeqCst);
    assert!(client.vote(candidacy(50), patient()).await.is_err());
    assert!(client.pre_vote(candidacy(51), patient()).await.is_err());
    let vote = follower.vote().await;
    assert!(vote.leader_id.term < 50, "the term was raised to {vote}");

    admits_votes.store(true, Ordering::SeqCst);
    let answer = client.vote(candidacy(52), patient()).await.unwrap();
    assert!(answer.vote_granted);
    follower.stop().await;
}

#[tokio::test]
async fn a_vote_that_waits_for_a_slow_disk_is_still_received() {
    let follower = ScriptedFollower::start().await;
    let hard_limit = Duration::from_millis(20);
    let answering = async {
        let mut connection = follower.accept().await;
        connection.receive().await;
        tokio::time::sleep(hard_limit * 2).await;
        connection
            .answer(MessageKind::Vote, response(4, true))
            .await;
        connection
    };
    let election = async {
        let mut client = ScriptedLeader::new().client(&follower.address).await;
        let answer = client.vote(candidacy(4), RPCOption::new(hard_limit)).await;
        assert!(answer.unwrap().vote_granted);
    };
    join(answering, election).await;
}

#[tokio::test]
async fn a_transfer_overrides_only_the_lease_of_the_leader_that_asked_for_it() {
    let follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;
    // The follower's leader is node 9, in term 3. The heartbeat renews its lease.
    let heartbeat = AppendEntriesRequest {
        vote: leader_vote(9),
        entries: Vec::new(),
        ..append(0)
    };
    for (asking_term, is_granted) in [(2, false), (4, false), (3, true)] {
        let renewed = follower.raft.append_entries(heartbeat.clone()).await;
        renewed.unwrap().unwrap();
        let request = VoteRequest {
            leadership_transfer_from: Some(Vote::new_committed(asking_term, 9)),
            ..candidacy(asking_term + 1)
        };
        let answer = client.vote(request, patient()).await.unwrap();
        assert_eq!(answer.vote_granted, is_granted, "term {asking_term}");
    }
    follower.stop().await;
}
