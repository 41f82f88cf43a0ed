//! The handshake of two peers: each proves to the other that it knows the cluster's secret. The
//! *dialer* is the node that opened the connection, and the *acceptor* is the other.
//!
//! ```text
//! dialer                                        acceptor
//!   Hello { versions, kind, ids, nonce }   ->
//!                                             <- Challenge { version, ids, nonce }   or Refused
//!   Proof(HMAC "dialer", both messages)    ->
//!                                             <- Proof(HMAC "acceptor", both)        or Refused
//! ```
//!
//! A proof is an HMAC-SHA-256 under `CLUSTER_SECRET`. It covers the sender's role, the incarnation
//! of the sender's data, and the whole `Hello` and `Challenge`. The incarnation is sent along with
//! it. This is the protocol SKID3 with more fields (*Handbook of Applied Cryptography*, section
//! 10.3.2, <https://cacr.uwaterloo.ca/hac/>).
//!
//! The handshake guards against the following faults.
//!
//! *A peer without the secret.* Neither side continues until the other has proved that it knows the
//! secret. The acceptor proves last, so a port scanner learns two random ids and nothing that
//! depends on the secret.
//!
//! *Replay.* Each side contributes a fresh 256-bit nonce, so a recorded proof is valid in no other
//! handshake.
//!
//! *Reflection.* The role is part of the proof, so a proof that is sent back to its author is not
//! valid.
//!
//! *Another node at an old address.* Suppose that a follower loses its disk, and restarts empty. A
//! leader that took it for the same node would count entries that no longer exist there. But the
//! restarted node has a new id. A dialer that expects a particular node names its id, and any other
//! node refuses.
//!
//! *An old copy of a node's data,* which has forgotten votes and entries. A node refuses a peer if
//! it knows of a newer incarnation of that peer, whether from the peer itself or from another node;
//! see [`incarnation`](crate::incarnation).
//!
//! *Another cluster.* Cluster ids are compared in every handshake. A node that has no cluster id
//! yet may only send and answer control requests, which are the requests outside of Raft. It learns
//! its cluster id through them.
//!
//! # Versions
//!
//! In `Hello` and `Challenge`, each node states the [format version](crate::format_version) that it
//! writes, and the highest that it reads. If one writes a version that the other cannot read, the
//! acceptor refuses with a message that names both. Otherwise everything after the `Challenge` uses
//! the highest version that both read. `Hello`, `Challenge` and `Refused` have the same encoding in
//! all versions, so every peer understands them. The versions are covered by the proofs, so an
//! attacker on the path cannot force an older one.
//!
//! A proof's first byte is its version ([`Proof::decode`]), so a later version can add fields. The
//! messages after the handshake are the same in all versions so far. A build that changes one of
//! them must store the agreed version with the connection, for the code that encodes and decodes
//! them.
//!
//! # After the handshake
//!
//! Both sides derive the keys for all later frames from the secret, the `Hello` and the `Challenge`
//! ([`proof::seal`]). So an attacker *on the path* who lets the handshake pass can't change or add
//! anything afterwards ([`seal`](super::seal)).
//!
//! # Rotating the secret
//!
//! The secret is changed while the cluster runs. First each node in turn gets the new secret in
//! addition to the old one. Then each node in turn drops the old one. So any two nodes always have
//! a secret in common.
//!
//! An acceptor accepts a proof under any secret that it knows, and continues with that one. A
//! dialer tries the old secret first, because all nodes know that one until the first node drops
//! it. If it is refused, the dialer connects again and tries the new one.
//!
//! # What this does not protect
//!
//! All nodes share one secret: a node that knows it can claim any node id, unless
//! [`tls`](super::tls) ties the ids of members to their hosts.

mod messages;
mod proof;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeOwned;
use support::codec;

use super::connection::Connection;
use super::error::{Error, Refusal};
use super::frame::HANDSHAKE_FRAME_BYTES_MAX;
use super::identity::Identity;
use messages::{AcceptorAnswer, Challenge, Hello, Nonce};
use proof::{Proof, Role};

pub(crate) use messages::ConnectionKind;

/// A dialer that has authenticated.
#[derive(Debug)]
pub(crate) struct AuthenticatedDialer {
    pub(crate) kind: ConnectionKind,
    pub(crate) node_id: u64,
    pub(crate) cluster_id: Option<u128>,
}

/// Runs the dialer's side with one secret. With `expected_node_id`, any other node at that address
/// is an error.
///
/// Neither this function nor [`accept`] has a timeout. The callers limit the whole handshake, so a
/// peer cannot prolong it by sending one byte at a time.
pub(crate) async fn dial(
    connection: &mut Connection,
    own: &Identity,
    secret: &[u8],
    kind: ConnectionKind,
    expected_node_id: Option<u64>,
) -> Result<(), Error> {
    // With TLS, mix the secret with the *exporter*, a value that is unique to this TLS session. A
    // man in the middle has two different sessions, and so cannot pass a proof from one to the
    // other.
    let secret = &proof::bind(secret, connection.stream().exporter());
    let hello = Hello::new(own, kind, expected_node_id, Nonce::random()?);
    send(connection, &hello).await?;
    let challenge: Challenge = receive_answer(connection).await?;
    check_acceptor(&hello, &challenge)?;

    let proof = Proof::new(own, secret, Role::Dialer, &hello, &challenge);
    send(connection, &proof.encode(challenge.version)).await?;
    let proof = Proof::decode(&receive_answer::<Vec<u8>>(connection).await?)?;
    if !proof.is_valid(secret, Role::Acceptor, &hello, &challenge) {
        return Err(Error::Untrusted("it does not know the cluster secret"));
    }
    proof.check_incarnation(own, kind, challenge.node_id)?;
    own.note_versions(challenge.node_id, challenge.versions);
    connection.set_authenticated(proof::seal(secret, Role::Dialer, &hello, &challenge));
    Ok(())
}

/// Runs the acceptor's side. A refusal is sent to the dialer and returned as an error.
///
/// The two callbacks run only once the dialer has proved that it knows the secret. If
/// `is_raft_ready` returns false, only a control connection is accepted. `admit` gets the dialer's
/// node id, and may still refuse it.
pub(crate) async fn accept(
    connection: &mut Connection,
    own: &Identity,
    is_raft_ready: impl FnOnce() -> bool,
    admit: impl FnOnce(u64) -> Result<(), Refusal>,
) -> Result<AuthenticatedDialer, Error> {
    let hello = Hello::decode(&connection.expect_frame().await?)?;
    let challenge = match Challenge::answer(own, &hello, Nonce::random()?) {
        Ok(challenge) => challenge,
        Err(refusal) => return refuse(connection, refusal).await,
    };
    send(connection, &AcceptorAnswer::Accepted(&challenge)).await?;

    let frame = connection.expect_frame().await?;
    let proof: Vec<u8> = codec::decode(&frame, HANDSHAKE_FRAME_BYTES_MAX)?;
    let proof = Proof::decode(&proof)?;
    // Find the secret that the dialer used. As in `dial`, each is first tied to the TLS session.
    let secrets = own.credentials().secrets.get();
    let exporter = connection.stream().exporter();
    let mut secrets = secrets.iter().map(|one| proof::bind(&one.0, exporter));
    let Some(secret) = &secrets.find(|one| proof.is_valid(one, Role::Dialer, &hello, &challenge))
    else {
        return refuse(connection, Refusal::Secret).await;
    };
    let checked = check_dialer(&hello, &challenge, is_raft_ready())
        .and_then(|()| proof.check_incarnation(own, hello.kind, hello.node_id))
        .and_then(|()| admit(hello.node_id));
    if let Err(refusal) = checked {
        return refuse(connection, refusal).await;
    }
    let proof = Proof::new(own, secret, Role::Acceptor, &hello, &challenge);
    let proof = proof.encode(challenge.version);
    send(connection, &AcceptorAnswer::Accepted(proof)).await?;
    own.note_versions(hello.node_id, hello.versions);
    connection.set_authenticated(proof::seal(secret, Role::Acceptor, &hello, &challenge));
    Ok(AuthenticatedDialer {
        kind: hello.kind,
        node_id: hello.node_id,
        cluster_id: hello.cluster_id,
    })
}

/// Refuses a connection without a handshake. It first reads the dialer's `Hello`, because closing
/// with unread data would reset the connection, and the dialer might never see the reason.
pub(crate) async fn turn_away(connection: &mut Connection, refusal: Refusal) -> Result<(), Error> {
    connection.expect_frame().await?;
    send(connection, &AcceptorAnswer::<()>::Refused(refusal)).await
}

/// Checks a dialer that has proved the secret.
fn check_dialer(hello: &Hello, challenge: &Challenge, is_raft_ready: bool) -> Result<(), Refusal> {
    check_ids(hello, challenge)?;
    if hello.kind != ConnectionKind::Control && !is_raft_ready {
        return Err(Refusal::NotReady);
    }
    Ok(())
}

/// Checks an acceptor, before this node proves anything to it.
fn check_acceptor(hello: &Hello, challenge: &Challenge) -> Result<(), Error> {
    if hello.versions.common(challenge.versions) != Some(challenge.version) {
        return Err(Error::Untrusted(
            "the peer chose a version that was not offered",
        ));
    }
    Ok(check_ids(hello, challenge)?)
}

/// Checks that the acceptor is the node that the dialer expects, and in the same cluster.
fn check_ids(hello: &Hello, challenge: &Challenge) -> Result<(), Refusal> {
    let node_id = challenge.node_id;
    if hello
        .expected_node_id
        .is_some_and(|expected| expected != node_id)
    {
        return Err(Refusal::OtherNode { node_id });
    }
    match (hello.cluster_id, challenge.cluster_id) {
        (Some(dialer), Some(acceptor)) if dialer != acceptor => Err(Refusal::OtherCluster),
        (Some(_), Some(_)) => Ok(()),
        // At least one of the two nodes belongs to no cluster yet. It needs control requests to
        // join one, and may use nothing else.
        _ if hello.kind == ConnectionKind::Control => Ok(()),
        _ => Err(Refusal::NoCluster),
    }
}

/// Sends `refusal` to the dialer, and returns it as an error.
async fn refuse(
    connection: &mut Connection,
    refusal: Refusal,
) -> Result<AuthenticatedDialer, Error> {
    let answer = AcceptorAnswer::<()>::Refused(refusal.clone());
    send(connection, &answer).await?;
    Err(Error::Refused(refusal))
}

async fn send<T: Serialize>(connection: &mut Connection, message: &T) -> Result<(), Error> {
    connection
        .send(|out| Ok(codec::encode_into(message, out)?))
        .await
}

async fn receive_answer<T: DeserializeOwned>(connection: &mut Connection) -> Result<T, Error> {
    let frame = connection.expect_frame().await?;
    match codec::decode(&frame, HANDSHAKE_FRAME_BYTES_MAX)? {
        AcceptorAnswer::Accepted(message) => Ok(message),
        AcceptorAnswer::Refused(refusal) => Err(Error::Refused(refusal)),
    }
}
