//! TLS for admin addresses that begin with `https://`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::CertificateError::{Expired, ExpiredContext};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use support::tls::crypto_provider;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::environment::{about, file};
use super::error::CliError;
use crate::config::RENEW_CERTIFICATE;
use crate::input::pem::PemFile;

pub(super) const HTTPS: &str = "https://";

/// The CAs that admin endpoints are verified with.
#[derive(Clone)]
pub(super) struct AdminTls(TlsConnector);

impl AdminTls {
    /// Reads the CAs of `flag` or the environment, if one of `addresses` needs them.
    pub(super) fn new(addresses: &[String], flag: Option<&PathBuf>) -> Result<Self, CliError> {
        let mut roots = RootCertStore::empty();
        if let Some(address) = addresses.iter().find(|address| address.starts_with(HTTPS)) {
            let file = file("--admin-ca", flag, "TICKETING_CA")?.ok_or_else(|| {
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
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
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
            "it does not use TLS: set ADMIN_TLS=true there, and restart it".to_owned()
        }
        _ => format!("TLS: {}", support::tls::explain_io(&error)),
    }
}
