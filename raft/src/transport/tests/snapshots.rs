//! Snapshots beside heartbeats, damaged, cancelled, and not durable yet.

use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::NetSnapshot;
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::oneshot;

use super::nodes::*;
use super::scripted::*;
use crate::transport::handshake::ConnectionKind;
use crate::transport::messages::{self, MessageKind, SnapshotBegin, SnapshotChunk};
use crate::type_config::{SnapshotMeta, TypeConfig};

/// Returns a snapshot of all entries up to `last_index`.
fn snapshot(last_index: u64, data: Bytes) -> SnapshotOf<TypeConfig, Bytes> {
    SnapshotOf::<TypeConfig, Bytes> {
        meta: SnapshotMeta {
            last_log_id: Some(log_id(LEADER, last_index)),
            ..SnapshotMeta::default()
        },
        snapshot: data,
    }
}

#[tokio::test]
async fn heartbeats_go_on_while_a_snapshot_is_sent() {
    slowest_heartbeat_beside_a_snapshot().await;
}

// The delay would come from computing, which only the real clock shows.
#[tokio::test]
#[ignore = "heavy: asserts a time"]
async fn a_snapshot_delays_no_heartbeat_for_long() {
    let slowest = slowest_heartbeat_beside_a_snapshot().await;
    assert!(
        slowest < Duration::from_millis(500),
        "a heartbeat took {slowest:?}"
    );
}

/// Sends a large snapshot, and checks that it arrives and that heartbeats are answered meanwhile.
async fn slowest_heartbeat_beside_a_snapshot() -> Duration {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut sender = leader.snapshot_client(follower.address()).await;
    let mut client = leader.heartbeat_client(follower.address()).await;
    let data: Vec<u8> = (0..20_000_000_u32).map(|at| (at % 251) as u8).collect();
    let data = Bytes::from(data);

    let sending = tokio::spawn({
        let snapshot = snapshot(1000, data.clone());
        let never = std::future::pending();
        async move {
            sender
                .full_snapshot(leader_vote(LEADER), snapshot, never, patient())
                .await
        }
    });
    let mut heartbeats = 0;
    let mut slowest = Duration::ZERO;
    while !sending.is_finished() {
        let began = Instant::now();
        heartbeat(&mut client, SOON).await.unwrap();
        slowest = slowest.max(began.elapsed());
        heartbeats += 1;
    }
    let response = sending.await.unwrap().unwrap();
    assert_eq!(response.vote, leader_vote(LEADER));
    assert!(heartbeats > 10, "only {heartbeats} heartbeats");
    assert_eq!(follower.state_machine.lock().snapshot, data);
    follower.stop().await;
    slowest
}

#[tokio::test]
async fn an_empty_snapshot_and_a_second_one_on_the_same_connection_arrive() {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut sender = leader.snapshot_client(follower.address()).await;
    for data in [Bytes::new(), Bytes::from_static(b"second")] {
        let snapshot = snapshot(1000 + data.len() as u64, data.clone());
        let never = std::future::pending();
        sender
            .full_snapshot(leader_vote(LEADER), snapshot, never, patient())
            .await
            .unwrap();
        assert_eq!(follower.state_machine.lock().snapshot, data);
    }
    follower.stop().await;
}

#[tokio::test]
async fn a_snapshot_of_entries_that_are_not_durable_yet_is_answered_when_they_are() {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let mut client = leader.client(follower.address()).await;
    let mut sender = leader.snapshot_client(follower.address()).await;

    let stalled = follower.log.stall().await;
    let appending =
        tokio::spawn(async move { append_all(&mut client, (0..3).map(append)).await.len() });
    eventually("it has applied what is committed", || {
        follower.state_machine.lock().last_applied == Some(log_id(LEADER, 1))
    })
    .await;
    let snapshot = snapshot(1, Bytes::new());
    let never = std::future::pending();
    let sending = sender.full_snapshot(leader_vote(LEADER), snapshot, never, patient());
    let mut sending = std::pin::pin!(sending);
    let early = tokio::time::timeout(Duration::from_millis(300), &mut sending).await;
    assert!(early.is_err(), "the follower could still lose them");
    let server = &follower.server.peer_server;
    tokio::select! {
        _ = &mut sending => panic!("it was answered early"),
        () = eventually("it is being installed", || server.snapshot_progress().is_none()) => {}
    }

    drop(stalled);
    sending.await.unwrap();
    assert_eq!(server.snapshot_progress(), Some(1));
    assert_eq!(appending.await.unwrap(), 3);
    follower.stop().await;
}

#[tokio::test]
async fn a_snapshot_that_was_changed_on_the_way_is_not_installed() {
    let follower = node(FOLLOWER, false).await;
    let leader = ScriptedLeader::new();
    let address = follower.address();
    let mut connection = leader.dial(address, ConnectionKind::Snapshot).await;
    let begin = SnapshotBegin {
        vote: leader_vote(LEADER),
        meta: snapshot(1000, Bytes::new()).meta,
        bytes: 6,
    };
    let () = messages::ask(&mut connection, MessageKind::SnapshotBegin, &begin)
        .await
        .unwrap();
    let chunk = SnapshotChunk {
        crc: crc32fast::hash(b"intact"),
        data: Bytes::from_static(b"broken"),
    };
    connection
        .send(|out| messages::encode(MessageKind::SnapshotChunk, &chunk, out))
        .await
        .unwrap();
    assert!(connection.expect_frame().await.is_err());
    assert_eq!(follower.state_machine.lock().last_applied, None);
    follower.stop().await;
}

#[tokio::test]
async fn a_cancelled_snapshot_stops() {
    let follower = ScriptedFollower::start().await;
    let leader = ScriptedLeader::new();
    let mut sender = leader.snapshot_client(&follower.address).await;
    let (cancel, cancelled) = oneshot::channel::<()>();
    let silent = async {
        let mut connection = follower.accept().await;
        connection.receive().await;
        cancel.send(()).unwrap();
        let end = connection.0.next_frame().await.unwrap();
        assert!(end.is_none(), "the connection stays open");
    };
    let leading = async {
        let cancelled = async {
            cancelled.await.unwrap();
            ReplicationClosed::new("cancelled by the test")
        };
        let snapshot = snapshot(1000, Bytes::from_static(b"never sent"));
        let sent = sender
            .full_snapshot(leader_vote(LEADER), snapshot, cancelled, patient())
            .await;
        assert!(matches!(sent, Err(StreamingError::Closed(_))), "{sent:?}");
    };
    join(silent, leading).await;
}
