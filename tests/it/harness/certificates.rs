//! Authorities, and the certificates that they sign.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use rustls::{ClientConfig, RootCertStore};
use support::secret;
use support::tls::crypto_provider;
use tempfile::TempDir;

/// A certificate authority.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    /// Returns the settings of a client that trusts this authority alone.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots
            .add(self.0.der().clone())
            .expect("a valid certificate");
        let config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has them")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Arc::new(config)
    }
}

/// The paths of a certificate for loopback, its key, and the authorities that are trusted.
pub(crate) struct TlsFiles {
    pub(crate) cert: String,
    pub(crate) key: String,
    pub(crate) ca: String,
    _dir: TempDir,
}

impl TlsFiles {
    pub(crate) fn new(authority: &Authority) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let path = |name| dir.path().join(name).display().to_string();
        let files = Self {
            cert: path("cert.pem"),
            key: path("key.pem"),
            ca: path("ca.pem"),
            _dir: dir,
        };
        files.issue(authority, 4000);
        files.trust(&[authority]);
        files
    }

    /// Writes a new key, and a certificate that ends when `year` begins.
    pub(crate) fn issue(&self, authority: &Authority, year: i32) {
        self.issue_for("127.0.0.1", authority, year);
    }

    /// Likewise, for another address.
    pub(crate) fn issue_for(&self, host: &str, authority: &Authority, year: i32) {
        let key = KeyPair::generate().expect("a key");
        let names = ["localhost", host].map(str::to_owned);
        let mut params = CertificateParams::new(names).expect("valid names");
        params.not_after = date_time_ymd(year, 1, 1);
        let certificate = params.signed_by(&key, &authority.0).expect("a certificate");
        secret::write(&self.cert, certificate.pem()).expect("it can be written");
        secret::write(&self.key, key.serialize_pem()).expect("it can be written");
    }

    /// Writes the file of authorities.
    pub(crate) fn trust(&self, authorities: &[&Authority]) {
        let all: String = authorities.iter().map(|one| one.0.pem()).collect();
        secret::write(&self.ca, all).expect("it can be written");
    }

    /// Returns the flags of a node that shows the certificate to its peers.
    pub(crate) fn for_peers(&self, mode: &'static str) -> [&str; 8] {
        [
            "--peer-tls",
            mode,
            "--peer-tls-cert",
            &self.cert,
            "--peer-tls-key",
            &self.key,
            "--peer-tls-ca",
            &self.ca,
        ]
    }

    /// Returns the flags of a server that shows the certificate to clients.
    pub(crate) fn for_clients(&self) -> [&str; 4] {
        ["--tls-cert", &self.cert, "--tls-key", &self.key]
    }
}
