//! The settings of TLS.

use raft::transport::{PeerTls, TlsMode, is_certificate_for};
use rustls::{CertificateError, ServerConfig};
use support::reloadable::Reloadable;
use support::tls::{crypto_provider, explain, unsupported_signature};

use super::pem::{OwnCertificate, authorities, own_certificate};
use super::reader::{ConfigError, Reader};
use super::settings::{
    CLUSTER_SELF, PEER_TLS, PEER_TLS_CA, PEER_TLS_CERT, PEER_TLS_KEY, TLS_CERT, TLS_KEY,
};
use crate::reload::ServedChain;

/// Reads the certificate for clients, who present none; `None` if they are served in plaintext.
pub(super) fn for_clients(
    reader: &Reader<'_>,
) -> Result<Option<Reloadable<ServerConfig>>, ConfigError> {
    match (reader.given(TLS_CERT), reader.given(TLS_KEY)) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => reader
            .reloadable(&[TLS_CERT, TLS_KEY], server_config)
            .map(Some),
        (Some(_), None) => Err(reader.refuse(TLS_KEY, "--tls-cert needs it")),
        (None, Some(_)) => Err(reader.refuse(TLS_CERT, "--tls-key needs it")),
    }
}

fn server_config(reader: &Reader<'_>) -> Result<ServerConfig, ConfigError> {
    let own = own_certificate(reader, TLS_CERT, TLS_KEY)?;
    let served = examine(reader, &own);
    let OwnCertificate {
        chain,
        key,
        mut file,
        ..
    } = own;
    file.served = Some(served);
    reader.certificates.borrow_mut().push(file);
    ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|error| {
            let certificate = reader.text(TLS_CERT);
            let why = format_args!("cannot use it with the certificate {certificate}: {error}");
            reader.refuse(TLS_KEY, why)
        })
}

/// Warns of each reason for clients to refuse a certificate. None is an error, because other TLS
/// libraries are more lenient, and a proxy may verify another name, or nothing.
fn examine(reader: &Reader<'_>, own: &OwnCertificate) -> ServedChain {
    const RUSTLS_REFUSES: &str = "the command line and the Rust client will refuse it";
    let mut mismatch = None;
    let mut warn = |summary, doubt: &str| {
        reader.warn(TLS_CERT, doubt);
        mismatch.get_or_insert(summary);
    };
    if let Some(fault) = own.fault {
        warn(
            "is a CA certificate, or names no host",
            &format!("{RUSTLS_REFUSES}: {fault}"),
        );
    }
    if !own.fields.is_for_servers {
        let doubt = "the certificate is not for servers, so clients will refuse it: reissue it \
                     with extendedKeyUsage=serverAuth";
        warn("is not for servers (serverAuth)", doubt);
    }
    let mut supported = crypto_provider()
        .signature_verification_algorithms
        .all
        .iter();
    if !supported.any(|one| one.signature_alg_id().as_ref() == own.fields.signature_algorithm) {
        let doubt = format!("{RUSTLS_REFUSES}: {}", unsupported_signature());
        warn("has an unsupported signature", &doubt);
    }
    let address = reader.given(CLUSTER_SELF);
    let has_own_host = address
        .as_ref()
        .is_some_and(|address| is_certificate_for(&own.chain[0], address));
    if let Some(address) = address.filter(|_| !has_own_host) {
        let doubt = format!(
            "the certificate is not for the host of {address}, so clients will refuse it there: \
             add that host to its subjectAltName, unless all clients use another name, such as a \
             proxy's"
        );
        warn("is not for that host", &doubt);
    }
    ServedChain {
        own: own.fields.validity,
        issuers: own.issuers.iter().map(|one| one.validity).collect(),
        names: own.fields.names.clone(),
        has_own_host,
        mismatch,
    }
}

/// Reads the certificates of the node at the peer address `own`; `None` if their TLS is off.
pub(super) fn for_peers(
    reader: &Reader<'_>,
    own: String,
) -> Result<Option<Reloadable<PeerTls>>, ConfigError> {
    let files = [PEER_TLS_CERT, PEER_TLS_KEY, PEER_TLS_CA];
    // Certificates that are given must not go unused by an oversight.
    if let (None, [file, ..]) = (reader.given(PEER_TLS), &reader.names_given(&files)[..]) {
        let allowed = format_args!("with {file} it must be off, allow or require");
        return Err(reader.refuse(PEER_TLS, allowed));
    }
    let mode = match reader.choice(PEER_TLS)? {
        "off" => return Ok(None),
        "allow" => TlsMode::Allow,
        _ => TlsMode::Require,
    };
    if let Some(missing) = files.iter().find(|file| reader.given(file).is_none()) {
        return Err(reader.refuse(missing, "--peer-tls needs it"));
    }
    let read = move |reader: &Reader<'_>| {
        let OwnCertificate {
            chain,
            key,
            fault,
            fields,
            issuers,
            mut file,
        } = own_certificate(reader, PEER_TLS_CERT, PEER_TLS_KEY)?;
        if let Some(fault) = fault {
            return Err(reader.refuse(PEER_TLS_CERT, fault));
        }
        let authorities = authorities(reader, PEER_TLS_CA)?;
        // The peers' CAs are known, and so is the part of the chain that leads to one of them.
        let is_trusted = |name| authorities.subjects.contains(name);
        if !is_trusted(&fields.issuer)
            && let Some(last) = issuers.iter().position(|one| is_trusted(&one.issuer))
        {
            issuers[..=last]
                .iter()
                .for_each(|one| file.require(one.validity));
        }
        reader.certificates.borrow_mut().push(file);
        PeerTls::new(mode, &own, chain, key, authorities.valid).map_err(|error| {
            let allowed = requirement(&error, &own, &authorities.expired);
            reader.refuse(
                PEER_TLS_CERT,
                format_args!("{allowed}: {}", explain(&error)),
            )
        })
    };
    reader.reloadable(&files, read).map(Some)
}

/// Returns the requirement that a node's certificate has failed with `error`.
fn requirement(error: &rustls::Error, own: &str, expired: &[String]) -> String {
    use CertificateError::{
        BadSignature, ExpiredContext, InvalidPurpose, InvalidPurposeContext, NotValidYetContext,
        UnknownIssuer,
    };
    match error {
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            let expired = expired.iter().map(|expiry| format!(" (there, {expiry})"));
            format!(
                "it must be signed by an authority in --peer-tls-ca{}, or be followed by the \
                 intermediate certificates that lead to one",
                String::from_iter(expired)
            )
        }
        rustls::Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }) => {
            "it needs extendedKeyUsage=serverAuth,clientAuth".to_owned()
        }
        rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => {
            "it and the issuers that lead to --peer-tls-ca must be valid now".to_owned()
        }
        _ => format!(
            "it must be signed by --peer-tls-ca, and be for the host of {own} as server and client"
        ),
    }
}
