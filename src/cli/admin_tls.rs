//! TLS for admin addresses.
//!
//! Handles: *a forgotten `https://`,* with which the admin token would cross a network in plain
//! text. Beyond loopback, a bare address uses TLS if there is a CA, and otherwise gets no token.
//! Plain text needs `http://`.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::CertificateError::{Expired, ExpiredContext};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use support::tls::crypto_provider;
use ticketing_server::config::RENEW_CERTIFICATE;
use ticketing_server::input::pem::PemFile;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::environment::{about, file};
use super::error::CliError;

pub(super) const HTTP: &str = "http://";
pub(super) const HTTPS: &str = "https://";

pub(super) const CA_VARIABLE: &str = "TICKETING_CA";

/// Refuses a bare address beyond loopback, for a caller who has a token and no CA.
pub(super) fn check_plain(address: &str) -> Result<(), CliError> {
    if address.starts_with(HTTP) || address.starts_with(HTTPS) || is_loopback(host(address)) {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "the token would travel to {address} in plain text: set TICKETING_CA to use TLS, or write \
         {HTTP}{address} if you trust the network"
    )))
}

/// Returns `address` with `https://` if it is to use TLS, and without a scheme otherwise.
pub(super) fn with_scheme(address: &str, has_ca: bool) -> String {
    match address.strip_prefix(HTTP) {
        Some(plain) => plain.to_owned(),
        None if has_ca && !address.starts_with(HTTPS) && !is_loopback(host(address)) => {
            format!("{HTTPS}{address}")
        }
        None => address.to_owned(),
    }
}

fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The CAs that admin endpoints are verified with.
#[derive(Clone)]
pub(super) struct AdminTls(TlsConnector);

impl AdminTls {
    /// Reads the CAs of `flag` or the environment, if one of `addresses` needs them.
    pub(super) fn new(addresses: &[String], flag: Option<&PathBuf>) -> Result<Self, CliError> {
        let mut roots = RootCertStore::empty();
        if let Some(address) = addresses.iter().find(|address| address.starts_with(HTTPS)) {
            let file = file("--admin-ca", flag, CA_VARIABLE)?.ok_or_else(|| {
                CliError::usage(format!(
                    "{address} needs the CA certificate: set TICKETING_CA"
                ))
            })?;
            let read = PemFile::read(&file.1).and_then(|pem| pem.certificates());
            let (certificates, _) = read.map_err(|error| CliError::usage(about(&file, &error)))?;
            roots.add_parsable_certificates(certificates.into_iter().map(|one| one.der));
        }
        let config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(CliError::failure)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self(Arc::new(config).into()))
    }

    /// Runs the handshake with the endpoint at `HOST:PORT`. An error is half a sentence.
    pub(super) async fn connect(
        &self,
        address: &str,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, String> {
        let name = ServerName::try_from(host(address).to_owned());
        let name = name.map_err(|error| error.to_string())?;
        self.0.connect(name, stream).await.map_err(explain)
    }
}

fn explain(error: io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })) => {
            format!("its certificate has expired: {RENEW_CERTIFICATE}")
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "it does not use TLS: set ADMIN_TLS=true there and restart it, or begin the address \
             with http:// to send the token in plain text"
                .to_owned()
        }
        _ => format!("TLS: {}", support::tls::explain_io(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_ca_only_a_bare_address_beyond_loopback_changes() {
        for (given, expected) in [
            ("lock1:7225", "https://lock1:7225"),
            ("[2001:db8::1]:7225", "https://[2001:db8::1]:7225"),
            ("https://127.0.0.1:7225", "https://127.0.0.1:7225"),
            ("http://lock1:7225", "lock1:7225"),
            ("localhost:7225", "localhost:7225"),
            ("[::1]:7225", "[::1]:7225"),
            ("127.0.0.2:7225/leader", "127.0.0.2:7225/leader"),
        ] {
            assert_eq!(with_scheme(given, true), expected);
        }
        assert_eq!(with_scheme("lock1:7225", false), "lock1:7225");
    }
}
