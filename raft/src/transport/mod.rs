//! The connections between the nodes of a cluster.
//!
//! Each connection carries one kind of request, so that a heartbeat never waits behind a snapshot:
//!
//! | kind | carries | time limits |
//! |---|---|---|
//! | control | requests that the node defines; the only kind allowed before a node has joined a cluster | set by the caller |
//! | Raft | votes, transfers of leadership, and *append streams*, which have many append requests in flight | 5 s for a vote; at least 500 ms for an append, and up to 5 s while heartbeats are answered; otherwise the limit that openraft passes (`soft_ttl`) |
//! | snapshot | snapshots, in chunks that are acknowledged one by one | 10 s for a chunk, 60 s to install |
//! | tunnel | HTTP requests that a follower relays to the leader, and their replies | 3 s of silence |
//!
//! # The path of an append
//!
//! On the leader, openraft's replication task passes its requests to a [`PeerClient`]
//! (`network/peer_client.rs`). The client takes a connection from the pool, or has the `dialer`
//! open one and run the `handshake`. It then starts an append stream on that connection
//! (`network/append_stream.rs`). The stream splits each request into parts of bounded size
//! (`append_entries`), encodes them (`messages`), and queues them as frames (`frame`) on the
//! `connection`.
//!
//! On the follower, the [`PeerServer`] has accepted the connection, run its side of the handshake,
//! and handed it to a task (`server/raft_connection.rs`). That task decodes and validates each
//! request, passes it to openraft, and writes the replies in request order. Back on the leader, the
//! append stream matches each reply to the entries that it acknowledges, and openraft counts them
//! towards the quorum.
//!
//! # Modules, in dependency order
//!
//! | module | |
//! |---|---|
//! | `frame` | length-prefixed frames, as plain data |
//! | `error` | why a request failed, and why a connection is refused |
//! | `tls`, `stream` | mutual TLS, and the bytes of a connection with or without it |
//! | `credentials`, `identity` | who this node is, how it proves that, and who the peer is |
//! | `seal` | encrypts and authenticates the frames after the handshake |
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
//! # Where each fault is handled
//!
//! - Peers without the secret, replay, reflection, another cluster, a build that is too old:
//!   `handshake`.
//! - Attackers on the path between two nodes: `seal`.
//! - Wrong lengths and truncated streams: `frame`.
//! - Peers that are broken, or impersonate others: `messages` validates what they send. A node
//!   without a log does not vote (`server/raft_connection.rs`).
//! - Floods, silent connections, too many connections: `server`.
//! - Dead and paused peers: every reply has a timeout, and idle connections use TCP keep-alive. The
//!   transport never resends a request. openraft does, which is safe because appends and votes are
//!   idempotent.
//! - Slow disks: votes and appends get more time (`network`). A node whose disk hangs also stops
//!   replying to heartbeats (`server/raft_connection.rs`).
//! - Slow name servers: `resolver`.
//! - A leader whose process has died: a follower notices when that leader's last append stream
//!   closes, and can then start an election early (`server/leader_streams.rs`).
//!
//! # What the secret does not protect
//!
//! All nodes share one secret, and the handshake proves only that a peer knows it. Unless `tls` is
//! required, a stolen secret lets the thief impersonate any node, and decrypt recorded traffic.
//!
//! A snapshot's CRC-32 detects only accidental corruption. Forgery by an attacker without the
//! secret is detected by `seal`, which authenticates every frame.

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
pub use server::{LeaderStreamEnded, PeerPortLimits, PeerServer};
pub use tls::{PeerTls, TlsMode, is_certificate_for};
pub use tunnel::Tunnel;
