//! The messages of the handshake, as plain data.
//!
//! The *dialer*, which opened the connection, sends a [`Hello`]. The *acceptor* replies with a
//! [`Challenge`]. Each then sends a proof that it knows the cluster's secret; see
//! [`handshake`](super).

use serde::{Deserialize, Serialize};
use support::codec;

use crate::format_version::Versions;
use crate::transport::error::{Error, Refusal};
use crate::transport::frame::HANDSHAKE_FRAME_BYTES_MAX;
use crate::transport::identity::Identity;

/// The first bytes of every `Hello`.
const MAGIC: [u8; 8] = *b"TKT-PEER";

/// Length of a nonce in bytes.
const NONCE_BYTES: usize = 32;

/// The purpose of a connection. Each kind is a connection of its own, so that a heartbeat never
/// waits behind a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConnectionKind {
    /// Control requests: allowed before the nodes belong to a cluster.
    Control,
    /// Append streams, votes, transfers of leadership.
    Raft,
    /// Snapshots, one at a time.
    Snapshot,
    /// HTTP requests that are relayed to the leader. Builds before format version 2 cannot decode
    /// this kind.
    Tunnel,
}

/// Fresh random bytes, so that a proof is valid in one handshake only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Nonce([u8; NONCE_BYTES]);

impl Nonce {
    /// Draws a nonce from the system's random source.
    pub(super) fn random() -> Result<Self, Error> {
        let mut bytes = [0; NONCE_BYTES];
        getrandom::fill(&mut bytes).map_err(|_| Error::NoRandomness)?;
        Ok(Self(bytes))
    }
}

/// The dialer's first message. Its encoding is the same in all versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) magic: [u8; 8],
    /// The format version that the dialer writes, and the highest that it reads.
    pub(super) versions: Versions,
    pub(super) kind: ConnectionKind,
    pub(super) node_id: u64,
    /// The node that the dialer expects, or `None` if it accepts any.
    pub(super) expected_node_id: Option<u64>,
    /// `None` while the dialer belongs to no cluster.
    pub(super) cluster_id: Option<u128>,
    pub(super) nonce: Nonce,
}

impl Hello {
    pub(super) fn new(
        own: &Identity,
        kind: ConnectionKind,
        expected_node_id: Option<u64>,
        nonce: Nonce,
    ) -> Self {
        Self {
            magic: MAGIC,
            versions: own.versions(),
            kind,
            node_id: own.node_id(),
            expected_node_id,
            cluster_id: own.cluster_id(),
            nonce,
        }
    }

    /// Decodes a `Hello`. Anything that does not begin as one is refused.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        if !bytes.starts_with(&MAGIC) {
            return Err(Error::Malformed("not a peer of this service"));
        }
        codec::decode(bytes, HANDSHAKE_FRAME_BYTES_MAX).map_err(|_| Error::Malformed("handshake"))
    }
}

/// The acceptor's first message. Its encoding is the same in all versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Challenge {
    /// The format version that the acceptor writes, and the highest that it reads.
    pub(super) versions: Versions,
    /// The format version of all messages that follow.
    pub(super) version: u8,
    pub(super) node_id: u64,
    pub(super) cluster_id: Option<u128>,
    pub(super) nonce: Nonce,
}

impl Challenge {
    /// Answers a `Hello`, or refuses it if one node writes a format version that the other cannot
    /// read. Every other reason to refuse would reveal something about this node, so those checks
    /// wait until the dialer has proved that it knows the secret.
    pub(super) fn answer(own: &Identity, hello: &Hello, nonce: Nonce) -> Result<Self, Refusal> {
        let versions = own.versions();
        let version = versions.common(hello.versions).ok_or(Refusal::Version {
            own: versions,
            yours: hello.versions,
        })?;
        Ok(Self {
            versions,
            version,
            node_id: own.node_id(),
            cluster_id: own.cluster_id(),
            nonce,
        })
    }
}

/// The acceptor's reply to a message from the dialer. There are two in a handshake:
///
/// - In the reply to the `Hello`, `T` is the [`Challenge`].
/// - In the reply to the dialer's proof, `T` is the acceptor's own proof.
///
/// The encoding of `Refused` is the same in all format versions, so that any build can read why it
/// was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AcceptorAnswer<T> {
    Refused(Refusal),
    Accepted(T),
}
