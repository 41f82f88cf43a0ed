//! The certificate authorities that a client trusts.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Error, input};

/// The settings of TLS. Each server must prove itself by a certificate of an authority in them.
///
/// It uses the [`CryptoProvider`] that the application has installed by the time it is created.
/// Without one, it uses ring if the feature `tls` is on, and otherwise cannot be created.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    /// The authorities in `config`.
    roots: Arc<RootCertStore>,
}

impl Tls {
    /// Trusts the certificate authorities of the system.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if the system has none.
    #[cfg(feature = "system-roots")]
    pub fn system_roots() -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        // Some certificates of a system may be too old to be parsed; they are left out.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Self::from_roots(roots, "on this system")
    }

    /// Trusts the certificate authorities in this PEM text, which may be UTF-8, or UTF-16 with a
    /// byte order mark.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if the text contains no certificate, or something invalid.
    pub fn from_pem(pem: impl AsRef<[u8]>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        let pem = markers_on_own_lines(pem.as_ref());
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let certificate = certificate.map_err(|error| invalid(&error))?;
            roots.add(certificate).map_err(|error| invalid(&error))?;
        }
        Self::from_roots(roots, "in the PEM text")
    }

    fn from_roots(roots: RootCertStore, place: &str) -> Result<Self, Error> {
        if roots.is_empty() {
            return Err(Error::InvalidInput(format!(
                "no certificate authority {place}"
            )));
        }
        let roots = Arc::new(roots);
        let config = ClientConfig::builder_with_provider(provider()?)
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(&error))?
            .with_root_certificates(Arc::clone(&roots))
            .with_no_client_auth();
        Ok(Self {
            config: Arc::new(config),
            roots,
        })
    }

    /// Trusts the certificate authorities in this PEM file.
    ///
    /// # Errors
    ///
    /// Those of [`Tls::from_pem`], and [`Error::Io`] if the file cannot be read.
    pub fn from_pem_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::from_pem(std::fs::read(path).map_err(Error::Io)?)
    }

    /// Reads a PEM file as [`Tls::from_pem_file`] does, with an error that names the file.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        Self::from_pem_file(path).map_err(|error| format!("{path:?}: {error}"))
    }

    pub(crate) fn trusts_the_same(&self, other: &Self) -> bool {
        self.roots.roots == other.roots.roots
    }

    /// Returns whether a handshake failed on the server's certificate.
    pub(crate) fn is_untrusted(error: &io::Error) -> bool {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
    }

    /// Does the handshake with the server, which must have a certificate for `address`.
    pub(crate) async fn connect(
        &self,
        address: &str,
        tcp: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        TlsConnector::from(Arc::clone(&self.config))
            .connect(name, tcp)
            .await
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls(..)")
    }
}

/// Returns the application's provider, or else ring. It never installs one, because the
/// application's own call to install one would then fail.
fn provider() -> Result<Arc<CryptoProvider>, Error> {
    match CryptoProvider::get_default() {
        Some(installed) => Ok(Arc::clone(installed)),
        #[cfg(feature = "tls")]
        #[allow(deprecated, reason = "it is the documented fallback")]
        None => Ok(Arc::new(rustls::crypto::ring::default_provider())),
        #[cfg(not(feature = "tls"))]
        None => Err(Error::InvalidInput(
            "no TLS provider is installed: call rustls' `CryptoProvider::install_default` first, \
             or turn on the client's feature `tls`"
                .into(),
        )),
    }
}

/// Returns the PEM text with each `BEGIN` marker at the start of a line. The parser skips a section
/// whose marker is not, as after a byte order mark, in indented text, and where two files were
/// joined without a newline.
fn markers_on_own_lines(pem: &[u8]) -> String {
    // The text between the sections may be in any encoding.
    let text = input::decode(pem).unwrap_or_else(|| String::from_utf8_lossy(pem).into());
    let text = text.replace("-----BEGIN ", "\n-----BEGIN ");
    let lines: Vec<_> = text.split(['\r', '\n']).map(input::trim).collect();
    lines.join("\n")
}

fn invalid(error: &dyn fmt::Display) -> Error {
    Error::InvalidInput(format!("certificate authorities: {error}"))
}
