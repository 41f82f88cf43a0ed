//! Opens connections to peers: resolves the name, connects, and runs the handshake. Together these
//! steps are a *dial*. A *probe* only connects, to find out whether a process is listening.
//!
//! A dial copes with these faults:
//!
//! - *A slow name server.* Resolving the name does not count against the dial's timeout
//!   ([`Resolver`]).
//! - *A lost SYN*, which TCP retransmits only after a second. So two attempts run in parallel. The
//!   first is never restarted, so that it can reach a peer that is far away. The second starts
//!   afresh every [`RECONNECT_PERIOD`], so the end of a partition is noticed within that time.
//! - *A peer that accepts and sends nothing.* Connection and handshake share one timeout.
//! - *A socket that connects to itself.* If a process dials a free port of the ephemeral range on
//!   its own host, the kernel may connect the socket to itself (TCP's simultaneous open, RFC 9293,
//!   section 3.5). No process listens there, so it is reported as refused.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use support::format_version::VERSION_MAX;
use support::log_limiter::LogLimiter;
use support::metrics::Counter;
use support::net::TcpStream;
use support::secret::Secret;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Connection;
use super::control;
use super::error::{Error, Refusal};
use super::handshake::{self, ConnectionKind};
use super::identity::Identity;
use super::resolver::Resolver;
use super::tls::{PeerTls, TlsMode};
use super::tunnel::Tunnel;

/// Time limit for the connection and the handshake together.
const DIAL_TIMEOUT: Duration = Duration::from_millis(1000);

/// Time between two attempts to connect to a host that does not answer.
const RECONNECT_PERIOD: Duration = Duration::from_millis(100);

/// Time limit for a whole probe. A host that is up refuses within a round trip.
const PROBE_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a dial or a probe waits for a name lookup before it uses the last good addresses. That
/// leaves more than half of [`PROBE_TIMEOUT`] for connecting.
const LOOKUP_WAIT: Duration = Duration::from_millis(20);

/// The result of probing an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// Every address behind the name refused: the host is up, and no process listens.
    Refused,
    /// A process accepted the connection.
    Reached,
    /// Anything else: no name, no route, no answer in time.
    Unknown,
}

/// The numbers of authenticated connections that were opened.
#[derive(Debug, Default)]
pub(crate) struct DialMetrics {
    pub(crate) with_tls: Counter,
    pub(crate) without_tls: Counter,
}

/// Opens authenticated connections to peers.
#[derive(Clone, Debug)]
pub struct Dialer {
    own: Arc<Identity>,
    resolver: Arc<Resolver>,
    log: Arc<LogLimiter>,
    metrics: Arc<DialMetrics>,
}

impl Dialer {
    /// Creates a dialer that authenticates as `identity`.
    pub fn new(identity: Arc<Identity>) -> Self {
        Self {
            own: identity,
            resolver: Arc::default(),
            log: Arc::default(),
            metrics: Arc::default(),
        }
    }

    /// Finds out within 50 ms whether a process listens at `address` (`host:port`).
    pub async fn probe(&self, address: &str) -> ProbeResult {
        timeout(PROBE_TIMEOUT, probe(&self.resolver, address))
            .await
            .unwrap_or(ProbeResult::Unknown)
    }

    /// Resolves the host of `address` (`host:port`). Returns nothing if that fails.
    pub async fn ip_addresses(&self, address: &str) -> Vec<IpAddr> {
        // Wait up to half of `DIAL_TIMEOUT` for a fresh lookup, and then use the last good
        // addresses. The outer timeout is for a name that has none.
        let resolved = self.resolver.resolve(address, DIAL_TIMEOUT / 2);
        let resolved = timeout(DIAL_TIMEOUT, resolved).await;
        let addresses = resolved.ok().and_then(Result::ok).unwrap_or_default();
        addresses.into_iter().map(|address| address.ip()).collect()
    }

    /// Waits until the host of `address` (`host:port`) has been looked up once, with or without
    /// success. A silent name server can make that take longer than any request's timeout.
    pub async fn await_lookup(&self, address: &str) {
        // Despite `ZERO`, `resolve` waits for the lookup if the name has no known addresses yet.
        // Only that wait matters here, so the result is discarded.
        let _ = self.resolver.resolve(address, Duration::ZERO).await;
    }

    /// Sends one control request to the node at `address`, on a new connection, and returns the
    /// reply. This works without a cluster id. `time_limit` covers the whole call. A name lookup
    /// that takes longer continues in the background, and serves the next call.
    pub async fn control(
        &self,
        address: &str,
        request: Vec<u8>,
        time_limit: Duration,
    ) -> Result<Vec<u8>, Error> {
        let answer = async {
            let kind = ConnectionKind::Control;
            let mut connection = self.dial(address, kind, None).await?;
            control::ask(&mut connection, request).await
        };
        timeout(time_limit, answer)
            .await
            .unwrap_or(Err(Error::Timeout(time_limit)))
    }

    /// Sends one control request to the node `id`, and returns the reply and its round-trip time.
    /// `answer_limit` covers only the round trip, not the dial.
    pub(crate) async fn timed_control(
        &self,
        address: &str,
        id: u64,
        request: Vec<u8>,
        answer_limit: Duration,
    ) -> Result<(Vec<u8>, Duration), Error> {
        let kind = ConnectionKind::Control;
        let mut connection = self.dial(address, kind, Some(id)).await?;
        let sent = Instant::now();
        let answer = timeout(answer_limit, control::ask(&mut connection, request)).await;
        let answer = answer.map_err(|_| Error::Timeout(answer_limit))??;
        Ok((answer, sent.elapsed()))
    }

    /// Opens a tunnel to the node `id` at `address`, for relaying HTTP requests. That node must be
    /// able to read format version 2, which introduced tunnels.
    pub async fn tunnel(&self, address: &str, id: u64) -> Result<Tunnel, Error> {
        let connection = self.dial(address, ConnectionKind::Tunnel, Some(id)).await?;
        Ok(Tunnel::new(Box::new(connection), None))
    }

    /// Opens an authenticated connection. With `expected_node_id`, any other node at `address` is
    /// an error.
    pub(super) async fn dial(
        &self,
        address: &str,
        kind: ConnectionKind,
        expected_node_id: Option<u64>,
    ) -> Result<Connection, Error> {
        // Until its peers have confirmed that its data directory is not an old copy, this node must
        // not take part in Raft. It needs control connections to get that confirmation.
        if kind != ConnectionKind::Control && !self.own.takes_part() {
            return Err(Error::Refused(Refusal::NotReady));
        }
        let resolved = self.resolver.resolve(address, LOOKUP_WAIT).await;
        let resolved = resolved.map_err(|source| connect_error(address, source))?;
        let tls = self.own.credentials().current_tls();
        let dialled = async {
            let open = |tls| self.open(address, &resolved, kind, expected_node_id, tls);
            let Some(tls) = &tls else {
                return open(None).await;
            };
            // Try TLS first. If TLS is what failed, keep the error and consider a plain connection.
            let error = match open(Some(tls)).await {
                // `open` returns a failure of TLS as `Lost`, so convert it. There are two common
                // causes:
                //
                // - The peer has closed the connection, because it has TLS off or has too many
                //   connections.
                //
                // - The peer has rejected this node's certificate. In TLS 1.3 the dialer learns
                //   that only at its first read, after its own TLS handshake has finished.
                Err(Error::Lost(error)) => Error::Tls(error),
                // TLS worked, but this node's certificate is for the wrong host. A plain connection
                // presents no certificate, so it may still be accepted.
                Err(error @ Error::Refused(Refusal::CertificateName)) => error,
                ended => return ended,
            };
            if tls.mode == TlsMode::Require {
                return Err(error);
            }
            // The mode is `Allow`, for a cluster that is turning TLS on or off. Retry without TLS.
            let plain = open(None).await;
            // Warn if the connection is now without TLS, or if the TLS error will last. Stay silent
            // if the peer merely closed the first connection and the second failed too, because
            // that is what a restarting peer looks like.
            if (plain.is_ok() || !error.is_transient())
                && let Some(dropped) = self.log.admit_text(&format!("{address}: {error}"))
            {
                tracing::warn!(address, %error, dropped, "dialling a peer without TLS");
            }
            plain
        };
        let dialled = timeout(DIAL_TIMEOUT, dialled)
            .await
            .unwrap_or(Err(Error::Timeout(DIAL_TIMEOUT)));
        // Keep track of the peers that refuse this build as too old. A successful dial clears that.
        match &dialled {
            Ok(_) => self.own.set_outdated(address, None),
            // The peer writes a format version that this build cannot read. The peer made this
            // refusal, so the field `own` holds the peer's versions, not this node's.
            Err(Error::Refused(Refusal::Version { own, .. })) if own.writes > VERSION_MAX => {
                self.own.set_outdated(address, Some(own.writes));
            }
            Err(_) => {}
        }
        // Log the failures that may need an operator: a refusal, a failed authentication, a
        // malformed message, or an error of TLS. Leave out those that are normal while a node
        // starts or stops (`is_transient`). `admit_text` limits the rate of lines and suppresses
        // repeats. `dropped` counts the suppressed lines.
        if let Err(
            error @ (Error::Refused(_) | Error::Untrusted(_) | Error::Malformed(_) | Error::Tls(_)),
        ) = &dialled
            && !error.is_transient()
            && let Some(dropped) = self.log.admit_text(&format!("{address}: {error}"))
        {
            // A different node id at the address is normal while a node with a new disk replaces a
            // member, so that case is no warning.
            if error.is_other_node() {
                tracing::info!(address, %error, dropped, "another node has a member's address");
            } else {
                tracing::warn!(address, %error, dropped, "no handshake with a peer");
            }
        }
        dialled
    }

    /// Connects and runs the handshake, trying each secret in turn.
    async fn open(
        &self,
        address: &str,
        resolved: &[SocketAddr],
        kind: ConnectionKind,
        expected_node_id: Option<u64>,
        tls: Option<&PeerTls>,
    ) -> Result<Connection, Error> {
        let own = &self.own;
        // While the secret is being replaced, the list has the new one and the old one. Try the old
        // one first, because some nodes may not have the new one yet.
        for Secret(secret) in own.credentials().secrets.get().iter().rev() {
            let socket = connect(resolved).await;
            let socket = socket.map_err(|source| connect_error(address, source))?;
            let mut connection = Connection::dialled(socket, address, tls).await?;
            match handshake::dial(&mut connection, own, secret, kind, expected_node_id).await {
                Err(Error::Refused(Refusal::Secret)) => continue,
                ended => ended?,
            }
            match tls {
                Some(_) => self.metrics.with_tls.add_one(),
                None => self.metrics.without_tls.add_one(),
            }
            return Ok(connection);
        }
        Err(Error::Refused(Refusal::Secret))
    }

    /// Returns the metrics that all clones of this dialer share.
    pub(crate) fn metrics(&self) -> Arc<DialMetrics> {
        Arc::clone(&self.metrics)
    }
}

fn connect_error(address: &str, source: io::Error) -> Error {
    let address = address.to_owned();
    Error::Connect { address, source }
}

/// Tries the addresses in order, each for an equal share of [`DIAL_TIMEOUT`]. Returns the first
/// connection, or the last error.
async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let share = DIAL_TIMEOUT / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for &socket_address in addresses {
        match timeout(share, connect_repeatedly(socket_address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

/// Connects with two attempts in parallel, in case a SYN is lost; see the [module](self).
async fn connect_repeatedly(address: SocketAddr) -> io::Result<TcpStream> {
    let repeated = async {
        sleep(RECONNECT_PERIOD).await;
        loop {
            if let Ok(ended) = timeout(RECONNECT_PERIOD, connect_to(address)).await {
                return ended;
            }
        }
    };
    tokio::select! {
        biased;
        ended = connect_to(address) => ended,
        ended = repeated => ended,
    }
}

async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // The socket has connected to itself, so no process listens on that port.
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}

/// Probes each address behind the name. The result is `Refused` only if all of them refuse.
async fn probe(resolver: &Resolver, address: &str) -> ProbeResult {
    let Ok(addresses) = resolver.resolve(address, LOOKUP_WAIT).await else {
        return ProbeResult::Unknown;
    };
    // This initial value is returned only if there is no address to try.
    let mut seen = ProbeResult::Unknown;
    for socket_address in addresses {
        match connect_to(socket_address).await {
            Ok(_) => return ProbeResult::Reached,
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                seen = ProbeResult::Refused
            }
            Err(_) => return ProbeResult::Unknown,
        }
    }
    seen
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn dialer() -> Dialer {
        Dialer::new(Arc::new(Identity::new(1, None, &[b"secret"])))
    }

    #[tokio::test]
    async fn a_probe_tells_a_listener_from_a_free_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!(dialer().probe(&address).await, ProbeResult::Reached);
        drop(listener);
        assert_eq!(dialer().probe(&address).await, ProbeResult::Refused);
    }

    #[tokio::test]
    async fn a_probe_of_a_name_without_address_is_unknown() {
        assert_eq!(
            dialer().probe("no-such-host.invalid:1").await,
            ProbeResult::Unknown
        );
    }

    #[tokio::test]
    async fn a_peer_that_accepts_and_says_nothing_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let dialled = dialer().dial(&address, ConnectionKind::Raft, Some(2)).await;
        assert!(matches!(dialled, Err(Error::Timeout(_))), "{dialled:?}");
    }
}
