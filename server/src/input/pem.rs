//! The certificates and private keys in a PEM file.
//!
//! Handles: *a section that is silently skipped.* The library finds a section only if its first
//! line begins exactly with `-----BEGIN`. A byte order mark, indentation or two files joined
//! without a line break hide it. So the sections are found here, and the library decodes each one.

use std::path::Path;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::text;

/// Largest file, in bytes. The bundle of all public authorities has a quarter of it.
const FILE_BYTES_MAX: u64 = 1 << 20;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// The sections of a file.
pub struct PemFile(Vec<Section>);

struct Section {
    /// The line of its `BEGIN`.
    line: usize,
    label: String,
    base64: String,
    /// True for a key in OpenSSL's old format, which says that in a header.
    is_encrypted: bool,
}

/// A certificate, and its place in the file.
pub struct PemCertificate {
    pub(crate) line: usize,
    /// Its bytes.
    pub der: CertificateDer<'static>,
    /// The same as clean PEM.
    pub pem: String,
}

impl PemFile {
    /// Reads a file that has at least one section.
    pub fn read(path: &Path) -> Result<Self, String> {
        Self::parse(&text::read_file(path, FILE_BYTES_MAX)?)
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        // The text between sections may be in any encoding.
        let text = text::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into());
        // A value that was copied out of JSON has its line breaks escaped.
        let text = text.replace("\\r", "").replace("\\n", " ");
        let mut sections = Vec::new();
        for (at, _) in text.match_indices(BEGIN) {
            let before = text[..at].rsplit(['\n', '\r']).next().unwrap_or_default();
            if is_margin(before) {
                let line = text::line_at(text.as_bytes(), at);
                let section = Section::parse(&text[at + BEGIN.len()..], line);
                sections.push(section.ok_or_else(|| {
                    format!(
                        "the PEM section in line {line} has no END line: is the file truncated?"
                    )
                })?);
            }
        }
        if sections.is_empty() {
            return Err(not_pem(bytes).to_owned());
        }
        Ok(Self(sections))
    }

    /// Returns the certificates, at least one, and a warning for each section that is meant as
    /// certificates but can't be used.
    pub fn certificates(&self) -> Result<(Vec<PemCertificate>, Vec<String>), String> {
        let (mut certificates, mut skipped) = (Vec::new(), Vec::new());
        for section in &self.0 {
            let (line, pem) = (section.line, section.pem());
            if section.label == "CERTIFICATE" {
                let der = section.decode()?;
                certificates.push(PemCertificate { line, der, pem });
            } else if let Some(what) = unusable_certificates(&section.label) {
                skipped.push(format!("line {line} begins {what}"));
            }
        }
        if certificates.is_empty() {
            let why = skipped.pop().unwrap_or_else(|| self.instead());
            return Err(format!("it contains no certificate: {why}"));
        }
        Ok((certificates, skipped))
    }

    /// Returns the first private key.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let labels = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
        let is_usable = |key: &&Section| labels.contains(&&*key.label) && !key.is_encrypted;
        if let Some(key) = self.0.iter().find(is_usable) {
            return key.decode();
        }
        let is_encrypted = |key: &Section| key.is_encrypted || key.label.starts_with("ENCRYPTED");
        Err(if self.0.iter().any(is_encrypted) {
            "the key is encrypted with a passphrase: decrypt it with `openssl pkey -in FILE -out \
             key.pem`"
                .to_owned()
        } else {
            format!("it contains no private key for TLS: {}", self.instead())
        })
    }

    /// Names what the file holds instead of what was expected.
    fn instead(&self) -> String {
        let Section { line, label, .. } = &self.0[0];
        format!("line {line} begins a section of type {label}; are two files swapped?")
    }
}

impl Section {
    /// Reads the section whose label `text` begins with; `None` if it is not complete.
    fn parse(text: &str, line: usize) -> Option<Self> {
        let (label, rest) = text.split_once(DASHES)?;
        let (body, _) = rest.split_once(&format!("{DASHES}END {label}{DASHES}"))?;
        // The label appears in messages, so it must not be a piece of a key.
        let is_label = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || " .#".contains(c);
        (label.chars().all(is_label) && !body.contains(BEGIN)).then(|| Self {
            line,
            label: label.to_owned(),
            base64: body.replace(text::is_blank, ""),
            is_encrypted: body.contains("Proc-Type:"),
        })
    }

    fn pem(&self) -> String {
        let Self { label, base64, .. } = self;
        format!("{BEGIN}{label}{DASHES}\n{base64}\n{DASHES}END {label}{DASHES}\n")
    }

    fn decode<T: PemObject>(&self) -> Result<T, String> {
        // The library's errors quote the file, which may hold a key.
        T::from_pem_slice(self.pem().as_bytes())
            .map_err(|_| format!("the PEM section in line {} is not valid base64", self.line))
    }
}

/// Returns true if a section may begin behind this part of a line. Behind other text, such as a
/// `#`, it is commented out.
fn is_margin(before: &str) -> bool {
    let is_commented_out = text::trim(before).starts_with('#');
    let before = before.trim_end_matches(|c| text::is_blank(c) || c == '"' || c == '\'');
    before.is_empty() || (before.ends_with(DASHES) && !is_commented_out)
}

fn unusable_certificates(label: &str) -> Option<&'static str> {
    Some(match label {
        "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => {
            "a certificate in a format of OpenSSL, which is not used: convert it with `openssl \
             x509 -in FILE`"
        }
        "PKCS7" | "CMS" => {
            "a PKCS#7 bundle, which is not used: convert it with `openssl pkcs7 -print_certs -in \
             FILE`"
        }
        "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
            "a certificate request, which is not used: have an authority sign it"
        }
        _ => return None,
    })
}

/// Says what a file without sections is, by its first bytes.
fn not_pem(bytes: &[u8]) -> &'static str {
    // DER begins with the tag of a sequence and its length, in up to three bytes.
    let content = match bytes {
        [0x30, 0x82, _, _, content @ ..] | [0x30, 0x81, _, content @ ..] => Some(content),
        [0x30, length, content @ ..] if usize::from(*length) == content.len() => Some(content),
        _ => None,
    };
    match content {
        // The first field is a version in PKCS#12 and in keys, and a content type in PKCS#7.
        Some([0x02, 1, 3, ..]) => {
            "it is a PKCS#12 bundle, not PEM: convert it with `openssl pkcs12 -nodes -in FILE`"
        }
        Some([0x02, ..]) => {
            "it is a key in DER, not PEM: convert it with `openssl pkey -inform DER -in FILE`"
        }
        Some([0x06, ..]) => {
            "it is a PKCS#7 bundle in DER, not PEM: convert it with `openssl pkcs7 -inform DER \
             -print_certs -in FILE`"
        }
        Some(_) => "it is DER, not PEM: convert it with `openssl x509 -inform DER -in FILE`",
        // The base64 of five dashes, as a Kubernetes Secret shows it.
        None if bytes.starts_with(b"LS0tLS") => {
            "it is PEM that was encoded once more: decode it with `base64 -d FILE`"
        }
        None if bytes.is_empty() => "the file is empty",
        None => "it is not PEM: no line begins with -----BEGIN",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(label: &str, base64: &str) -> String {
        format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
    }

    fn certificates(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        let (certificates, _) = PemFile::parse(bytes)?.certificates()?;
        Ok(certificates.iter().map(|one| one.der.to_vec()).collect())
    }

    #[test]
    fn every_certificate_of_a_bundle_is_read_unless_it_is_commented_out() {
        let (a, b) = (
            section("CERTIFICATE", "AQ=="),
            section("CERTIFICATE", "Ag=="),
        );
        let clean = format!("{a}{b}");
        let withdrawn = section("CERTIFICATE", "Aw==").replace('\n', "\n# ");
        let marked = format!("\u{feff}{clean}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin1 = [&b"subject=M\xfcller\n"[..], clean.as_bytes()].concat();
        let texts = [
            format!("\u{feff}{a}\u{feff}{b}"),
            format!("{}{}", a.trim(), b.trim()),
            format!("# {withdrawn}\n{clean}"),
            format!("{a}{}{b}", section("PRIVATE KEY", "Aw==")),
            format!("{clean:?}"),
            clean.replace('\n', "\r\n"),
            clean.replace('\n', "\n    "),
            clean.replace('\n', " "),
        ];
        for bytes in texts
            .map(String::into_bytes)
            .into_iter()
            .chain([utf16, latin1])
        {
            let shown = bytes.escape_ascii();
            assert_eq!(certificates(&bytes), Ok(vec![vec![1], vec![2]]), "{shown}");
        }
    }

    #[test]
    fn a_file_without_a_usable_certificate_says_what_it_is() {
        let whole = section("CERTIFICATE", "AQ==");
        for (bytes, expected) in [
            (section("PRIVATE KEY", "AQ==").into(), "type PRIVATE KEY"),
            (section("CERTIFICATE REQUEST", "AQ==").into(), "request"),
            (section("PKCS7", "AQ==").into(), "openssl pkcs7"),
            (section("CERTIFICATE", "A!").into(), "line 1 is not valid"),
            (
                format!("{whole}{}", &whole[..40]).into(),
                "line 4 has no END",
            ),
            (
                format!("{}\n{whole}", &whole[..31]).into(),
                "line 1 has no END",
            ),
            (vec![0x30, 0x82, 9, 9, 2, 1, 3], "PKCS#12"),
            (vec![0x30, 0x82, 9, 9, 0x30], "openssl x509 -inform DER"),
            (b"LS0tLS1CRUdJTi".to_vec(), "base64 -d"),
            (Vec::new(), "empty"),
        ] {
            let error = certificates(&bytes).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }

    #[test]
    fn an_encrypted_key_is_named_in_both_formats() {
        for key in [
            section("ENCRYPTED PRIVATE KEY", "AQ=="),
            section(
                "RSA PRIVATE KEY",
                "Proc-Type: 4,ENCRYPTED\nDEK-Info: x\n\nAQ==",
            ),
        ] {
            let error = PemFile::parse(key.as_bytes()).unwrap().private_key();
            assert!(error.unwrap_err().contains("passphrase"));
        }
    }
}
