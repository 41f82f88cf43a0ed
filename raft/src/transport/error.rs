//! Why a request to a peer failed, and why a peer refuses a connection.
//!
//! The *dialer* is the node that opens a connection, and the *acceptor* is the node at the other
//! end.

use std::io;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError, Unreachable};
use serde::{Deserialize, Serialize};
use support::codec;
use support::tls::explain_io;

use super::frame::FrameTooLong;
use crate::format_version::Versions;
use crate::type_config::TypeConfig;

/// The error that openraft expects of its network.
pub(super) type RpcError = RPCError<TypeConfig>;

/// Why a request to a peer has no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The name does not resolve, or no connection could be made.
    #[error("cannot connect to {address}: {source}")]
    Connect {
        /// The address as configured.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The peer took too long.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The connection failed, or ended inside a message or before an answer.
    #[error("connection lost: {}", explain_io(.0))]
    Lost(#[from] io::Error),
    /// The TLS handshake failed.
    #[error("TLS failed: {}", explain_io(.0))]
    Tls(io::Error),
    /// One of the two nodes refused the other.
    #[error("refused: {0}")]
    Refused(#[from] Refusal),
    /// The peer could not prove its identity.
    #[error("the peer cannot be trusted: {0}")]
    Untrusted(&'static str),
    /// A frame exceeds the maximum length.
    #[error(transparent)]
    FrameTooLong(#[from] FrameTooLong),
    /// The bytes cannot be decoded, or the message is not valid on this connection.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    /// The peer got the request and did not serve it.
    #[error("the peer did not serve the request: {0}")]
    Denied(String),
    /// The follower no longer has entries that it acknowledged to this leader.
    #[error("the follower has lost entries that it acknowledged")]
    EntriesLost,
    /// The entries to be sent are about to be purged: the peer gets a snapshot instead.
    #[error("the peer lags behind the entries that the log keeps")]
    LagsBehindLog,
    /// This leader has lost its quorum, and has paused its requests on purpose. A follower refuses
    /// to vote for a while after each request from its leader. So by sending, this node would keep
    /// its followers from electing a leader that can serve.
    #[error("a leader without a quorum keeps quiet")]
    Quiet,
    /// The system's random source failed.
    #[error("no random bytes for a handshake")]
    NoRandomness,
}

impl Error {
    /// Creates the error for a connection that closed too early. `place` describes where.
    pub(super) fn unexpected_end(place: &'static str) -> Self {
        Error::Lost(io::Error::new(io::ErrorKind::UnexpectedEof, place))
    }

    /// Returns true for errors that are normal while a node starts or stops, and so are not worth a
    /// warning.
    ///
    /// `OldCopy` is among them, although it sounds serious. A healthy node can be refused that way
    /// once, if its incarnation advances in the middle of a handshake. A node that really runs on
    /// an old copy of its data finds out through control requests, and logs that itself.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Refused(Refusal::NotReady | Refusal::NoCluster | Refusal::OldCopy { .. }) => true,
            // `InvalidData` is an error of TLS itself, such as a bad certificate, which will last.
            // Any other kind means that the peer just closed the connection. It may be stopping. If
            // instead it refused this node, for example because it has TLS off or has too many
            // connections, it logs the refusal itself.
            Self::Tls(error) => error.kind() != io::ErrorKind::InvalidData,
            _ => false,
        }
    }

    /// Returns true if a different node than expected is at the address. That is normal while a
    /// node with a new disk replaces a member. The leader has its own warning for the missing
    /// member.
    pub(super) fn is_other_node(&self) -> bool {
        matches!(self, Self::Refused(Refusal::OtherNode { .. }))
    }

    /// Converts this to openraft's error, which decides how soon openraft retries.
    ///
    /// A lost connection becomes `Network`, and openraft reconnects at once. Every other error
    /// becomes `Unreachable`, so that openraft backs off first. That includes errors from a peer
    /// that can be reached, such as a refusal or a malformed reply.
    pub(super) fn to_rpc_error(&self) -> RpcError {
        match self {
            Error::Lost(_) => RPCError::Network(NetworkError::new(self)),
            _ => RPCError::Unreachable(Unreachable::new(self)),
        }
    }
}

impl From<codec::Error> for Error {
    fn from(_: codec::Error) -> Self {
        Error::Malformed("does not decode")
    }
}

/// Why a node refuses a connection. It is sent to the peer in the handshake, so peers of other
/// versions must be able to read it: variants keep their order and their fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// One of the two writes in a format version that the other one does not read.
    #[error(
        "one of the nodes reads format versions up to {}, and the other one writes {}: start the \
         newer build on the first",
        .own.reads.min(.yours.reads),
        .own.writes.max(.yours.writes)
    )]
    Version {
        /// The acceptor's versions.
        own: Versions,
        /// The dialer's versions.
        yours: Versions,
    },
    /// The acceptor has as many connections as it allows.
    #[error("too many connections")]
    Busy,
    /// The dialer could not prove that it knows the secret.
    #[error("the cluster secrets differ")]
    Secret,
    /// The two belong to different clusters.
    #[error("the nodes belong to different clusters")]
    OtherCluster,
    /// One of the two belongs to no cluster yet, so it may only use control requests.
    #[error("one of the nodes belongs to no cluster yet")]
    NoCluster,
    /// The dialer expects another node than the one at this address.
    #[error("the node at this address has another id: {node_id:016x}")]
    OtherNode {
        /// The id of the node at this address.
        node_id: u64,
    },
    /// The acceptor is starting: it answers control requests only.
    #[error("the node is starting")]
    NotReady,
    /// One of the two runs on an old copy of its data directory, such as a restored backup. It may
    /// have forgotten votes and entries, so it must not take part in Raft.
    #[error("the data directory of node {node_id:016x} is an old copy")]
    OldCopy {
        /// The node with the old copy.
        node_id: u64,
    },
    /// The dialer does not use TLS, and the acceptor requires it.
    #[error("one of the nodes requires TLS, and the other one dials without: see --peer-tls")]
    TlsRequired,
    /// The dialer begins with TLS, and the acceptor has none.
    #[error("the peer dials with TLS, and --peer-tls is off here")]
    TlsOff,
    /// The dialer's certificate is for the wrong host. If the dialer is a member, the certificate
    /// must be for that member's host. Otherwise it must be for a host that the acceptor knows, or
    /// that an operator admitted.
    #[error(
        "the dialer's certificate is not for its host in the membership, or it is at a new host \
         that `ticketing members admit` has not admitted"
    )]
    CertificateName,
}
