//! A node as the server's driver uses it.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use engine::{Activation, Consensus, Feed, LeaderEpoch, Leadership, Status};
use raft::node::Config;
use raft::type_config::Peer;
use raft::{Node, Replica};
use storage::{Options, Storage};
use tokio::time::timeout;

use crate::cluster::test_config::config;

const OWN: &str = "own:1";

/// A cluster of one.
async fn alone(data: &std::path::Path) -> (Arc<Node>, Replica) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = Peer {
        client: OWN.to_owned(),
        raft: listener.local_addr().unwrap().to_string(),
    };
    let storage = Storage::open(data, Options::default()).unwrap();
    let (node, feed) = Node::start(Config {
        downgrade_period: Duration::from_secs(3600),
        ..config(own.clone(), vec![own], listener, storage)
    })
    .await
    .unwrap();
    let node = Arc::new(node);
    let replica = Replica::new(Arc::clone(&node), OWN.to_owned(), feed);
    (node, replica)
}

#[tokio::test]
async fn a_new_cluster_offers_level_2_before_it_serves() {
    let data = tempfile::tempdir().unwrap();
    let (node, mut replica) = alone(data.path()).await;
    let first = timeout(Duration::from_secs(60), async {
        loop {
            match replica.feed() {
                Some(feed) => return feed,
                None => drop(replica.status()),
            }
            replica.news().await;
        }
    });
    let first = first.await.unwrap();
    let is_newest = matches!(
        first,
        Feed::FormatVersion(support::format_version::VERSION_MAX)
    );
    assert!(is_newest, "{first:?}");
    node.shutdown().await;
}

/// Takes news until `is_enough` is true for the newest status and activation.
async fn until(replica: &mut Replica, is_enough: impl Fn(&Status, Option<&Activation>) -> bool) {
    let (mut status, mut activation) = (Status::default(), None);
    let enough = async {
        loop {
            status = replica.status().unwrap_or(status);
            while let Some(feed) = replica.feed() {
                if let Feed::Activated(newest) = feed {
                    activation = Some(newest);
                }
            }
            if is_enough(&status, activation.as_ref()) {
                return;
            }
            replica.news().await;
        }
    };
    timeout(Duration::from_secs(60), enough).await.unwrap();
}

#[tokio::test]
async fn a_replica_hears_that_its_node_leads_and_at_the_end_that_every_epoch_is_over() {
    let data = tempfile::tempdir().unwrap();
    let (node, mut replica) = alone(data.path()).await;
    until(&mut replica, |status, activation| {
        status.leadership == Leadership::Own
            && activation.is_some_and(|activation| activation.origin == node.origin())
    })
    .await;
    node.shutdown().await;
    until(&mut replica, |status, _| {
        status.leadership == Leadership::Unknown && status.revoked == LeaderEpoch(u64::MAX)
    })
    .await;
}
