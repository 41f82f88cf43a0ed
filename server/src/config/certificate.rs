//! The fields of an X.509 certificate that rustls does not show.

use std::time::{SystemTime, UNIX_EPOCH};

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _};

use crate::reload::Validity;

/// The object identifiers of three extensions, 2.5.29.17, .19 and .37, as they are encoded.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];

/// The usage `serverAuth`, 1.3.6.1.5.5.7.3.1.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];

/// The facts about a certificate that explain why it would be refused. Bytes are as encoded.
#[derive(Clone, Debug)]
pub(super) struct CertificateFields {
    pub(super) validity: Validity,
    pub(super) signature_algorithm: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    pub(super) subject: Vec<u8>,
    /// True if it has `CA:TRUE`.
    pub(super) is_authority: bool,
    /// False if it has an `extendedKeyUsage` without `serverAuth`.
    pub(super) is_for_servers: bool,
    /// The entries of its `subjectAltName`.
    pub(super) names: Vec<Vec<u8>>,
}

impl CertificateFields {
    pub(super) fn parse(certificate: &[u8]) -> der::Result<Self> {
        let signed = field(AnyRef::from_der(certificate)?, 0)?;
        // The serial number comes first, unless there is a version.
        let has_version = field(signed, 0)?.tag() != Tag::Integer;
        let [algorithm, issuer, validity, subject] =
            [1, 2, 3, 4].map(|index| field(signed, index + usize::from(has_version)));
        let mut parsed = Self {
            validity: Validity {
                // `der` rejects a time before 1970, which some tools use for "always".
                start: time(field(validity?, 0)?).unwrap_or(UNIX_EPOCH),
                end: time(field(validity?, 1)?)?,
            },
            signature_algorithm: algorithm?.value().to_vec(),
            issuer: issuer?.value().to_vec(),
            subject: subject?.value().to_vec(),
            is_authority: false,
            is_for_servers: true,
            names: Vec::new(),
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
                [id, .., content] if id.value() == SUBJECT_ALT_NAME => {
                    parsed.names = entries(*content);
                }
                [id, .., content] if id.value() == EXTENDED_KEY_USAGE => {
                    parsed.is_for_servers = entries(*content).iter().any(|id| id == SERVER_AUTH);
                }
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
    Some(CertificateFields::parse(certificate).ok()?.validity.end)
}

fn time(field: AnyRef<'_>) -> der::Result<SystemTime> {
    let since_epoch = match field.tag() {
        Tag::UtcTime => field.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => field.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    };
    Ok(UNIX_EPOCH + since_epoch)
}

/// Returns the list in an extension. A malformed one counts as empty, since a client may ignore it.
fn entries(content: AnyRef<'_>) -> Vec<Vec<u8>> {
    let list = AnyRef::from_der(content.value()).and_then(fields);
    Vec::from_iter(list.iter().flatten().map(|entry| entry.value().to_vec()))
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
            let at = humantime::format_rfc3339_seconds(certificate_end(bytes).unwrap());
            assert_eq!(at.to_string(), format!("{year}-02-03T00:00:00Z"));
            assert!(
                (0..bytes.len()).all(|length| CertificateFields::parse(&bytes[..length]).is_err())
            );
        }
    }
}
