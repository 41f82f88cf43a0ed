//! Append streams: order, conflicts, and connections that are cut.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use openraft::errors::RPCError;
use openraft::network::NetStreamAppend;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};

use super::nodes::*;
use super::scripted::*;
use crate::transport::append_entries::AppendPart;
use crate::transport::handshake::ConnectionKind;
use crate::transport::messages::{self, MessageKind};
use crate::transport::raft_messages::AppendAnswer::{Conflict, Success};
use crate::transport::raft_messages::Candidacy;
use crate::transport::{LeaderStreamEnded, PeerNetwork};
use crate::type_config::Vote;

#[tokio::test]
async fn a_pipelined_stream_is_answered_in_order_and_applied_in_order() {
    const REQUESTS: u64 = 2000;
    let follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;

    let answers = append_all(&mut client, (0..REQUESTS).map(append)).await;
    let expected: Vec<_> = (0..REQUESTS)
        .map(|index| Ok(Ok(Some(log_id(LEADER, index)))))
        .collect();
    assert_eq!(answers, expected);

    let payloads = || follower.state_machine.lock().payloads.clone();
    eventually("applied", || payloads().len() as u64 == REQUESTS - 1).await;
    let expected: Vec<_> = (0..REQUESTS - 1)
        .map(|index| index.to_be_bytes().to_vec())
        .collect();
    assert_eq!(payloads(), expected);
    follower.stop().await;
}

#[tokio::test]
async fn entries_that_are_to_be_purged_are_not_sent() {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut client = leader.client(follower.address()).await;
    let mut first_answer = async |index| {
        let input = stream::iter([append(index)]);
        let mut answers = client.stream_append(input, patient()).await.unwrap();
        answers.next().await.expect("an answer or an error")
    };
    let taken = Ok(Some(log_id(LEADER, 0)));
    assert_eq!(first_answer(0).await.unwrap(), taken);
    leader.network.stop_sending_up_to(4);
    let error = first_answer(4).await.unwrap_err();
    assert!(error.to_string().contains("lags"), "{error}");
    let conflict = Err(AppendError::Conflict {
        log_id: log_id(LEADER, 4),
        hint: None,
    });
    assert_eq!(first_answer(5).await.unwrap(), conflict);
    // Replication that cannot read its next entry sends none, and must not delay the purge either.
    let error = heartbeat(&mut client, Duration::from_secs(4)).await;
    assert!(error.unwrap_err().to_string().contains("lags"));
    let mut client = leader.heartbeat_client(follower.address()).await;
    heartbeat(&mut client, Duration::from_secs(4))
        .await
        .unwrap();
    follower.stop().await;
}

#[tokio::test]
async fn requests_go_out_before_earlier_ones_are_answered() {
    let follower = ScriptedFollower::start().await;
    let answering = async {
        let mut connection = follower.accept().await;
        for _ in 0..10 {
            connection.receive().await;
        }
        for _ in 0..10 {
            connection.answer_append(Success).await;
        }
        connection
    };
    let leading = async {
        let mut client = ScriptedLeader::new().client(&follower.address).await;
        let answers = append_all(&mut client, (0..10).map(append)).await;
        assert_eq!(answers.len(), 10);
        assert!(answers.iter().all(|answer| matches!(answer, Ok(Ok(_)))));
    };
    join(answering, leading).await;
}

/// Returns a heartbeat as it is sent.
fn empty_part(vote: &Vote) -> AppendPart<'_> {
    AppendPart {
        vote: *vote,
        prev_log_id: None,
        leader_commit: None,
        entries: &[],
    }
}

#[tokio::test]
async fn answers_come_in_the_order_of_their_requests_whatever_is_ready_first() {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut connection = leader.dial(follower.address(), ConnectionKind::Raft).await;
    // A pre-vote is answered at once; an append and a vote wait for the log.
    let kinds = [
        MessageKind::Append,
        MessageKind::PreVote,
        MessageKind::Vote,
        MessageKind::PreVote,
        MessageKind::Append,
    ]
    .repeat(5);
    for kind in &kinds {
        let vote = leader_vote(LEADER);
        let candidacy = Candidacy::from(VoteRequest::new(Vote::new(9, LEADER), None));
        let queued = connection.queue(|out| match kind {
            MessageKind::Append => messages::encode(*kind, &empty_part(&vote), out),
            kind => messages::encode(*kind, &candidacy, out),
        });
        queued.unwrap();
    }
    connection.send_raw(&[]).await;
    for kind in kinds {
        let frame = connection.expect_frame().await.unwrap();
        assert_eq!(messages::split(&frame).unwrap().0, kind);
    }
    follower.stop().await;
}

#[tokio::test]
async fn a_large_request_is_divided_and_taken_whole() {
    let follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;
    let entries = (0..40)
        .map(|index| entry(LEADER, index, vec![7; 500_000]))
        .collect();
    let request = AppendEntriesRequest {
        entries,
        ..append(0)
    };
    let answers = append_all(&mut client, [request]).await;
    assert!(answers.len() > 1);
    assert!(
        answers.iter().all(|answer| matches!(answer, Ok(Ok(_)))),
        "{answers:?}"
    );
    assert_eq!(answers.last(), Some(&Ok(Ok(Some(log_id(LEADER, 39))))));
    follower.stop().await;
}

#[tokio::test]
async fn a_conflict_and_a_higher_vote_end_the_stream_and_keep_the_connection() {
    let mut follower = node(FOLLOWER, false).await;
    let mut client = ScriptedLeader::new().client(follower.address()).await;

    let answers = append_all(&mut client, [append(5), append(6)]).await;
    let conflict = AppendError::Conflict {
        log_id: log_id(LEADER, 4),
        hint: None,
    };
    assert_eq!(answers, [Ok(Err(conflict))]);

    heartbeat(&mut client, Duration::from_secs(4))
        .await
        .unwrap();
    let vote = Vote::new_committed(2, LEADER);
    let older = AppendEntriesRequest { vote, ..append(0) };
    let answers = append_all(&mut client, [older]).await;
    let higher = AppendError::HigherVote(leader_vote(LEADER));
    assert_eq!(answers, [Ok(Err(higher))]);

    // Streams of both votes went over one connection, and it is open still.
    assert!(follower.server.peer_server.has_leader_stream(&vote));
    let vote = leader_vote(LEADER);
    let ended = follower.server.ended.try_recv();
    assert_eq!(ended, Ok(LeaderStreamEnded { vote }));
    follower.stop().await;
}

#[tokio::test]
async fn the_loss_of_acknowledged_entries_is_an_error_and_never_reaches_openraft() {
    let follower = ScriptedFollower::start().await;
    let leader = ScriptedLeader::new();
    let answering = async {
        // Each answer on a connection of its own, as if the follower had been started again.
        for response in [Success, Conflict] {
            let mut connection = follower.accept().await;
            connection.receive().await;
            connection.answer_append(response).await;
        }
    };
    let leading = async {
        // Heartbeats, replication and elections have clients of their own.
        for (index, is_taken) in [(5, true), (6, false)] {
            let mut client = leader.client(&follower.address).await;
            let input = stream::iter([append(index)]);
            let mut answers = client.stream_append(input, patient()).await.unwrap();
            let answer = answers.next().await.unwrap();
            match is_taken {
                true => assert_eq!(answer, Ok(Ok(Some(log_id(LEADER, index))))),
                false => assert!(
                    matches!(answer, Err(RPCError::Unreachable(_))),
                    "{answer:?}"
                ),
            }
        }
    };
    join(answering, leading).await;
    let with_lost_entries = leader.network.followers_with_lost_entries();
    assert!(with_lost_entries.borrow().contains(&FOLLOWER));
}

#[tokio::test]
async fn an_answer_cut_in_the_middle_is_an_error() {
    let follower = ScriptedFollower::start().await;
    let answering = async {
        let mut connection = follower.accept().await;
        connection.receive().await;
        // Half an answer: the length of a frame and one byte of it.
        let half = [0, 0, 0, 9, MessageKind::Append as u8];
        connection.0.send_raw(&half).await;
    };
    join(answering, heartbeat_fails(&follower.address)).await;
}

#[tokio::test]
async fn a_peer_that_ends_the_connection_is_an_error_even_between_answers() {
    let follower = ScriptedFollower::start().await;
    let answering = async {
        follower.accept().await.receive().await;
    };
    join(answering, heartbeat_fails(&follower.address)).await;
}

/// Sends a heartbeat, which must fail because the connection is lost.
async fn heartbeat_fails(address: &str) {
    let mut client = ScriptedLeader::new().client(address).await;
    let failed = heartbeat(&mut client, Duration::from_secs(4)).await;
    assert!(matches!(failed, Err(RPCError::Network(_))), "{failed:?}");
}

#[tokio::test]
async fn a_request_cut_in_the_middle_ends_the_stream_at_the_follower() {
    let mut follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut connection = leader.dial(follower.address(), ConnectionKind::Raft).await;
    let vote = leader_vote(LEADER);
    connection
        .send(|out| messages::encode(MessageKind::Append, &empty_part(&vote), out))
        .await
        .unwrap();
    connection.expect_frame().await.unwrap();
    assert!(follower.server.peer_server.has_leader_stream(&vote));

    connection
        .send_raw(&[0, 0, 1, 0, MessageKind::Append as u8, 1, 2, 3])
        .await;
    drop(connection);
    let ended = follower.server.ended.recv().await;
    assert_eq!(ended, Some(LeaderStreamEnded { vote }));
    assert!(!follower.server.peer_server.has_leader_stream(&vote));
    follower.stop().await;
}

#[tokio::test]
async fn a_forged_leader_is_cut_off() {
    let follower = node(FOLLOWER, false).await;
    let forger = ScriptedLeader {
        network: PeerNetwork::new(identity(9)),
    };
    let mut client = forger.client(follower.address()).await;
    let failed = heartbeat(&mut client, Duration::from_secs(4)).await;
    assert!(matches!(failed, Err(RPCError::Network(_))), "{failed:?}");
    let vote = leader_vote(LEADER);
    assert!(!follower.server.peer_server.has_leader_stream(&vote));
    follower.stop().await;
}
