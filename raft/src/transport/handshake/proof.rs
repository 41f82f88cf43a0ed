//! The two uses of the cluster's secret: the proofs of a handshake, and the keys for the frames
//! that follow it.
//!
//! Both are HMACs under the secret, over the handshake's `Hello` and `Challenge`. Those messages
//! contain a random nonce from each side, so the results are different for every connection. Each
//! use starts with its own fixed *label*, so that a value made for one use is not valid for
//! another.

use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use support::codec::{self, Format};

use super::messages::{Challenge, ConnectionKind, Hello};
use crate::incarnation::Incarnation;
use crate::transport::error::Refusal;
use crate::transport::identity::Identity;
use crate::transport::seal::{KEY_BYTES, Seal};

const FORMAT: Format = Format {
    what: "a peer's proof",
};

/// Length of a proof in bytes.
const PROOF_BYTES: usize = 32;

/// The side that makes a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Dialer,
    Acceptor,
}

/// Shows that its sender knows the secret. It is valid for one handshake and one role.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Proof {
    /// The incarnation of the sender's data directory. The MAC covers it.
    pub(super) incarnation: Incarnation,
    pub(super) mac: [u8; PROOF_BYTES],
}

impl Proof {
    pub(super) fn new(
        own: &Identity,
        secret: &[u8],
        role: Role,
        hello: &Hello,
        challenge: &Challenge,
    ) -> Self {
        let incarnation = own.incarnations().own();
        let mac = mac(secret, role, hello, challenge, incarnation);
        Self {
            incarnation,
            mac: mac.finalize().into_bytes().into(),
        }
    }

    /// Returns the bytes of this proof, in this format version.
    pub(super) fn encode(&self, version: u8) -> Vec<u8> {
        FORMAT.encode(version, self)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, codec::Error> {
        let (version, body) = FORMAT.split(bytes)?;
        match version {
            1..=5 => FORMAT.decode_body(body),
            _ => Err(FORMAT.unknown(version)),
        }
    }

    /// Returns true if a node that knows `secret` made this proof. The comparison takes constant
    /// time, so its timing reveals nothing about the correct proof.
    pub(super) fn is_valid(
        &self,
        secret: &[u8],
        role: Role,
        hello: &Hello,
        challenge: &Challenge,
    ) -> bool {
        mac(secret, role, hello, challenge, self.incarnation)
            .verify_slice(&self.mac)
            .is_ok()
    }

    /// Refuses the peer `node_id`, which made this proof, if this node knows a newer incarnation of
    /// it. The peer is then running on an old copy of its data. Its control connections are still
    /// allowed, because it needs them to find that out.
    pub(super) fn check_incarnation(
        &self,
        own: &Identity,
        kind: ConnectionKind,
        node_id: u64,
    ) -> Result<(), Refusal> {
        if kind == ConnectionKind::Control || own.incarnations().admits(node_id, self.incarnation) {
            Ok(())
        } else {
            Err(Refusal::OldCopy { node_id })
        }
    }
}

/// Returns the secret to use for the proofs and keys of one connection.
///
/// With TLS, the secret is mixed with the `exporter`, a value that only the two ends of this TLS
/// session know. A man in the middle has a separate session with each node, so a proof from one is
/// not valid in the other.
pub(super) fn bind(secret: &[u8], exporter: Option<[u8; 32]>) -> Vec<u8> {
    let Some(exporter) = exporter else {
        return secret.to_vec();
    };
    let mac = keyed(secret, b"ticketing secret: in TLS").chain_update(exporter);
    mac.finalize().into_bytes().to_vec()
}

/// Creates the [`Seal`], which encrypts and authenticates the frames that `role` sends and receives
/// after this handshake. Each direction has its own key. Both nonces go into the keys, so no two
/// connections have the same keys.
pub(super) fn seal(secret: &[u8], role: Role, hello: &Hello, challenge: &Challenge) -> Seal {
    let key = |sender: Role| -> [u8; KEY_BYTES] {
        // Proofs may be sent in the clear, so a key must never equal one. These labels differ from
        // those in `mac`, and all have the same length, so the HMAC's inputs always differ.
        let label: &[u8; 24] = match sender {
            Role::Dialer => b"ticketing frames: dialer",
            Role::Acceptor => b"ticketing frames: accept",
        };
        let mut mac = keyed(secret, label);
        mac.update(&codec::encode(&(hello, challenge)).expect("plain data always encodes"));
        mac.finalize().into_bytes().into()
    };
    match role {
        Role::Dialer => Seal::new(&key(Role::Dialer), &key(Role::Acceptor)),
        Role::Acceptor => Seal::new(&key(Role::Acceptor), &key(Role::Dialer)),
    }
}

/// Computes the HMAC of a proof. The caller either finalises it or verifies it.
fn mac(
    secret: &[u8],
    role: Role,
    hello: &Hello,
    challenge: &Challenge,
    incarnation: Incarnation,
) -> Hmac<Sha256> {
    // The trailing spaces give both labels the same length.
    let label: &[u8; 24] = match role {
        Role::Dialer => b"ticketing peer: dialer  ",
        Role::Acceptor => b"ticketing peer: acceptor",
    };
    let mut mac = keyed(secret, label);
    // The encoding of these three is unambiguous, so no two handshakes produce the same bytes.
    let proved = (hello, challenge, incarnation);
    mac.update(&codec::encode(&proved).expect("plain data always encodes"));
    mac
}

/// Starts an HMAC under `secret`, with `label` as its first input.
fn keyed(secret: &[u8], label: &[u8; 24]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes any key length");
    mac.update(label);
    mac
}
