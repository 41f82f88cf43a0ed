//! The connections between the nodes of a cluster.
//!
//! Each connection is for one kind of request, so that a heartbeat never waits behind a snapshot:
//!
//! | kind | carries | time limits |
//! |---|---|---|
//! | control | requests that the node defines; the only kind before a node has a cluster | the caller's |
//! | Raft | append streams (many requests in flight), votes, transfers of leadership | openraft's `soft_ttl`; for a vote 5 s; for an append at least 500 ms, and up to 5 s while heartbeats are answered |
//! | snapshot | snapshots, in chunks that are answered one by one | a chunk 10 s, installing 60 s |
//! | tunnel | messages of the nodes' owners: HTTP requests on their way to the leader | 5 s of silence |
//!
//! # The path of an append
//!
//! On the leader, openraft's replication task gives its requests to a [`PeerClient`]
//! (`network/peer_client.rs`). That takes a connection from the pool or has the `dialer` open one,
//! with a `handshake`, and starts an append stream on it (`network/append_stream.rs`). The stream
//! divides each request into parts of bounded size (`append_entries`), encodes them (`messages`),
//! and queues them as frames (`frame`) on the `connection`.
//!
//! On the follower, the [`PeerServer`] has accepted the connection, run its side of the handshake,
//! and given it to a task (`server/raft_connection.rs`). This decodes and checks each request,
//! hands it to openraft, and writes the answers in the order of the requests. Back on the leader,
//! the append stream adds to each answer which entries it is for, and openraft counts them towards
//! the quorum.
//!
//! # The modules, each after those that it uses
//!
//! | module | |
//! |---|---|
//! | `frame` | length-prefixed frames, as plain data |
//! | `error` | why a request failed, and why a connection is refused |
//! | `tls`, `stream` | mutual TLS, and the bytes of a connection with or without it |
//! | `credentials`, `identity` | who this node is, how it proves that, and who the peer is |
//! | `seal` | encrypts the frames after the handshake, and notices changed ones |
//! | `connection` | frames over one TCP connection |
//! | `handshake` | proves that both know the cluster's secret, and agrees on a version |
//! | `raft_messages`, `messages`, `append_entries` | the messages in the frames, checked before openraft sees them |
//! | `promises` | reports to a simulation which votes and acknowledgements are sent |
//! | `control`, `snapshot`, `tunnel` | the simple kinds of connection, both sides |
//! | `resolver` | looks up names, and remembers their last good addresses |
//! | `dialer` | opens authenticated connections |
//! | `network` | the sending side of openraft's requests |
//! | `server` | the receiving side of all connections |
//!
//! # Which faults are answered where
//!
//! - Peers without the secret, replay, reflection, another cluster, a build that is too old:
//!   `handshake`.
//! - Attackers on the path between two nodes: `seal`.
//! - False lengths and streams that are cut: `frame`.
//! - Peers that are broken or claim to be others: `messages` checks what they send. A node without
//!   a log gives no vote (`server/raft_connection.rs`).
//! - Floods, silence, too many connections: `server`.
//! - Dead and stopped peers: a timeout on every answer, and keep-alive on idle connections. Nothing
//!   is retried here: openraft repeats unanswered requests, and it may, because appends and votes
//!   are idempotent.
//! - Slow disks: votes and appends get more time (`network`). A disk that hangs stops the answers
//!   to heartbeats too (`server/raft_connection.rs`).
//! - Slow name servers: `resolver`.
//! - A leader whose process died: the end of its append streams is reported
//!   (`server/leader_streams.rs`). It is a hint only.
//!
//! # What the secret does not protect
//!
//! It proves no more than the knowledge of one secret that all nodes share, so a stolen secret lets
//! its thief be any node, and read what was recorded before, unless `tls` is required. The CRC-32
//! over a snapshot is against damage, not against forgery; that is what the frames' tags are for.

mod append_entries;
mod connection;
mod control;
mod credentials;
mod dialer;
mod error;
mod frame;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handshake;
mod identity;
mod messages;
mod network;
mod promises;
mod raft_messages;
mod resolver;
mod seal;
mod server;
mod snapshot;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;

pub use control::{CONTROL_BYTES_MAX, PeerHandler};
pub use credentials::PeerCredentials;
pub(crate) use dialer::DialMetrics;
pub use dialer::{Dialer, ProbeResult};
pub use error::{Error, Refusal};
pub use frame::FrameTooLong;
pub use identity::{ClusterIdDiffers, Identity, PeerIdentity};
pub(crate) use network::SLOW_ANSWER_MAX;
pub use network::{PeerClient, PeerMetrics, PeerNetwork};
pub use server::{LeaderStreamEnded, PeerServer};
pub use tls::{PeerTls, TlsMode, is_certificate_for};
pub use tunnel::Tunnel;
