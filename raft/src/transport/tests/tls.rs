//! Mutual TLS against peers that have only some of the credentials.

use std::sync::Arc;

use testkit::certificates::{Authority, VALID};
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::nodes::{CLUSTER, SECRET, server};
use crate::transport::TlsMode::{self, Allow, Require};
use crate::transport::connection::Connection;
use crate::transport::frame::FRAME_BYTES_MAX;
use crate::transport::handshake::{self, ConnectionKind};
use crate::transport::{Dialer, Error, Identity, PeerCredentials, PeerTls, Refusal, control};

/// The host of all members.
const MEMBER: &str = "127.0.0.1";

/// Trusts all `authorities`, with a certificate that the first one signed.
fn tls(mode: TlsMode, host: &str, authorities: &[&Authority]) -> PeerTls {
    let (chain, key) = authorities[0].sign(&[host], VALID).into_der();
    let trusted = authorities.iter().map(|one| one.der()).collect();
    PeerTls::new(mode, &format!("{host}:1"), chain, key, trusted).unwrap()
}

fn node(id: u64, tls: Option<PeerTls>) -> Arc<Identity> {
    let credentials = PeerCredentials {
        tls: tls.map(Into::into),
        ..PeerCredentials::of_secrets(&[SECRET])
    };
    Arc::new(Identity::with_credentials(id, Some(CLUSTER), credentials))
}

/// Dials until the machine is fast enough for a verdict.
async fn dial(tls: Option<PeerTls>, address: &str) -> Result<Connection, Error> {
    let dialer = Dialer::new(node(1, tls));
    for _ in 0..30 {
        match dialer.dial(address, ConnectionKind::Control, None).await {
            Err(Error::Timeout(_)) => {}
            verdict => return verdict,
        }
    }
    panic!("{address} does not answer");
}

/// Has two nodes that know the secret exchange a request. Returns true if they used TLS.
async fn meet(dialer: Option<PeerTls>, acceptor: Option<PeerTls>) -> Result<bool, Error> {
    let server = server(&node(2, acceptor));
    let mut connection = dial(dialer, &server.address).await?;
    control::ask(&mut connection, b"hello".to_vec())
        .await
        .unwrap();
    assert!(connection.is_idle());
    server.peer_server.shutdown().await;
    assert_eq!(connection.next_frame().await.unwrap(), None);
    Ok(connection.stream().certificate().is_some())
}

#[tokio::test]
async fn neighbouring_modes_work_together_and_use_tls_where_both_can() {
    let ours = Authority::new();
    let modes = [None, Some(Allow), Some(Require)];
    let expected = [
        [Some(false), Some(false), None],
        [Some(false), Some(true), Some(true)],
        [None, Some(true), Some(true)],
    ];
    let with = |mode: Option<TlsMode>| mode.map(|mode| tls(mode, MEMBER, &[&ours]));
    for (dialer, row) in modes.into_iter().zip(expected) {
        for (acceptor, expected) in modes.into_iter().zip(row) {
            let met = meet(with(dialer), with(acceptor)).await;
            assert_eq!(met.ok(), expected, "{dialer:?} dials {acceptor:?}");
        }
    }
}

#[tokio::test]
async fn both_ends_refuse_another_authority_and_another_host_despite_the_secret() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let member = || Some(tls(Require, MEMBER, &[&ours]));
    let foreign = || Some(tls(Require, MEMBER, &[&theirs, &ours]));
    let elsewhere = || Some(tls(Require, "other.example", &[&ours]));
    for (dialer, acceptor) in [
        (foreign(), member()),
        (member(), foreign()),
        (member(), elsewhere()),
    ] {
        let met = meet(dialer, acceptor).await;
        assert!(matches!(met, Err(Error::Tls(_))), "{met:?}");
    }
    let met = meet(elsewhere(), member()).await;
    assert!(
        matches!(met, Err(Error::Refused(Refusal::CertificateName))),
        "{met:?}"
    );
    let trusts_both = Some(tls(Require, MEMBER, &[&ours, &theirs]));
    assert!(meet(foreign(), trusts_both).await.unwrap());
}

#[tokio::test]
async fn a_proxy_with_a_valid_certificate_cannot_pass_the_proof_on() {
    let ours = Authority::new();
    let member = || tls(Require, MEMBER, &[&ours]);
    let server = server(&node(2, Some(member())));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let stolen = member();
    let relay = async || {
        let (mut near, _) = listener.accept().await?;
        near.read_u8().await?;
        let mut near = stolen.accept(near.into()).await?;
        let far = TcpStream::connect(&server.address).await?;
        let mut far = stolen.connect(&server.address, far.into()).await?;
        copy_bidirectional(&mut near, &mut far).await
    };
    let proxy = async {
        loop {
            let _ = relay().await;
        }
    };
    let dialled = tokio::select! {
        dialled = dial(Some(member()), &address) => dialled,
        never = proxy => never,
    };
    assert!(
        matches!(dialled, Err(Error::Refused(Refusal::Secret))),
        "{dialled:?}"
    );
}

#[tokio::test]
async fn the_largest_frame_arrives_whole() {
    let tls = tls(Require, MEMBER, &[&Authority::new()]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let frame = vec![7; FRAME_BYTES_MAX];
    let send = async {
        let socket = TcpStream::connect(&address).await?.into();
        let mut connection = Connection::dialled(socket, &address, Some(&tls)).await?;
        handshake::dial(
            &mut connection,
            &node(1, None),
            SECRET,
            ConnectionKind::Control,
            None,
        )
        .await?;
        let encode = |out: &mut Vec<u8>| {
            out.extend_from_slice(&frame);
            Ok(())
        };
        connection.send(encode).await
    };
    let receive = async {
        let socket = listener.accept().await?.0.into();
        let mut connection = Connection::accepted(socket, Some(&tls)).await?;
        handshake::accept(&mut connection, &node(2, None), || true, |_| Ok(())).await?;
        connection.expect_frame().await
    };
    let ((), received) = tokio::try_join!(send, receive).unwrap();
    assert!(received == frame);
}
