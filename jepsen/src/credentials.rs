//! The secrets and certificates of nodes, clients and the monitor.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use support::tls::crypto_provider;

use checker::Error;

/// The secret of clients that never changes.
pub(crate) const AUTH_TOKEN: &str = "jepsen-clients-know-this";

/// The secret of the nodes among themselves.
pub(crate) const CLUSTER_SECRET: &str = "jepsen-peers-know-this";

/// The secret of the admin endpoint.
pub(crate) const ADMIN_TOKEN: &str = "jepsen-the-monitor-knows-this";

/// The files with the token of the workloads' official clients, which is rotated.
#[derive(Clone, Debug)]
pub(crate) struct TokenFiles {
    /// It has [`AUTH_TOKEN`] too.
    pub(crate) of_nodes: PathBuf,
    pub(crate) of_clients: PathBuf,
}

impl TokenFiles {
    /// Writes the first token into `dir`.
    pub(crate) fn create(dir: &Path) -> Result<Self, Error> {
        let files = Self {
            of_nodes: dir.join("nodes.token"),
            of_clients: dir.join("clients.token"),
        };
        files.rotate(0).map(|()| files)
    }

    /// Replaces the token in both files. No node may run, as it would read its file late.
    pub(crate) fn rotate(&self, number: u64) -> Result<(), Error> {
        let replace = |path: &Path, text: String| {
            let new = path.with_extension("new");
            support::secret::write(&new, text).and_then(|()| fs::rename(new, path))
        };
        let token = format!("jepsen-official-clients-know-{number}\n");
        replace(&self.of_nodes, format!("{AUTH_TOKEN}\n{token}"))
            .and_then(|()| replace(&self.of_clients, token))
            .map_err(|error| Error::of("writing a token", error))
    }
}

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
