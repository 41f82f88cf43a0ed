//! When connections are reused, replaced and given up.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::errors::RPCError;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::clock::without_stalls;
use super::nodes::*;
use super::scripted::*;
use crate::transport::connection::Connection;
use crate::transport::error::{Refusal, RpcError};
use crate::transport::handshake;
use crate::transport::messages::{self, MessageKind};
use crate::transport::raft_messages::AppendAnswer::{HigherVote, Success};
use crate::type_config::{Payload, Peer, Vote};

/// Longer than a heartbeat takes.
const LONG: Duration = Duration::from_secs(4);

#[tokio::test]
async fn streams_and_elections_reuse_one_connection() {
    let follower = ScriptedFollower::start().await;
    let leader = ScriptedLeader::new();
    let answering = async {
        let mut connection = follower.accept().await;
        while let Some(frame) = connection.0.next_frame().await.unwrap() {
            assert_eq!(messages::split(&frame).unwrap().0, MessageKind::Append);
            connection.answer_append(Success).await;
        }
    };
    let leading = async {
        for _ in 0..3 {
            let mut client = leader.client(&follower.address).await;
            for _ in 0..3 {
                heartbeat(&mut client, LONG).await.unwrap();
            }
        }
        leader.network.close();
    };
    // A second dial would wait for an accept that never comes.
    join(answering, leading).await;
}

#[tokio::test]
async fn a_connection_that_the_peer_closed_meanwhile_is_replaced() {
    let follower = node(FOLLOWER, false).await;
    let address = follower.address().to_owned();
    let mut client = ScriptedLeader::new().client(&address).await;
    heartbeat(&mut client, LONG).await.unwrap();
    follower.stop().await;
    // The same peer is back at the same address.
    let follower = ScriptedFollower::start_at(&address).await;
    let answering = async {
        let mut connection = follower.accept().await;
        connection.receive().await;
        connection.answer_append(Success).await;
        connection
    };
    let leading = async { heartbeat(&mut client, LONG).await.unwrap() };
    join(answering, leading).await;
}

#[tokio::test]
async fn a_silent_peer_is_given_up_in_time_and_its_connection_after_a_few_heartbeats() {
    let follower = ScriptedFollower::start().await;
    let silent = async {
        let _first = follower.accept().await;
        // Nothing is read or answered. A second dial shows that the first connection is given up.
        let _second = follower.accept().await;
    };
    let leading = async {
        let leader = ScriptedLeader::new();
        let mut client = leader.heartbeat_client(&follower.address).await;
        loop {
            let began = Instant::now();
            assert_unanswered(heartbeat(&mut client, Duration::from_millis(100)).await);
            let took = began.elapsed();
            assert!(took < Duration::from_millis(1000), "{took:?}");
        }
    };
    without_stalls(async {
        tokio::select! {
            () = silent => {}
            () = leading => {}
        }
    })
    .await;
}

fn assert_unanswered(heartbeat: Result<(), RpcError>) {
    assert!(
        matches!(heartbeat, Err(RPCError::Unreachable(_))),
        "{heartbeat:?}"
    );
}

#[tokio::test]
async fn a_late_answer_is_not_taken_for_the_next_one() {
    let follower = ScriptedFollower::start().await;
    let (timed_out, wait) = oneshot::channel::<()>();
    let answering = async {
        let mut connection = follower.accept().await;
        connection.receive().await;
        connection.answer_append(Success).await;
        connection.receive().await;
        wait.await.unwrap();
        connection.answer_append(HigherVote(Vote::new(99, 9))).await;
        connection.receive().await;
        connection.answer_append(Success).await;
        connection
    };
    let leading = async {
        let leader = ScriptedLeader::new();
        let mut client = leader.heartbeat_client(&follower.address).await;
        heartbeat(&mut client, LONG).await.unwrap();
        assert_unanswered(heartbeat(&mut client, Duration::from_millis(100)).await);
        timed_out.send(()).unwrap();
        heartbeat(&mut client, LONG).await.unwrap();
    };
    join(answering, leading).await;
}

#[tokio::test]
async fn a_dial_longer_than_a_heartbeat_is_finished_for_a_later_one() {
    let follower = ScriptedFollower::start().await;
    let (timed_out, wait) = oneshot::channel::<()>();
    let answering = async {
        let socket = follower.accept_socket().await;
        wait.await.unwrap();
        let mut connection = ScriptedConnection::authenticate(socket).await;
        connection.receive().await;
        connection.answer_append(Success).await;
        connection
    };
    let leading = async {
        let leader = ScriptedLeader::new();
        let mut client = leader.heartbeat_client(&follower.address).await;
        assert_unanswered(heartbeat(&mut client, Duration::from_millis(50)).await);
        timed_out.send(()).unwrap();
        heartbeat(&mut client, LONG).await.unwrap();
    };
    join(answering, leading).await;
}

#[tokio::test]
async fn a_peer_that_turns_away_is_dialled_with_growing_pauses() {
    let follower = ScriptedFollower::start().await;
    let leader = node(LEADER, true).await;
    let members = BTreeMap::from([(LEADER, leader.peer())]);
    leader.raft.initialize(members).await.unwrap();
    // Only replication dials, under a load that would have it dial for each entry.
    leader.raft.runtime_config().heartbeat(false);
    eventually("it leads", || leader.raft.is_leader()).await;
    let write = || leader.raft.client_write(Payload::default());
    write().await.unwrap();
    let peer = Peer {
        client: String::new(),
        raft: follower.address.clone(),
    };
    let began = Instant::now();
    leader
        .raft
        .add_learner(FOLLOWER, peer, false)
        .await
        .unwrap();
    let writing = async { while write().await.is_ok() {} };
    let turning_away = async {
        for _ in 0..6 {
            let socket = follower.accept_socket().await;
            let mut connection = Connection::accepted(socket.into(), None).await.unwrap();
            handshake::turn_away(&mut connection, Refusal::Busy)
                .await
                .unwrap();
        }
    };
    tokio::select! {
        () = writing => panic!("the leader has stopped"),
        () = turning_away => {}
    }
    // The sixth dial comes after pauses of 20, 40, 80, 100 and 100 ms.
    assert!(began.elapsed() >= Duration::from_millis(340));
    leader.stop().await;
}
