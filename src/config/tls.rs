//! The settings of TLS.

use raft::transport::{PeerTls, TlsMode};
use rustls::ServerConfig;
use support::reloadable::Reloadable;
use support::tls::crypto_provider;

use super::pem::{certificates, private_key};
use super::reader::{ConfigError, Reader};
use super::settings::{PEER_TLS, PEER_TLS_CA, PEER_TLS_CERT, PEER_TLS_KEY, TLS_CERT, TLS_KEY};

/// Reads the certificate for clients, who present none; `None` if they are served in plaintext.
pub(super) fn for_clients(
    reader: &Reader<'_>,
) -> Result<Option<Reloadable<ServerConfig>>, ConfigError> {
    match (reader.given(TLS_CERT), reader.given(TLS_KEY)) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => reader
            .reloadable(&[TLS_CERT, TLS_KEY], server_config)
            .map(Some),
        (Some(_), None) => Err(reader.refuse(TLS_KEY, "--tls-cert needs it")),
        (None, Some(_)) => Err(reader.refuse(TLS_CERT, "--tls-key needs it")),
    }
}

fn server_config(reader: &Reader<'_>) -> Result<ServerConfig, ConfigError> {
    let chain = certificates(reader, TLS_CERT)?;
    let key = private_key(reader, TLS_KEY)?;
    ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|error| {
            let certificate = reader.text(TLS_CERT);
            let why = format_args!("cannot use it with the certificate {certificate}: {error}");
            reader.refuse(TLS_KEY, why)
        })
}

/// Reads the certificates of the node at the peer address `own`; `None` if their TLS is off.
pub(super) fn for_peers(
    reader: &Reader<'_>,
    own: String,
) -> Result<Option<Reloadable<PeerTls>>, ConfigError> {
    let files = [PEER_TLS_CERT, PEER_TLS_KEY, PEER_TLS_CA];
    // Certificates that are given must not go unused by an oversight.
    if let (None, [file, ..]) = (reader.given(PEER_TLS), &reader.names_given(&files)[..]) {
        let allowed = format_args!("with {file} it must say off, allow or require");
        return Err(reader.refuse(PEER_TLS, allowed));
    }
    let mode = match reader.choice(PEER_TLS)? {
        "off" => return Ok(None),
        "allow" => TlsMode::Allow,
        _ => TlsMode::Require,
    };
    if let Some(missing) = files.iter().find(|file| reader.given(file).is_none()) {
        return Err(reader.refuse(missing, "--peer-tls needs it"));
    }
    let read = move |reader: &Reader<'_>| {
        let chain = certificates(reader, PEER_TLS_CERT)?;
        let key = private_key(reader, PEER_TLS_KEY)?;
        let authorities = certificates(reader, PEER_TLS_CA)?;
        PeerTls::new(mode, &own, chain, key, authorities).map_err(|error| {
            let allowed = format_args!(
                "it must belong to --peer-tls-key, be signed by --peer-tls-ca, and be for the host \
                 of {own} as server and client: {error}"
            );
            reader.refuse(PEER_TLS_CERT, allowed)
        })
    };
    reader.reloadable(&files, read).map(Some)
}
