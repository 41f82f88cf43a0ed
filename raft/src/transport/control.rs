//! Control connections: requests that nodes send each other outside of Raft.
//!
//! They carry the requests for bootstrapping, joining, comparing incarnations and confirming a lost
//! leader. The node defines and answers these requests, and the transport only carries the bytes.
//! This is the only kind of connection that is allowed before a node has joined a cluster, and
//! before its peers have confirmed that its data is current.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::connection::Connection;
use super::error::Error;
use super::identity::PeerIdentity;
use super::messages::{self, Answer, MessageKind};
use super::tunnel::Tunnel;

/// The maximum length of a control request or its reply, in bytes.
pub const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// The decisions that the transport leaves to the node. The transport calls these methods for
/// incoming connections of every kind.
pub trait PeerHandler: Send + Sync + 'static {
    /// Answers a control request. The request and the reply are each at most [`CONTROL_BYTES_MAX`]
    /// long.
    fn answer_control(&self, from: PeerIdentity, request: Vec<u8>) -> BoxFuture<'static, Vec<u8>>;

    /// Takes over a tunnel that a peer has opened. A follower relays HTTP requests through it.
    fn accept_tunnel(&self, tunnel: Tunnel);

    /// Returns true if this node may vote. A node that has no log yet may not, because it knows of
    /// no membership in which it is a voter.
    fn admits_vote(&self) -> bool;

    /// Returns true if the log has room for `bytes` bytes of entries now.
    fn admits_entries(&self, bytes: usize) -> bool;

    /// Waits while this node's disk hangs. A disk that is only slow causes no wait.
    fn until_disk_works(&self) -> BoxFuture<'static, ()>;

    /// Returns the peer addresses that the node `node_id` may have. With TLS, its certificate must
    /// be for the host of one of them.
    ///
    /// For a member, this is the member's own address. For any other node, it is all addresses that
    /// this node knows. Returns `None` while this node does not know the addresses yet.
    fn peer_addresses(&self, node_id: u64) -> Option<Vec<String>>;
}

/// Sends one request and waits for its answer.
pub(super) async fn ask(connection: &mut Connection, request: Vec<u8>) -> Result<Vec<u8>, Error> {
    let request = Bytes::from(request);
    let answer: Bytes = messages::ask(connection, MessageKind::Control, &request).await?;
    if answer.len() > CONTROL_BYTES_MAX {
        return Err(Error::Malformed("a control reply above the maximum size"));
    }
    Ok(answer.into())
}

/// Answers the peer's requests, one after the other, until it closes the connection. Waiting for a
/// request and answering it may together take `idle_timeout`.
pub(super) async fn serve(
    connection: &mut Connection,
    from: PeerIdentity,
    handler: &dyn PeerHandler,
    idle_timeout: Duration,
) -> Result<(), Error> {
    loop {
        let answered = timeout(idle_timeout, serve_next(connection, from, handler)).await;
        // A timeout is an error, and `false` means that the peer has closed the connection.
        if !answered.unwrap_or(Err(Error::Timeout(idle_timeout)))? {
            return Ok(());
        }
    }
}

/// Answers the next request. Returns false if the peer closed the connection.
async fn serve_next(
    connection: &mut Connection,
    from: PeerIdentity,
    handler: &dyn PeerHandler,
) -> Result<bool, Error> {
    let Some(frame) = connection.next_frame().await? else {
        return Ok(false);
    };
    let (kind, content) = messages::split(&frame)?;
    let request: Bytes = messages::decode(&content)?;
    if kind != MessageKind::Control || request.len() > CONTROL_BYTES_MAX {
        return Err(Error::Malformed("not a control request"));
    }
    let answer = handler.answer_control(from, request.into()).await;
    let answer: Answer<Bytes> = Ok(answer.into());
    connection
        .send(|out| messages::encode(MessageKind::Control, &answer, out))
        .await?;
    Ok(true)
}
