//! Certificates and private keys, from the PEM files that settings name.

use std::time::{SystemTime, UNIX_EPOCH};

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, SliceReader, Tag, Tagged as _};
use rustls_pki_types::pem::{self, PemObject as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::reader::{ConfigError, Reader};
use super::settings::Setting;
use crate::reload::CertificateEnd;

/// Reads at least one certificate. None of them may have expired.
pub(super) fn certificates(
    reader: &Reader<'_>,
    setting: &Setting,
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let certificates: Vec<_> = CertificateDer::pem_file_iter(reader.text(setting))
        .and_then(Iterator::collect)
        .map_err(|error| unreadable(reader, setting, &error))?;
    let ends: der::Result<Vec<_>> = certificates.iter().map(|one| end(one)).collect();
    let ends = ends.map_err(|_| reader.refuse(setting, "a certificate in it is malformed"))?;
    let Some(at) = ends.into_iter().min() else {
        return Err(reader.refuse(setting, "it holds no certificate"));
    };
    if at < SystemTime::now() {
        let at = humantime::format_rfc3339_seconds(at);
        return Err(reader.refuse(setting, format_args!("a certificate in it expired at {at}")));
    }
    let flag = setting.flag;
    reader
        .certificates
        .borrow_mut()
        .push(CertificateEnd { flag, at });
    Ok(certificates)
}

/// Reads a private key.
pub(super) fn private_key(
    reader: &Reader<'_>,
    setting: &Setting,
) -> Result<PrivateKeyDer<'static>, ConfigError> {
    PrivateKeyDer::from_pem_file(reader.secret_path(setting)?.unwrap_or_default())
        .map_err(|error| unreadable(reader, setting, &error))
}

fn unreadable(reader: &Reader<'_>, setting: &Setting, error: &pem::Error) -> ConfigError {
    match error {
        pem::Error::Io(error) => reader.refuse(setting, format_args!("cannot read it: {error}")),
        pem::Error::NoItemsFound => reader.refuse(setting, "it holds no private key"),
        // These errors quote the file, which may hold a key.
        _ => reader.refuse(setting, "it is not PEM, or not complete"),
    }
}

/// Returns the field `notAfter` of an X.509 certificate.
fn end(certificate: &[u8]) -> der::Result<SystemTime> {
    let signed = field(AnyRef::from_der(certificate)?, 0)?;
    // Before the validity stand the version, which is optional, the serial number, the algorithm
    // and the issuer.
    let has_version = field(signed, 0)?.tag() != Tag::Integer;
    let validity = field(signed, 3 + usize::from(has_version))?;
    let end = field(validity, 1)?;
    let since_epoch = match end.tag() {
        Tag::UtcTime => end.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => end.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    };
    Ok(UNIX_EPOCH + since_epoch)
}

fn field(sequence: AnyRef<'_>, index: usize) -> der::Result<AnyRef<'_>> {
    let mut fields = SliceReader::new(sequence.value())?;
    for _ in 0..index {
        AnyRef::decode(&mut fields)?;
    }
    AnyRef::decode(&mut fields)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn the_end_is_read_in_both_of_its_encodings_and_of_no_part() {
        for year in [2049, 2050] {
            let mut params = CertificateParams::default();
            params.not_after = date_time_ymd(year, 2, 3);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let bytes = certificate.der();
            let at = humantime::format_rfc3339_seconds(end(bytes).unwrap());
            assert_eq!(at.to_string(), format!("{year}-02-03T00:00:00Z"));
            assert!((0..bytes.len()).all(|length| end(&bytes[..length]).is_err()));
        }
    }
}
