//! The settings of TLS.

use rustls::ServerConfig;
use support::reloadable::Reloadable;
use support::tls::crypto_provider;

use super::pem::{certificates, private_key};
use super::reader::{ConfigError, Reader};
use super::settings::{TLS_CERT, TLS_KEY};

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
