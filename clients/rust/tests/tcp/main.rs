//! The client over real sockets: dialling and TLS. `src/tests` tests all else in memory.

#![cfg(feature = "tls")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(feature = "blocking")]
mod blocking;
mod closing;
#[path = "../support/peer.rs"]
mod peer;

use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls_pki_types::PrivateKeyDer;
use ticketing_client::{Client, Error, Tls};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use wire::{Reply, Token};

use self::peer::{Peer, soon};

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Returns the TLS side of a server, and its self-signed certificate.
fn acceptor() -> (TlsAcceptor, String) {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
    #[allow(deprecated, reason = "the client uses the same provider")]
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    (TlsAcceptor::from(Arc::new(config)), cert.pem())
}

async fn try_lock(client: &Client) -> Result<Token, Error> {
    let call = client
        .lock("k", Duration::ZERO)
        .wait(Duration::from_secs(5))
        .into_future();
    let ticket = soon("the end of the call", call).await?;
    Ok(ticket.detach())
}

#[tokio::test]
async fn an_address_that_refuses_does_not_matter() {
    let (listener, address) = listener().await;
    let gone = {
        let (_listener, address) = self::listener().await;
        address
    };
    let addresses = [gone, address.clone()];
    let client = Client::builder().addresses(addresses).token("secret");
    let client = client.build().unwrap();
    let (token, _peer) = tokio::join!(try_lock(&client), async {
        let (stream, _) = listener.accept().await.unwrap();
        let mut peer = Peer::handshake(stream).await;
        peer.say(Reply::Leader(address)).await;
        let acquire = peer.acquire().await;
        peer.grant(1, &acquire).await;
        peer
    });
    assert_eq!(token.unwrap(), Token::new(1));
}

#[tokio::test]
async fn tls_is_spoken_with_a_server_that_proves_itself_and_with_no_other() {
    let (acceptor, ours) = acceptor();
    let stranger = generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let theirs = stranger.cert.pem();
    for (tls, expected) in [
        (Tls::from_pem(&ours).unwrap(), true),
        (
            Tls::from_pem(format!("\u{feff}{ours}{theirs}")).unwrap(),
            true,
        ),
        (
            Tls::from_pem(format!("{}{ours}", theirs.trim_end())).unwrap(),
            true,
        ),
        (
            Tls::from_pem(stranger.cert.pem().as_bytes()).unwrap(),
            false,
        ),
    ] {
        let (listener, address) = listener().await;
        let client = Client::builder()
            .addresses([address])
            .token("secret")
            .tls(tls)
            .build()
            .unwrap();
        let (outcome, accepted) = tokio::join!(try_lock(&client), async {
            let (stream, _) = listener.accept().await.unwrap();
            let stream = acceptor.accept(stream).await.ok()?;
            let mut peer = Peer::handshake(stream).await;
            let acquire = peer.acquire().await;
            peer.grant(1, &acquire).await;
            Some(peer)
        });
        assert_eq!(accepted.is_some(), expected);
        match outcome {
            Ok(token) => assert_eq!((token, expected), (Token::new(1), true)),
            Err(error) => assert!(matches!(error, Error::Protocol) && !expected, "{error:?}"),
        }
    }
}

#[tokio::test]
async fn the_ca_file_is_reread_and_a_client_with_tls_follows_the_leader() {
    let ((_, old), (acceptor, new)) = (acceptor(), acceptor());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, old).unwrap();
    let ((listed, address), (unlisted, leader)) = (listener().await, listener().await);
    let builder = Client::builder().addresses([address]).token("secret");
    let client = builder.ca_file(file.path()).build().unwrap();
    std::fs::write(&file, new).unwrap();
    let accept = async |listener: &TcpListener| {
        let (stream, _) = soon("a dial", listener.accept()).await.unwrap();
        acceptor.accept(stream).await
    };
    assert!(accept(&listed).await.is_err());
    let mut follower = Peer::handshake(accept(&listed).await.unwrap()).await;
    follower.say(Reply::Leader(leader)).await;
    Peer::handshake(accept(&unlisted).await.unwrap()).await;
    drop(client);
}

#[test]
fn a_ca_file_may_be_utf_16_and_have_any_line_endings() {
    let (file, (_, pem)) = (tempfile::NamedTempFile::new().unwrap(), acceptor());
    for (mark, line_end) in [("", "\r"), ("\u{feff}", "\r\n"), ("\u{feff}", "\r\r\n")] {
        let text = format!("{mark}{}", pem.replace('\n', line_end));
        let marked = format!("\u{feff}{}", &text[mark.len()..]);
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        let latin1 = [b"f\xfcr", line_end.as_bytes(), text.as_bytes()].concat();
        let utf8 = text.clone().into_bytes();
        for bytes in [
            utf8,
            latin1,
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            std::fs::write(&file, &bytes).unwrap();
            let read = Tls::from_pem_file(&file);
            assert!(read.is_ok(), "{read:?}: {}", bytes.escape_ascii());
        }
    }
}

#[test]
fn text_that_holds_no_authority_is_refused() {
    for text in [
        "",
        "nothing",
        "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n",
    ] {
        let refused = Tls::from_pem(text.as_bytes());
        assert!(matches!(refused, Err(Error::InvalidInput(_))), "{text:?}");
    }
    let missing = Tls::from_pem_file("/nonexistent/ca.pem");
    assert!(matches!(missing, Err(Error::Io(_))));
}
