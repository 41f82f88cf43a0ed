//! The certificate authority of a cluster, and the certificates of its nodes.
//!
//! One certificate serves a node's clients and its peers. The CA signs nothing else.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raft::transport::{PeerTls, TlsMode};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use ticketing_server::config::certificate_end;
use ticketing_server::input::pem::PemFile;

use super::directory::Directory;
use super::hosts::Node;
use super::names::SharedNames;
use crate::cli::error::CliError;

pub(super) const CA_KEY: &str = "ca/ca.key";
pub(super) const CA_CERTIFICATE: &str = "ca/ca.pem";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The lifetime of the CA.
const AUTHORITY_DAYS: u32 = 3650;

/// The lifetime of a node's certificate.
const CERTIFICATE_DAYS: u32 = 730;

/// The maximum length of a common name (RFC 5280, appendix A.1).
const COMMON_NAME_BYTES_MAX: usize = 64;

/// A CA with its key.
pub(super) struct Authority {
    key: KeyPair,
    /// Its certificate, as PEM.
    pub(super) certificate: String,
    der: CertificateDer<'static>,
    pub(super) end: SystemTime,
}

impl Authority {
    pub(super) fn generate() -> Result<Self, CliError> {
        Self::sign(new_key()?)
    }

    /// Returns the CA with a new lifetime. Its key and name stay, so the old and the new
    /// certificate verify the same nodes, and can be swapped in any order.
    pub(super) fn renew(self) -> Result<Self, CliError> {
        if !self.has_own_key(&self.der) {
            return Err(CliError::failure(format!(
                "{CA_KEY} is not the key of {CA_CERTIFICATE}"
            )));
        }
        Self::sign(self.key)
    }

    /// Returns the CAs of a file, with this one in the place of its earlier certificates. Others
    /// stay, because a rotation may be in progress.
    pub(super) fn replace_in(&self, path: &Path) -> Result<String, CliError> {
        let read = PemFile::read(path).and_then(|file| file.certificates());
        let (all, _) =
            read.map_err(|why| CliError::failure(format!("{}: {why}", path.display())))?;
        let others = all.into_iter().filter(|one| !self.has_own_key(&one.der));
        Ok(others.fold(self.certificate.clone(), |text, one| text + &one.pem))
    }

    fn has_own_key(&self, certificate: &[u8]) -> bool {
        let key = self.key.public_key_raw();
        certificate.windows(key.len()).any(|part| part == key)
    }

    fn sign(key: KeyPair) -> Result<Self, CliError> {
        let mut params = authority_params(&key);
        set_validity(&mut params, SystemTime::now() + DAY * AUTHORITY_DAYS)?;
        let certificate = params.self_signed(&key).map_err(CliError::failure)?;
        Self::new(key, certificate.pem())
    }

    /// Takes a CA that [`generate`](Self::generate) has made earlier.
    pub(super) fn new(key: KeyPair, certificate: String) -> Result<Self, CliError> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok();
        let parsed = der.and_then(|der| Some((certificate_end(&der)?, der)));
        let (end, der) = parsed.ok_or(CliError::failure("the CA's certificate is malformed"))?;
        Ok(Self {
            key,
            certificate,
            der,
            end,
        })
    }

    pub(super) fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// Returns the end of a certificate that is issued now. It does not outlast the CA.
    pub(super) fn certificate_end(&self) -> SystemTime {
        self.end.min(SystemTime::now() + DAY * CERTIFICATE_DAYS)
    }

    /// Returns a node's certificate as PEM, after checking it as the node will.
    pub(super) fn issue(
        &self,
        node: &Node,
        names: &SharedNames,
        key: &KeyPair,
        end: SystemTime,
    ) -> Result<String, CliError> {
        if self.end < SystemTime::now() {
            return Err(CliError::failure(format!(
                "the CA expired on {}: renew it with `ticketing init --renew-ca`",
                date(self.end)
            )));
        }
        let mut hosts = vec![node.client.host.clone(), node.peer.host.clone()];
        hosts.dedup();
        hosts.extend(
            names
                .all()
                .filter(|name| *name != node.client.host)
                .map(str::to_owned),
        );
        let mut params = CertificateParams::new(hosts).map_err(CliError::failure)?;
        let name: String = node.name.chars().take(COMMON_NAME_BYTES_MAX).collect();
        params.distinguished_name = common_name(name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        // Python verifies strictly since 3.13, and then requires it.
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, end)?;
        let issuer = Issuer::new(authority_params(&self.key), &self.key);
        let signed = params.signed_by(key, &issuer).map_err(CliError::failure)?;

        let (chain, roots) = (vec![signed.der().clone()], vec![self.der.clone()]);
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        match PeerTls::new(TlsMode::Require, &node.peer.to_string(), chain, key, roots) {
            Ok(_) => Ok(signed.pem()),
            Err(error) => Err(CliError::failure(format!(
                "the certificate for {} would be refused ({error}): were the CA's certificate and \
                 key made by the same run of `init`, and is this machine's clock right?",
                node.name
            ))),
        }
    }
}

/// Generates an ECDSA key on P-256, which every client library supports.
pub(super) fn new_key() -> Result<KeyPair, CliError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CliError::failure)
}

pub(super) fn read_key(directory: &Directory, path: &Path) -> Result<KeyPair, CliError> {
    KeyPair::from_pem(&directory.read(path)?).map_err(|_| {
        let path = directory.join(path);
        CliError::failure(format!("{} is not a key from `init`", path.display()))
    })
}

/// Formats the day of a time, in UTC.
pub(super) fn date(time: SystemTime) -> String {
    let text = humantime::format_rfc3339_seconds(time).to_string();
    text.split('T').next().unwrap_or_default().to_owned()
}

/// The name follows from the key, so two CAs in one file differ, and a later run can sign without
/// parsing the certificate.
fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let id = params.key_identifier(key);
    let id: String = id.iter().take(4).map(|b| format!("{b:02x}")).collect();
    params.distinguished_name = common_name(format!("Ticketing CA {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn common_name(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Sets the validity, with a serial number of its own. It begins a day early, for machines whose
/// clocks are behind.
fn set_validity(params: &mut CertificateParams, end: SystemTime) -> Result<(), CliError> {
    let convert = |time: SystemTime| {
        date_time_ymd(1970, 1, 1) + time.duration_since(UNIX_EPOCH).unwrap_or_default()
    };
    params.not_before = convert(SystemTime::now() - DAY);
    params.not_after = convert(end);
    // The default is derived from the key, which a renewal keeps.
    params.serial_number = Some(getrandom::u64().map_err(CliError::failure)?.into());
    Ok(())
}
