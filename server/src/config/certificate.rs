//! The fields of an X.509 certificate that rustls does not show.

use std::time::{SystemTime, UNIX_EPOCH};

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _};

/// The object identifiers of two extensions, 2.5.29.17 and 2.5.29.19, as they are encoded.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];

/// The facts about a certificate that explain why it would be refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct CertificateFields {
    /// Its `notAfter`.
    pub(super) end: SystemTime,
    /// True if it has `CA:TRUE`.
    pub(super) is_authority: bool,
    /// True if it has a `subjectAltName`.
    pub(super) has_names: bool,
}

impl CertificateFields {
    pub(super) fn parse(certificate: &[u8]) -> der::Result<Self> {
        let signed = field(AnyRef::from_der(certificate)?, 0)?;
        // Before the validity stand the version, which is optional, the serial number, the
        // algorithm and the issuer.
        let has_version = field(signed, 0)?.tag() != Tag::Integer;
        let end = field(field(signed, 3 + usize::from(has_version))?, 1)?;
        let since_epoch = match end.tag() {
            Tag::UtcTime => end.decode_as::<UtcTime>()?.to_unix_duration(),
            _ => end.decode_as::<GeneralizedTime>()?.to_unix_duration(),
        };
        let mut parsed = Self {
            end: UNIX_EPOCH + since_epoch,
            is_authority: false,
            has_names: false,
        };
        // The extensions are optional, and the last field.
        let last = fields(signed)?.pop();
        let last =
            last.filter(|last| last.tag().is_context_specific() && last.tag().is_constructed());
        let Some(extensions) = last else {
            return Ok(parsed);
        };
        for extension in fields(field(extensions, 0)?)? {
            match &fields(extension)?[..] {
                [id, ..] if id.value() == SUBJECT_ALT_NAME => parsed.has_names = true,
                [id, .., content] if id.value() == BASIC_CONSTRAINTS => {
                    let constraints = fields(AnyRef::from_der(content.value())?)?;
                    let is_true = |flag: &AnyRef<'_>| flag.decode_as::<bool>() == Ok(true);
                    parsed.is_authority = constraints.first().is_some_and(is_true);
                }
                _ => {}
            }
        }
        Ok(parsed)
    }
}

/// Returns the time at which a certificate expires, or `None` if it is malformed.
pub fn certificate_end(certificate: &[u8]) -> Option<SystemTime> {
    Some(CertificateFields::parse(certificate).ok()?.end)
}

fn fields(sequence: AnyRef<'_>) -> der::Result<Vec<AnyRef<'_>>> {
    let (mut reader, mut fields) = (SliceReader::new(sequence.value())?, Vec::new());
    while !reader.is_finished() {
        fields.push(AnyRef::decode(&mut reader)?);
    }
    Ok(fields)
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
            let at =
                humantime::format_rfc3339_seconds(CertificateFields::parse(bytes).unwrap().end);
            assert_eq!(at.to_string(), format!("{year}-02-03T00:00:00Z"));
            assert!(
                (0..bytes.len()).all(|length| CertificateFields::parse(&bytes[..length]).is_err())
            );
        }
    }
}
