//! Authorities, and the certificates that they sign.

use std::ops::Range;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use support::secret;
use support::tls::crypto_provider;
use tempfile::TempDir;

/// The years of a certificate that is valid whenever a test runs.
pub const VALID: Range<i32> = 1975..4000;

/// A certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// Makes an authority with a new key.
    #[expect(clippy::new_without_default, reason = "no two are alike")]
    pub fn new() -> Self {
        Self::with(CertificateParams::default())
    }

    /// Makes one that expires when `year` begins. It names loopback, so that a server can be given
    /// it in place of a certificate of its own.
    pub fn until(year: i32) -> Self {
        Self::with(params(&["127.0.0.1"], VALID.start..year))
    }

    fn with(mut params: CertificateParams) -> Self {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    /// Returns its own certificate.
    pub fn der(&self) -> CertificateDer<'static> {
        self.0.der().clone()
    }

    /// Returns its own certificate as PEM.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Returns its key as PEM.
    pub fn key_pem(&self) -> String {
        self.0.key().serialize_pem()
    }

    /// Signs a certificate with a new key, for host names or addresses.
    pub fn sign(&self, hosts: &[&str], years: Range<i32>) -> Certificate {
        let key = KeyPair::generate().expect("a key");
        let signed = params(hosts, years).signed_by(&key, &self.0);
        Certificate {
            signed: signed.expect("a certificate"),
            key,
        }
    }

    /// Returns the settings of a client that trusts this authority alone.
    pub fn client(&self) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der()).expect("a valid certificate");
        let config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has them")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Arc::new(config)
    }
}

fn params(hosts: &[&str], years: Range<i32>) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).expect("valid names");
    params.not_before = date_time_ymd(years.start, 1, 1);
    params.not_after = date_time_ymd(years.end, 1, 1);
    params
}

/// A certificate that an [`Authority`] has signed, and its key.
pub struct Certificate {
    signed: rcgen::Certificate,
    key: KeyPair,
}

impl Certificate {
    /// Returns the chain and the key, as rustls takes them.
    pub fn into_der(self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        (vec![self.signed.into()], self.key.into())
    }

    /// Returns the settings of a server that presents it.
    pub fn into_server(self) -> ServerConfig {
        let (chain, key) = self.into_der();
        ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has them")
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .expect("the key fits")
    }
}

/// PEM files in a temporary directory.
pub struct TlsFiles {
    /// The path of the certificate.
    pub cert: String,
    /// The path of its key.
    pub key: String,
    /// The path of the authorities that are trusted.
    pub ca: String,
    _dir: TempDir,
}

impl TlsFiles {
    /// Writes a certificate for loopback, and trusts the authority that signed it.
    pub fn new(authority: &Authority) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let path = |name| dir.path().join(name).display().to_string();
        let files = Self {
            cert: path("cert.pem"),
            key: path("key.pem"),
            ca: path("ca.pem"),
            _dir: dir,
        };
        files.issue(authority, VALID.end);
        files.trust(&[authority]);
        files
    }

    /// Writes a new key, and a certificate that ends when `year` begins.
    pub fn issue(&self, authority: &Authority, year: i32) {
        self.issue_for("127.0.0.1", authority, year);
    }

    /// Likewise, for another address.
    pub fn issue_for(&self, host: &str, authority: &Authority, year: i32) {
        self.write(&authority.sign(&["localhost", host], VALID.start..year));
    }

    /// Writes this certificate and its key.
    pub fn write(&self, certificate: &Certificate) {
        secret::write(&self.cert, certificate.signed.pem()).expect("it can be written");
        secret::write(&self.key, certificate.key.serialize_pem()).expect("it can be written");
    }

    /// Writes the file of authorities.
    pub fn trust(&self, authorities: &[&Authority]) {
        let all: String = authorities.iter().map(|one| one.pem()).collect();
        secret::write(&self.ca, all).expect("it can be written");
    }

    /// Returns the flags of a node that shows the certificate to its peers.
    pub fn for_peers(&self, mode: &'static str) -> [&str; 8] {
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
    pub fn for_clients(&self) -> [&str; 4] {
        ["--tls-cert", &self.cert, "--tls-key", &self.key]
    }
}
