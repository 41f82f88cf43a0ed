//! The secrets and certificates of nodes, clients and the monitor.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use support::tls::crypto_provider;

use checker::Error;

/// The secret of clients.
pub(crate) const AUTH_TOKEN: &str = "jepsen-clients-know-this";

/// The secret of the nodes among themselves.
pub(crate) const CLUSTER_SECRET: &str = "jepsen-peers-know-this";

/// The secret of the admin endpoint.
pub(crate) const ADMIN_TOKEN: &str = "jepsen-the-monitor-knows-this";

/// The certificate of all nodes of a run.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    /// PEM file of the certificate.
    pub(crate) file: PathBuf,
    /// PEM file of its key.
    pub(crate) key_file: PathBuf,
    pub(crate) pem: String,
    der: CertificateDer<'static>,
}

impl Certificate {
    /// Makes a certificate for `ips` in `dir`.
    pub(crate) fn create(dir: &Path, ips: Vec<String>) -> Result<Self, Error> {
        let failed = |error: &dyn std::fmt::Display| Error::of("making a certificate", error);
        let made = rcgen::generate_simple_self_signed(ips).map_err(|error| failed(&error))?;
        let certificate = Self {
            file: dir.join("certificate.pem"),
            key_file: dir.join("key.pem"),
            pem: made.cert.pem(),
            der: made.cert.der().clone(),
        };
        fs::write(&certificate.file, &certificate.pem).map_err(|error| failed(&error))?;
        support::secret::write(&certificate.key_file, made.signing_key.serialize_pem())
            .map_err(|error| failed(&error))?;
        Ok(certificate)
    }

    /// Makes the TLS settings of a client that trusts this certificate alone.
    pub(crate) fn client_config(&self) -> Result<Arc<ClientConfig>, Error> {
        let failed = |error: rustls::Error| Error::of("trusting a certificate", error);
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone()).map_err(failed)?;
        let config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(failed)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Arc::new(config))
    }
}
