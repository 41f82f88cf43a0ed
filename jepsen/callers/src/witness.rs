//! A client that records when its process could be served, as evidence for the checkers.
//!
//! Ten times a second it opens a new connection to the node that leads, and releases a token that
//! no grant has. That takes a commit, and changes nothing. If the node takes no new connection, the
//! witness uses its last one.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use checker::history::{EventKind, Probe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use wire::{Decode, Release, Reply, Request, Token, decode_reply, encode_request};

use crate::dial::Connection;
use crate::worker::{Clients, Worker};

/// The pause between two probes, in milliseconds.
const PAUSE_MS: u64 = 100;

/// The time limits of a probe on a new connection and on an old one, which is worth keeping.
const NEW_TIMEOUT: Duration = Duration::from_millis(300);
const OLD_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the witness of all `clients` so far.
pub(crate) fn start(clients: &mut Clients) {
    let numbers = clients.numbers();
    clients.spawn(|worker| run(worker, numbers));
}

async fn run(worker: Worker, clients: Range<u32>) {
    let mut leader = worker.setup.leader.clone();
    while worker.goes_on() {
        let node = leader.borrow_and_update().clone();
        if let Some(node) = node {
            tokio::select! {
                biased;
                _ = leader.changed() => {}
                _ = probe_in_a_row(&worker, &clients, &node) => {}
            }
        }
        worker.pause(PAUSE_MS).await;
    }
}

/// Records probes at one node, until one fails.
async fn probe_in_a_row(worker: &Worker, clients: &Range<u32>, node: &str) -> io::Result<()> {
    let connector = &worker.setup.connector;
    let (mut last, mut served_before) = (None, 0);
    while worker.goes_on() {
        let new = async { probe(connector.dialer.connect(node).await?).await };
        // Without a connection to fall back on, there is no hurry.
        let limit = last.as_ref().map_or(OLD_TIMEOUT, |_| NEW_TIMEOUT);
        let (connection, is_new_connection) = match (timeout(limit, new).await, last) {
            (Ok(Ok(new)), _) => (new, true),
            (_, Some(old)) => (timeout(OLD_TIMEOUT, probe(old)).await??, false),
            (_, None) => break,
        };
        connector.recorder.write(EventKind::Probe(Probe {
            clients: clients.clone(),
            node: node.to_owned(),
            is_new_connection,
            served_before,
        }));
        (last, served_before) = (Some(connection), served_before + 1);
        worker.pause(PAUSE_MS).await;
    }
    Ok(())
}

/// Returns the connection once a leader has answered a release on it.
async fn probe(mut connection: Connection) -> io::Result<Connection> {
    let key = "witness".parse().expect("it is a key");
    let (token, mut bytes) = (Token::new(0), Vec::new());
    encode_request(&Request::Release(Release { token, key }), &mut bytes);
    connection.write_all(&bytes).await?;
    connection.flush().await?;
    bytes.clear();
    loop {
        match decode_reply(&bytes) {
            Decode::Complete(Reply::NotCurrent { .. }, _) => return Ok(connection),
            Decode::Complete(Reply::Leader(_), _) => bytes.clear(),
            // No byte of a later reply may be taken.
            Decode::Incomplete(_) => bytes.push(connection.read_u8().await?),
            _ => return Err(ErrorKind::ConnectionRefused.into()),
        }
    }
}
