//! Mutual TLS 1.3 between nodes. It runs first, and the [`handshake`](super::handshake) that proves
//! the cluster secret runs inside it. The *dialer* is the node that opens a connection, and the
//! *acceptor* is the other.
//!
//! TLS protects against four things that the cluster secret alone does not:
//!
//! - *A stolen or guessed secret.* A node also needs a certificate of the cluster's authority.
//!   Recorded traffic does not help to guess the secret, and cannot be decrypted with it.
//! - *A certificate of that authority for another host.* The dialer checks the name that it dials.
//!   The acceptor checks the dialer's certificate against the host of the member that it claims to
//!   be ([`PeerHandler::peer_addresses`](super::PeerHandler::peer_addresses)). A dialer that is not
//!   a member must be at a member's host, a configured one, or one that an operator admitted.
//! - *A man in the middle with a stolen certificate.* The attacker has a separate TLS session with
//!   each node, and could pass the nodes' proofs of the secret from one to the other. So each proof
//!   includes a value that is unique to its TLS session, and is useless in any other.
//! - *A certificate whose authority is no longer trusted.* A resumed TLS session would skip the
//!   check of the certificate. So sessions are never resumed.
//!
//! With [`TlsMode::Allow`] an attacker on the path can make TLS fail. Then the secret alone
//! protects the connection. Certificate revocation lists are not checked.

use std::io;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use support::net::TcpStream;
use support::tls::crypto_provider;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The first byte of a TLS connection, by which an acceptor recognises one. Without TLS the first
/// byte is 0, because it is the top byte of a short frame's length.
pub(super) const FIRST_BYTE: u8 = 0x16;

/// How a node treats peers that have no working TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Connects to them and accepts them without TLS. This is for turning TLS on or off in a
    /// running cluster.
    Allow,
    /// Refuses them.
    Require,
}

/// A node's certificate and the authorities that it trusts, for both ends of a connection.
#[derive(Debug)]
pub struct PeerTls {
    pub(super) mode: TlsMode,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl PeerTls {
    /// Sets up TLS for this node, whose peer address is `own` (`host:port`).
    ///
    /// Fails if the key does not match the certificate, or if a peer with the same `authorities`
    /// would refuse the certificate. So a wrong file is reported here, instead of cutting the node
    /// off from its peers.
    pub fn new(
        mode: TlsMode,
        own: &str,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Self, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority)?;
        }
        let roots = Arc::new(roots);
        let unusable = |error: VerifierBuilderError| rustls::Error::General(error.to_string());
        let dialers = WebPkiClientVerifier::builder_with_provider(roots.clone(), crypto_provider());
        let dialers = dialers.build().map_err(unusable)?;
        let acceptors = WebPkiServerVerifier::builder_with_provider(roots, crypto_provider());
        let acceptors = acceptors.build().map_err(unusable)?;

        let (leaf, issuers) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        // Check this node's own certificate as its peers will, both as a dialer's and as an
        // acceptor's.
        dialers.verify_client_cert(leaf, issuers, UnixTime::now())?;
        acceptors.verify_server_cert(leaf, issuers, &host(own)?, &[], UnixTime::now())?;

        let mut client = ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])?
            .with_webpki_verifier(acceptors)
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(dialers)
            .with_single_cert(chain, key)?;
        // TLS session tickets serve only to resume sessions, so send none.
        server.send_tls13_tickets = 0;
        Ok(Self {
            mode,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }

    /// Runs the dialer's side with the node at `address`.
    pub(super) async fn connect(
        &self,
        address: &str,
        socket: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = host(address).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.client));
        Ok(connector.connect(name, socket).await?.into())
    }

    /// Runs the acceptor's side on a socket from which [`FIRST_BYTE`] has been read.
    pub(super) async fn accept(&self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.server));
        let accepted = acceptor.accept_with(socket, |session| {
            // Give TLS the byte that the caller has already taken from the socket.
            let read = session.read_tls(&mut &[FIRST_BYTE][..]);
            read.expect("a new session has room for a byte");
        });
        Ok(accepted.await?.into())
    }
}

/// Returns true if the certificate is for the host of `address` (`host:port`).
pub fn is_certificate_for(certificate: &CertificateDer<'_>, address: &str) -> bool {
    ParsedCertificate::try_from(certificate)
        .and_then(|parsed| verify_server_name(&parsed, &host(address)?))
        .is_ok()
}

/// Returns the host of `address` (`host:port`), without the brackets of an IPv6 address.
fn host(address: &str) -> Result<ServerName<'static>, rustls::Error> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']).to_owned();
    ServerName::try_from(host).map_err(|_| rustls::Error::UnsupportedNameType)
}
