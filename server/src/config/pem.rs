//! Certificates and private keys, from the PEM files that settings name.
//!
//! rustls decides what is valid. The checks here come first, because its errors name neither the
//! file nor what to do.

use std::iter::successors;
use std::time::SystemTime;

use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use support::tls::{SUPPORTED_KEYS, crypto_provider};

use super::certificate::CertificateFields;
use super::reader::{ConfigError, Reader};
use super::settings::Setting;
use crate::input::pem::{PemCertificate, PemFile};
use crate::reload::CertificateFile;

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
    pub(super) fields: CertificateFields,
    /// Its issuer, that one's issuer and so on, as far as they are in the chain.
    pub(super) issuers: Vec<CertificateFields>,
    pub(super) file: CertificateFile,
}

/// The authorities of a bundle that have not expired.
pub(super) struct Authorities {
    pub(super) valid: Vec<CertificateDer<'static>>,
    /// Their subjects, as they are encoded.
    pub(super) subjects: Vec<Vec<u8>>,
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
        let (line, end) = (self.line, self.fields.validity.end);
        let at = humantime::format_rfc3339_seconds(end);
        (end < SystemTime::now()).then(|| format!("the certificate in line {line} expired at {at}"))
    }
}

/// Reads a chain whose first certificate has not expired, and that certificate's key.
///
/// An expired issuer gets only a warning. It may be a cross-signature of a CA that the clients
/// trust directly, and nothing in the file tells the two apart.
pub(super) fn own_certificate(
    reader: &Reader<'_>,
    chain_setting: &Setting,
    key_setting: &Setting,
) -> Result<OwnCertificate, ConfigError> {
    let chain = certificates(reader, chain_setting)?;
    if let Some(expiry) = chain[0].expiry() {
        return Err(reader.refuse(chain_setting, format_args!("{expiry}: {RENEW_CERTIFICATE}")));
    }
    let path = reader.secret_path(key_setting)?.unwrap_or_default();
    let key = PemFile::read(&path).and_then(|file| file.private_key());
    let key = key.map_err(|error| reader.refuse(key_setting, error))?;
    check_pair(reader, (chain_setting, &chain), (key_setting, &key))?;
    let (fields, now) = (chain[0].fields.clone(), SystemTime::now());
    for (index, one) in chain.iter().enumerate() {
        if let Some(fault) = one.fields.validity.fault(now) {
            let advice = match index {
                0 => "clients will refuse it until then, unless this machine's clock is wrong",
                _ => {
                    "remove it if no client needs it, as with an old cross-signature, or else \
                      replace it"
                }
            };
            let doubt = format_args!("the certificate in line {} {fault}: {advice}", one.line);
            reader.warn(chain_setting, doubt);
        }
    }
    let issuers = issuers(&chain, now);
    let mut file = CertificateFile {
        flag: chain_setting.flag,
        needed: vec![fields.validity],
        others: chain[1..].iter().map(|one| one.fields.validity).collect(),
        served: None,
    };
    if let Some(issuer) = (issuers.first()).filter(|one| one.validity.fault(now).is_none()) {
        file.require(issuer.validity);
    }
    Ok(OwnCertificate {
        chain: chain.into_iter().map(|one| one.der).collect(),
        key,
        fault: fault(&fields),
        fields,
        issuers,
        file,
    })
}

/// Follows the issuers of a chain's first certificate.
fn issuers(chain: &[Certificate], now: SystemTime) -> Vec<CertificateFields> {
    let mut rest = Vec::from_iter(chain[1..].iter().map(|one| &one.fields));
    let path = successors(Some(&chain[0].fields), |last| {
        // A cross-signed issuer can be there twice, and clients need only one of the two.
        let copies = rest.extract_if(.., |one| one.subject == last.issuer);
        copies.max_by_key(|one| (one.validity.fault(now).is_none(), one.validity.end))
    });
    path.skip(1).cloned().collect()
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
    reader.certificates.borrow_mut().push(CertificateFile {
        flag: setting.flag,
        needed: valid.iter().map(|one| one.fields.validity).collect(),
        ..CertificateFile::default()
    });
    let (valid, subjects) = (valid.into_iter())
        .map(|one| (one.der, one.fields.subject))
        .unzip();
    Ok(Authorities {
        valid,
        subjects,
        expired,
    })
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
        let allowed = format_args!("the key is malformed or unsupported: use {SUPPORTED_KEYS}");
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
        _ => match fault(&chain[0].fields) {
            Some(fault) => reader.refuse(chain_setting, fault),
            None => reader.refuse(chain_setting, format_args!("cannot use it: {error}")),
        },
    })
}

fn fault(own: &CertificateFields) -> Option<&'static str> {
    if own.is_authority {
        Some(
            "the certificate is a CA certificate (CA:TRUE), the default of `openssl req -x509`: \
             reissue it with `-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST`",
        )
    } else if own.names.is_empty() {
        Some(
            "the certificate has no subjectAltName, and clients ignore its common name: reissue \
             it with `-addext subjectAltName=DNS:HOST`, or IP:ADDRESS",
        )
    } else {
        None
    }
}
