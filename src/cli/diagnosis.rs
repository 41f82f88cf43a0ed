//! Explains why no server is available, and what to do about it.
//!
//! The client library knows that a connection was not made, and has no use for the reason. A person
//! has: so after such a failure each address is tried once more, step by step, and the first step
//! that fails is named together with the address. The failure itself and its exit code stay what
//! they were: this only explains them. The exception is [`misconfiguration`], which ends a wait.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Error, Obstacle};
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use support::tls::crypto_provider;
use ticketing_server::input::pem::PemFile;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::connect::{ConnectArgs, unlisted_leader};
use super::dial;
use super::error::CliError;
use super::exit::error_code;

/// How long a name may take to be resolved, a connection to be made, and a server to say something.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a server for clients may take to speak first. The others wait for their client.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the client may try to connect before its addresses are first examined.
const EXAMINE_AFTER: Duration = Duration::from_secs(1);

/// The pause before they are examined again, as a server may have started meanwhile.
const EXAMINE_INTERVAL: Duration = Duration::from_secs(30);

/// The first bytes of a server for clients.
const GREETING: &[u8] = b"SHA-256 ";

/// A request that a server for HTTP answers.
const HTTP_REQUEST: &[u8] = b"GET /livez HTTP/1.1\r\nHost: ticketing\r\n\r\n";

/// The remedy when every server answers, and none serves. A full node with waiters answers too.
const NO_LEADER_ADVICE: &str = "a majority of the nodes must be running and reach each other's \
                                peer ports, the leader must not be full (MAX_CONNECTIONS), and a \
                                cluster that has never run needs `ticketing bootstrap`. \
                                `ticketing status` on a node shows what is wrong";

/// The state of one address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Finding {
    #[error("the host is unknown ({0})")]
    UnknownHost(String),
    #[error("connection refused: start the server, or open this port in the firewall")]
    Refused,
    #[error("connection timed out: open this port in the firewall, or check that the host is up")]
    NoAnswer,
    #[error("no route to the host: open this port in the firewall, or check that the host is up")]
    NoRoute,
    #[error(
        "connected, but {0} timed out: the server is frozen or overloaded, or the network drops \
         packets"
    )]
    Silent(&'static str),
    #[error("{0}")]
    Unreachable(String),
    #[error("connection closed immediately: the server is full (MAX_CONNECTIONS) or shutting down")]
    ClosesAtOnce,
    #[error("the server requires TLS: set TICKETING_CA to its CA certificate, or pass --ca")]
    NeedsTls,
    #[error("the server does not use TLS: remove --ca and TICKETING_CA")]
    NoTls,
    #[error("its certificate is not signed by any CA in --ca")]
    WrongAuthority,
    #[error("its certificate is for {0}, not for the name that was given")]
    WrongName(String),
    #[error(
        "its certificate names no host: reissue it with `-addext subjectAltName=DNS:HOST`, or \
         IP:ADDRESS"
    )]
    NoNames,
    #[error(
        "its certificate is a CA certificate (CA:TRUE), the default of `openssl req -x509`: \
         reissue it with `-addext basicConstraints=CA:FALSE`"
    )]
    IsAuthority,
    #[error(
        "its certificate has expired: renew it, with `ticketing init --renew` if `init` made it"
    )]
    Expired,
    #[error("its certificate is not valid yet: is the clock of this machine right?")]
    NotValidYet,
    #[error("TLS: {0}")]
    Tls(String),
    #[error("this is an HTTP port, perhaps the admin endpoint: use the client port")]
    Http,
    #[error("not a client port; is this the peer port?")]
    NotForClients,
    /// There is nothing wrong with it now.
    #[error("it answers")]
    Answers,
}

/// Converts the error of a call to that of a subcommand, with its exit code and its diagnosis.
pub(super) async fn diagnose(args: &ConnectArgs, client: &Client, error: &Error) -> CliError {
    CliError::new(error_code(error), explain(args, client, error).await)
}

/// Returns what keeps the client from the leader now, if that is more than an outage.
pub(super) fn obstacle(args: &ConnectArgs, client: &Client) -> Option<String> {
    match client.obstacle()? {
        Obstacle::UnlistedLeader(_) if args.follows() == Ok(true) => None,
        Obstacle::UnlistedLeader(_) => unlisted_leader(client),
        obstacle => Some(obstacle.to_string()),
    }
}

/// Returns a line about an error of a call. If that says that no server serves, the line has what
/// is wrong with each address.
async fn explain(args: &ConnectArgs, client: &Client, error: &Error) -> String {
    let follows = args.follows() == Ok(true);
    match (error, unlisted_leader(client).filter(|_| !follows)) {
        (Error::NotConnected | Error::NoLeader, Some(leader)) => return leader,
        (_, Some(leader)) => return format!("{}: {leader}", error.without_remedy()),
        (Error::NotConnected | Error::NoLeader | Error::Protocol, None) => {}
        (Error::Auth, None) => {
            let hint = args.token_hint();
            return hint.map_or(error.to_string(), |hint| format!("{error}: {hint}"));
        }
        (_, None) => return error.without_remedy(),
    }
    let mut faults = examine_all(args, client.unlisted_leader().filter(|_| follows)).await;
    let has_answer = faults.remove(&Finding::Answers).is_some();
    let hint = args.default_hint().filter(|_| !has_answer);
    if hint.is_some() {
        // Its remedy would distract: no server is expected at these addresses.
        faults.remove(&Finding::Refused);
    }
    let faults: Vec<String> = faults
        .iter()
        .map(|(finding, at)| format!("{}: {finding}", at.join(", ")))
        .collect();
    match (error, faults.join("; "), hint) {
        (.., Some(hint)) if faults.is_empty() => hint,
        (_, faults, Some(hint)) => format!("{hint} ({faults})"),
        (Error::NoLeader, ..) if faults.is_empty() => format!("{error}: {NO_LEADER_ADVICE}"),
        _ if faults.is_empty() => error.to_string(),
        // The library says that of every failed handshake, and the findings know better.
        (Error::Protocol, faults, _) => faults,
        (_, faults, _) => format!("{error}: {faults}"),
    }
}

/// Returns once every address has proved that it will never serve a client with these arguments.
///
/// The library gives up by itself on a refused token or certificate. But a TLS or HTTP server waits
/// for its client to speak, and so looks to the library like a slow one. Silence, a closed port
/// and an unknown host prove nothing: all of them can heal.
pub(super) async fn misconfiguration(args: &ConnectArgs) {
    sleep(EXAMINE_AFTER).await;
    loop {
        let findings = examine_all(args, None).await;
        let is_final = |finding| matches!(finding, Finding::NeedsTls | Finding::Http);
        if !findings.is_empty() && findings.into_keys().all(is_final) {
            return;
        }
        sleep(EXAMINE_INTERVAL).await;
    }
}

/// Examines the given addresses and that of a followed leader, and groups them by finding.
async fn examine_all(args: &ConnectArgs, leader: Option<String>) -> BTreeMap<Finding, Vec<String>> {
    let tls = args.authorities().ok().flatten();
    let tls = match tls.map(|(_, path)| connector(&path)) {
        // The CA file is being replaced, or is a pipe. Without it, every finding would be wrong.
        Some(None) => return BTreeMap::new(),
        tls => tls.flatten(),
    };
    let addresses = args.addresses().unwrap_or_default().into_iter();
    let tasks: Vec<_> = addresses
        .chain(leader)
        .map(|address| {
            let tls = tls.clone();
            tokio::spawn(async move { (examine(&address, tls.as_ref()).await, address) })
        })
        .collect();
    let mut findings: BTreeMap<Finding, Vec<String>> = BTreeMap::new();
    for task in tasks {
        if let Ok((finding, address)) = task.await {
            findings.entry(finding).or_default().push(address);
        }
    }
    findings
}

/// Finds out what is at an address.
async fn examine(address: &str, tls: Option<&TlsConnector>) -> Finding {
    let resolved = match timeout(STEP_TIMEOUT, dial::resolve(address)).await {
        Ok(Ok(resolved)) => resolved,
        Ok(Err(error)) => {
            let error = error.to_string();
            let reason = error.rsplit(": ").next().unwrap_or_default();
            return Finding::UnknownHost(reason.to_owned());
        }
        Err(_) => return Finding::UnknownHost("the DNS lookup timed out".to_owned()),
    };
    let mut tcp = match open(&resolved).await {
        Ok(tcp) => tcp,
        Err(finding) => return finding,
    };
    let Some(tls) = tls else {
        return match identify(&mut tcp).await {
            Finding::NotForClients if speaks_tls(&resolved).await => Finding::NeedsTls,
            finding => finding,
        };
    };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .to_owned();
    let Ok(name) = ServerName::try_from(host) else {
        return Finding::Tls("the host is not a valid TLS server name".to_owned());
    };
    match timeout(STEP_TIMEOUT, tls.connect(name, tcp)).await {
        Ok(Ok(mut stream)) => identify(&mut stream).await,
        Ok(Err(error)) => refused_by_tls(&error),
        Err(_) => Finding::Silent("the TLS handshake"),
    }
}

async fn open(resolved: &[SocketAddr]) -> Result<TcpStream, Finding> {
    let connected = dial::connect_tcp(resolved, STEP_TIMEOUT).await;
    connected.map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => Finding::Refused,
        // Also what firewalld's default rule sends.
        io::ErrorKind::HostUnreachable => Finding::NoRoute,
        io::ErrorKind::TimedOut => Finding::NoAnswer,
        _ => Finding::Unreachable(error.to_string()),
    })
}

/// Judges a server by what it says first or, if it is silent, by its answer to HTTP.
async fn identify(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Finding {
    let mut said = [0; GREETING.len()];
    match timeout(GREETING_TIMEOUT, stream.read(&mut said)).await {
        Ok(Err(error)) if wants_certificate(&error) => return Finding::NotForClients,
        Ok(Ok(0) | Err(_)) => return Finding::ClosesAtOnce,
        Ok(Ok(count)) if GREETING.starts_with(&said[..count]) => return Finding::Answers,
        // `E not_active`.
        Ok(Ok(_)) if said[0] == b'E' => return Finding::ClosesAtOnce,
        Ok(Ok(_)) => return Finding::NotForClients,
        Err(_) => {}
    }
    let answer = async {
        stream.write_all(HTTP_REQUEST).await?;
        stream.flush().await?;
        stream.read(&mut said).await
    };
    match timeout(STEP_TIMEOUT, answer).await {
        Ok(Ok(_)) if said.starts_with(b"HTTP/") => Finding::Http,
        // The peer port closes the connection, and a TLS server sends an alert.
        Ok(_) => Finding::NotForClients,
        Err(_) => Finding::Silent("the server's greeting"),
    }
}

/// Returns true if the server has a certificate, whichever that is.
async fn speaks_tls(resolved: &[SocketAddr]) -> bool {
    let Ok(tcp) = open(resolved).await else {
        return false;
    };
    let name = ServerName::IpAddress(resolved[0].ip().into());
    let Some(tls) = trusting(RootCertStore::empty()) else {
        return false;
    };
    let connected = timeout(STEP_TIMEOUT, tls.connect(name, tcp)).await;
    let error = connected.ok().and_then(Result::err);
    error.is_some_and(|error| certificate_error(&error).is_some())
}

fn refused_by_tls(error: &io::Error) -> Finding {
    use CertificateError::{
        BadSignature, Expired, ExpiredContext, NotValidForName, NotValidForNameContext,
        NotValidYet, NotValidYetContext, UnknownIssuer,
    };
    match certificate_error(error) {
        // An authority that was made anew has its old name and another key.
        Some(UnknownIssuer | BadSignature) => return Finding::WrongAuthority,
        Some(Expired | ExpiredContext { .. }) => return Finding::Expired,
        Some(NotValidYet | NotValidYetContext { .. }) => return Finding::NotValidYet,
        Some(NotValidForName) => return Finding::WrongName("another name".to_owned()),
        Some(NotValidForNameContext { presented, .. }) if presented.is_empty() => {
            return Finding::NoNames;
        }
        // rustls has no variant for this error of its verifier.
        Some(CertificateError::Other(other)) if other.to_string().contains("CaUsedAsEndEntity") => {
            return Finding::IsAuthority;
        }
        Some(NotValidForNameContext { presented, .. }) => {
            let names: Vec<_> = presented.iter().map(|name| bare_name(name)).collect();
            return Finding::WrongName(names.join(", "));
        }
        Some(_) => return Finding::Tls(support::tls::explain_io(error)),
        None => {}
    }
    match tls_error(error) {
        Some(rustls::Error::InvalidMessage(_)) => Finding::NoTls,
        Some(error) => Finding::Tls(error.to_string()),
        None => Finding::ClosesAtOnce,
    }
}

/// Returns the name in `DnsName("db1.example")`.
fn bare_name(shown: &str) -> &str {
    let name = shown.split_once('(').map_or(shown, |(_, name)| name);
    name.trim_end_matches(')').trim_matches('"')
}

fn certificate_error(error: &io::Error) -> Option<&CertificateError> {
    match tls_error(error)? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}

/// Returns true if the server demands a certificate of its client, as only the peer port does.
fn wants_certificate(error: &io::Error) -> bool {
    let alert = rustls::Error::AlertReceived(AlertDescription::CertificateRequired);
    tls_error(error) == Some(&alert)
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns a connector that trusts the authorities in this file, as the client library does.
fn connector(path: &Path) -> Option<TlsConnector> {
    let mut roots = RootCertStore::empty();
    // A pipe has been read already, and would block.
    let file = path.is_file().then(|| PemFile::read(path))?.ok()?;
    let (certificates, _) = file.certificates().ok()?;
    roots.add_parsable_certificates(certificates.into_iter().map(|one| one.der));
    trusting(roots)
}

fn trusting(roots: RootCertStore) -> Option<TlsConnector> {
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .ok()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Some(TlsConnector::from(Arc::new(config)))
}
