//! Certificates and private keys, from the PEM files that settings name.
//!
//! rustls decides what is valid. The checks here come first, because its errors name neither the
//! file nor what to do.

use std::time::SystemTime;

use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use support::tls::crypto_provider;

use super::certificate::CertificateFields;
use super::reader::{ConfigError, Reader};
use super::settings::Setting;
use crate::input::pem::{PemCertificate, PemFile};
use crate::reload::CertificateEnd;

/// The advice for a node's certificate that expires.
pub const RENEW_CERTIFICATE: &str =
    "renew it (if `init` made it, run `ticketing init --renew` and follow its steps)";

/// The advice for a CA that expires.
pub(crate) const RENEW_AUTHORITY: &str =
    "replace the CA (if `init` made it, run `ticketing init --renew-ca` and follow its steps)";

/// A server's own certificate with its issuers, and its key.
pub(super) struct OwnCertificate {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// The reason why rustls refuses it at the other end of a connection, whatever that trusts.
    pub(super) fault: Option<&'static str>,
}

/// The authorities of a bundle that have not expired.
pub(super) struct Authorities {
    pub(super) valid: Vec<CertificateDer<'static>>,
    /// Half a sentence about each of the others.
    pub(super) expired: Vec<String>,
}

struct Certificate {
    line: usize,
    der: CertificateDer<'static>,
    fields: CertificateFields,
}

impl Certificate {
    /// Returns half a sentence if it has expired.
    fn expiry(&self) -> Option<String> {
        let (line, end) = (self.line, self.fields.end);
        let at = humantime::format_rfc3339_seconds(end);
        (end < SystemTime::now()).then(|| format!("the certificate in line {line} expired at {at}"))
    }
}

/// Reads a chain in which no certificate has expired, and the key of its first certificate.
pub(super) fn own_certificate(
    reader: &Reader<'_>,
    chain_setting: &Setting,
    key_setting: &Setting,
) -> Result<OwnCertificate, ConfigError> {
    let chain = certificates(reader, chain_setting)?;
    if let Some(expiry) = chain.iter().find_map(Certificate::expiry) {
        return Err(reader.refuse(chain_setting, format_args!("{expiry}: {RENEW_CERTIFICATE}")));
    }
    let path = reader.secret_path(key_setting)?.unwrap_or_default();
    let key = PemFile::read(&path).and_then(|file| file.private_key());
    let key = key.map_err(|error| reader.refuse(key_setting, error))?;
    check_pair(reader, (chain_setting, &chain), (key_setting, &key))?;
    let fault = fault(chain[0].fields);
    let chain = in_use(reader, chain_setting, chain);
    Ok(OwnCertificate { chain, key, fault })
}

/// Reads a bundle of authorities. One that has expired gets a warning and is left out, since
/// rustls would still trust it.
pub(super) fn authorities(
    reader: &Reader<'_>,
    setting: &Setting,
) -> Result<Authorities, ConfigError> {
    let (mut valid, mut expired) = (Vec::new(), Vec::new());
    for certificate in certificates(reader, setting)? {
        match certificate.expiry() {
            Some(expiry) => expired.push(expiry),
            None => valid.push(certificate),
        }
    }
    if valid.is_empty() {
        let expired = expired.join("; ");
        return Err(reader.refuse(setting, format_args!("{expired}: {RENEW_AUTHORITY}")));
    }
    for expiry in &expired {
        reader.warn(
            setting,
            format_args!("{expiry} and is not trusted: remove it"),
        );
    }
    let valid = in_use(reader, setting, valid);
    Ok(Authorities { valid, expired })
}

/// Reads at least one certificate.
fn certificates(reader: &Reader<'_>, setting: &Setting) -> Result<Vec<Certificate>, ConfigError> {
    let path = reader.path(setting)?.unwrap_or_default();
    let read = PemFile::read(&path).and_then(|file| file.certificates());
    let (certificates, warnings) = read.map_err(|error| reader.refuse(setting, error))?;
    for warning in warnings {
        reader.warn(setting, warning);
    }
    let parse = |PemCertificate { line, der, .. }| match CertificateFields::parse(&der) {
        Ok(fields) => Ok(Certificate { line, der, fields }),
        Err(_) => Err(reader.refuse(
            setting,
            format!("the certificate in line {line} is malformed"),
        )),
    };
    certificates.into_iter().map(parse).collect()
}

/// Notes when these certificates expire, for the metric and the notices.
fn in_use(
    reader: &Reader<'_>,
    setting: &Setting,
    certificates: Vec<Certificate>,
) -> Vec<CertificateDer<'static>> {
    let (flag, ends) = (setting.flag, certificates.iter().map(|one| one.fields.end));
    let range = ends.clone().min().zip(ends.max());
    let end = range.map(|(at, last)| CertificateEnd { flag, at, last });
    reader.certificates.borrow_mut().extend(end);
    certificates.into_iter().map(|one| one.der).collect()
}

/// Checks that the key belongs to the first certificate of the chain.
fn check_pair(
    reader: &Reader<'_>,
    (chain_setting, chain): (&Setting, &[Certificate]),
    (key_setting, key): (&Setting, &PrivateKeyDer<'static>),
) -> Result<(), ConfigError> {
    let signer = crypto_provider()
        .key_provider
        .load_private_key(key.clone_key());
    let signer = signer.map_err(|_| {
        let allowed = "the key is malformed or unsupported: use RSA with 2048 to 4096 bits, \
                       ECDSA on P-256 or P-384, or Ed25519";
        reader.refuse(key_setting, allowed)
    })?;
    let matches =
        |one: &Certificate| CertifiedKey::new(vec![one.der.clone()], signer.clone()).keys_match();
    let Err(error) = matches(&chain[0]) else {
        return Ok(());
    };
    if let Some(own) = chain.iter().find(|one| matches(one).is_ok()) {
        let why = format_args!(
            "the chain is in the wrong order: move the certificate in line {}, which matches the \
             key, to the top, followed by its issuers",
            own.line
        );
        return Err(reader.refuse(chain_setting, why));
    }
    Err(match error {
        rustls::Error::InconsistentKeys(_) => {
            let chain = reader.text(chain_setting);
            let why = format_args!(
                "this key does not match any certificate in {chain}: was only one of them \
                 replaced?"
            );
            reader.refuse(key_setting, why)
        }
        // Such as version 1, which `openssl x509 -req` makes when it is given no extensions.
        _ => match fault(chain[0].fields) {
            Some(fault) => reader.refuse(chain_setting, fault),
            None => reader.refuse(chain_setting, format_args!("cannot use it: {error}")),
        },
    })
}

fn fault(own: CertificateFields) -> Option<&'static str> {
    if own.is_authority {
        Some(
            "the certificate is a CA certificate (CA:TRUE), the default of `openssl req -x509`: \
             reissue it with `-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST`",
        )
    } else if !own.has_names {
        Some(
            "the certificate has no subjectAltName, and clients ignore its common name: reissue \
             it with `-addext subjectAltName=DNS:HOST`, or IP:ADDRESS",
        )
    } else {
        None
    }
}
