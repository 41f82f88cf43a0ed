//! Tests of whole nodes in one process, with access to their internals.

#[path = "../../tests/support/config.rs"]
mod test_config;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use storage::{Options, Storage};
use testkit::wait::until;

use self::test_config::{config, credentials};
use super::*;
use crate::transport::PeerCredentials;
use crate::type_config::Peer;

/// Longer than a starved machine takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// The answers of a quorum that are awaited while the disk stands still.
const HEARTBEATS: usize = 20;

/// Three nodes that form a cluster, with their feeds and data.
async fn cluster() -> (Vec<Node>, Vec<impl Sized>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let listen = |_| TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners: Vec<TcpListener> = (0..3).map(listen).collect();
    let peer = |listener: &TcpListener| {
        let raft = listener.local_addr().unwrap().to_string();
        let client = format!("client of {raft}");
        Peer { client, raft }
    };
    let peers: Vec<Peer> = listeners.iter().map(peer).collect();
    let (mut nodes, mut feeds) = (Vec::new(), Vec::new());
    for (listener, own) in listeners.into_iter().zip(&peers) {
        let data = directory.path().join(own.raft.replace(':', "-"));
        let storage = Storage::open(&data, Options::default()).unwrap();
        let config = config(own.clone(), peers.clone(), listener, storage);
        let (node, feed) = Node::start(config).await.unwrap();
        nodes.push(node);
        feeds.push(feed);
    }
    (nodes, feeds, directory)
}

async fn leader(nodes: &[Node]) -> &Node {
    let leads = |node: &&Node| {
        let status = node.status().borrow().clone();
        status.leading && status.leader.is_some()
    };
    until("a node leads", PATIENCE, || nodes.iter().find(leads)).await
}

#[tokio::test]
async fn a_quorum_from_before_its_question_lets_no_damaged_node_rebuild() {
    let (nodes, _feeds, _directory) = cluster().await;
    let leader = leader(&nodes).await;
    let peers = leader.handles.context.upgrade().unwrap().peers.clone();
    let cluster = leader.overview().cluster_id;
    assert!(others_serve(&peers, cluster, credentials(), PATIENCE).await);

    let followers = nodes.iter().filter(|node| !std::ptr::eq(*node, leader));
    join_all(followers.map(Node::shutdown)).await;
    // The leader's last quorum is still younger than its election timeout, as after a suspension.
    assert!(!others_serve(&peers, cluster, credentials(), Duration::from_millis(200)).await);
}

#[tokio::test]
async fn the_leader_of_another_cluster_lets_no_damaged_node_rebuild() {
    let (nodes, _feeds, _directory) = cluster().await;
    let leader = leader(&nodes).await;
    let peers = leader.handles.context.upgrade().unwrap().peers.clone();
    assert!(others_serve(&peers, None, credentials(), PATIENCE).await);

    let short = Duration::from_millis(200);
    let other = leader.overview().cluster_id.map(|id| !id);
    assert!(!others_serve(&peers, other, credentials(), short).await);
    // Without its own id: a cluster of three among seven peers need not be this node's.
    let nowhere = Peer {
        client: String::new(),
        raft: "127.0.0.1:0".into(),
    };
    let seven = [peers, vec![nowhere; 4]].concat();
    assert!(!others_serve(&seven, None, credentials(), short).await);
}

#[tokio::test]
async fn heartbeats_continue_while_a_value_waits_for_the_disk() {
    let (nodes, _feeds, _directory) = cluster().await;
    let leader = leader(&nodes).await;
    let context = leader.handles.context.upgrade().unwrap();

    let (go_on, disk) = mpsc::channel::<()>();
    let standing = context.values.write(move |_| {
        let _ = disk.recv();
        Ok(())
    });
    let mut standing = std::pin::pin!(standing);
    assert!((&mut standing).now_or_never().is_none());

    let store = |storage: &Storage| Ok(storage.put("value", &[1])?);
    let mut waiting = std::pin::pin!(context.values.write(store));
    assert!((&mut waiting).now_or_never().is_none());

    let mut answered = BTreeSet::new();
    until("a quorum answers again and again", PATIENCE, || {
        let acked = leader
            .handles
            .raft
            .metrics()
            .borrow_watched()
            .last_quorum_acked;
        answered.extend(acked.map(|at| at.into_inner()));
        (answered.len() > HEARTBEATS).then_some(())
    })
    .await;

    assert_eq!(context.values.get("value").unwrap(), None);
    go_on.send(()).unwrap();
    standing.await.unwrap();
    waiting.await.unwrap();
    assert_eq!(context.values.get("value").unwrap(), Some(vec![1]));
}
