//! A *dial* is one try to connect to an address: the name lookup, TCP, TLS and the handshake. In
//! the handshake the server sends a *challenge*, and the client replies with a digest of that and
//! the auth token. [`reconnect`](super::reconnect) calls the [`Dialer`], and passes each connection
//! to a session.
//!
//! The dialer also reloads the credentials after a refusal, and remembers why dials failed, for
//! error messages.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
#[cfg(any(test, feature = "__internal-simulation"))]
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
#[cfg(feature = "tls-no-provider")]
use tokio_rustls::client::TlsStream;
use wire::{
    AuthToken, Decode, HANDSHAKE_LINE_BYTES_MAX, Nonce, Reason, decode_challenge,
    decode_unknown_reason, digest,
};

#[cfg(feature = "tls-no-provider")]
use crate::Tls;
use crate::connection::credentials::Credential;
use crate::connection::happy_eyeballs::{RESOLVE_TIMEOUT, connect_to_first, resolve};
#[cfg(any(test, feature = "__internal-simulation"))]
use crate::connection::memory::{MemoryNetwork, MemoryStream};
use crate::error::{DisconnectReason, Error};
use crate::logging;

/// The time limit for connecting to a resolved name, TLS and handshake included.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a quiet connection is probed, to notice that its host is gone.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(30);

/// The time between two such probes, and the number of unanswered ones that ends the connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_PROBES: u32 = 3;

/// The means by which servers are reached.
pub(crate) enum Transport {
    Tcp,
    #[cfg(feature = "tls-no-provider")]
    Tls(Credential<Tls>),
    /// Servers in the same process.
    #[cfg(any(test, feature = "__internal-simulation"))]
    Memory(Arc<dyn MemoryNetwork>),
}

impl Transport {
    /// Returns whether each server proves its address by a certificate.
    pub(crate) fn is_verified(&self) -> bool {
        #[cfg(feature = "tls-no-provider")]
        if let Self::Tls(_) = self {
            return true;
        }
        false
    }
}

/// Makes connections and authenticates on them.
pub(crate) struct Dialer {
    #[cfg_attr(
        not(feature = "tls-no-provider"),
        allow(dead_code, reason = "it is always TCP")
    )]
    pub(crate) transport: Transport,
    pub(crate) auth_token: Credential<Vec<u8>>,
    /// The number of times that a credential has changed.
    pub(crate) generation: AtomicU64,
    /// The address and the cause of the newest dial that failed.
    pub(crate) last_error: Mutex<Option<String>>,
    /// An address that accepted a connection without TLS, and has sent no challenge. That suggests
    /// a server for TLS or HTTP, which waits for its client to send first. This is set during the
    /// dial, because a call may fail before the dial does.
    pub(crate) mute_address: Mutex<Option<String>>,
    /// True once the hint about a mute address is logged. A program may fail many calls a second.
    pub(crate) has_logged_hint: AtomicBool,
}

/// A connection on which the client has sent its response to the server's challenge.
pub(crate) struct Connection {
    pub(crate) stream: Stream,
    /// The time until the server's challenge came. That is one round trip, as the server sends it
    /// when it learns that the connection is made.
    pub(crate) round_trip: Duration,
}

/// The bytes of a connection.
pub(crate) enum Stream {
    Plain(TcpStream),
    #[cfg(feature = "tls-no-provider")]
    Tls(Box<TlsStream<TcpStream>>),
    #[cfg(any(test, feature = "__internal-simulation"))]
    Memory(Box<dyn MemoryStream>),
}

/// One of the addresses that a name was resolved to.
enum ResolvedAddress {
    Tcp(SocketAddr),
    #[cfg(any(test, feature = "__internal-simulation"))]
    Memory(Arc<dyn MemoryNetwork>, String),
}

impl Dialer {
    /// Returns a number that changes whenever a credential does.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Reloads the credentials from their sources, and starts a new generation if one has changed.
    pub(crate) fn reload(&self) {
        let has_changed = self.auth_token.reload(Vec::eq);
        #[cfg(feature = "tls-no-provider")]
        let has_changed = match &self.transport {
            Transport::Tls(tls) => tls.reload(Tls::trusts_the_same) || has_changed,
            _ => has_changed,
        };
        if has_changed {
            logging::info!("loaded a new auth token or new certificate authorities");
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Returns the reason to report for the end of a connection that was dialled with the
    /// credentials of `generation`. If the server refused the auth token, or its certificate failed
    /// the check, this reloads them. A failure of credentials that have since been replaced must
    /// not fail any call, so it is reported as a lost connection.
    pub(crate) fn reason_to_report(
        &self,
        reason: &DisconnectReason,
        generation: u64,
    ) -> DisconnectReason {
        if reason.is_about_credentials() {
            self.reload();
            if self.generation() != generation {
                return DisconnectReason::Lost;
            }
        }
        reason.clone()
    }

    /// Returns the address and the cause of the newest dial that failed, to read or to set it.
    pub(crate) fn last_error(&self) -> MutexGuard<'_, Option<String>> {
        self.last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the mute address that may explain the error of a call, and logs the hint once.
    pub(crate) fn mute_address_for(&self, error: &Error) -> Option<String> {
        let address = self.mute_address().clone();
        let address = address.filter(|_| matches!(error, Error::NotConnected))?;
        if !self.has_logged_hint.swap(true, Ordering::Relaxed) {
            logging::warn!("{error}: {address} {}", crate::error::NO_CHALLENGE);
        }
        Some(address)
    }

    fn mute_address(&self) -> MutexGuard<'_, Option<String>> {
        self.mute_address
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects to `address` and sends the proof of the auth token. The server does not confirm a
    /// correct token, so only the session learns of a wrong one, from its first reply.
    pub(crate) async fn dial(&self, address: &str) -> Result<Connection, DisconnectReason> {
        let has_plain_tcp = AtomicBool::new(false);
        let dialled = self.resolve_and_connect(address, &has_plain_tcp).await;
        // The address is no longer mute if it sent its challenge, or accepted no connection.
        if dialled.is_ok() || !has_plain_tcp.into_inner() {
            self.mute_address().take_if(|mute| mute == address);
        }
        dialled
    }

    /// Resolves `address`, and tries its IP addresses side by side. Sets `has_plain_tcp` if one
    /// accepts a connection without TLS.
    async fn resolve_and_connect(
        &self,
        address: &str,
        has_plain_tcp: &AtomicBool,
    ) -> Result<Connection, DisconnectReason> {
        let resolved = timeout(RESOLVE_TIMEOUT, self.resolve(address)).await;
        let resolved = resolved
            .unwrap_or_else(|late| Err(late.into()))
            .map_err(|error| {
                logging::debug!(address, %error, "resolving the name failed");
                *self.last_error() = Some(format!("{address}: {error}"));
                DisconnectReason::Lost
            })?;
        let cause = OnceLock::new();
        let connect = |to| self.connect(to, address, &cause, has_plain_tcp);
        let connected = connect_to_first(resolved, CONNECT_TIMEOUT, connect).await;
        connected.inspect_err(|_| {
            let silent = "no handshake: the server is down, refuses sessions or requires TLS";
            let cause = cause.get().map_or(silent, String::as_str);
            *self.last_error() = Some(format!("{address}: {cause}"));
        })
    }

    /// Resolves the name. This is done for each dial, as a node that moves gets another address.
    async fn resolve(&self, address: &str) -> io::Result<Vec<ResolvedAddress>> {
        #[cfg(any(test, feature = "__internal-simulation"))]
        if let Transport::Memory(network) = &self.transport {
            let found = network.resolve(address).await.into_iter();
            let found = found.map(|to| ResolvedAddress::Memory(network.clone(), to));
            return Ok(found.collect());
        }
        let ordered = resolve(address).await?;
        Ok(ordered.into_iter().map(ResolvedAddress::Tcp).collect())
    }

    /// Connects to one resolved address, and does the handshake. `cause` gets the system's error,
    /// if there is one.
    async fn connect(
        &self,
        to: ResolvedAddress,
        address: &str,
        cause: &OnceLock<String>,
        has_plain_tcp: &AtomicBool,
    ) -> Result<Connection, DisconnectReason> {
        let mut stream = self.open(to, address).await.map_err(|error| {
            logging::debug!(address, %error, "connecting failed");
            cause.get_or_init(|| error.to_string());
            match error.kind() {
                #[cfg(feature = "tls-no-provider")]
                _ if Tls::is_untrusted(&error) => DisconnectReason::Certificate,
                // The TLS library returns this if the other end does not speak TLS.
                io::ErrorKind::InvalidData => DisconnectReason::Protocol,
                _ => DisconnectReason::Lost,
            }
        })?;
        if !self.transport.is_verified() {
            has_plain_tcp.store(true, Ordering::Relaxed);
            *self.mute_address() = Some(address.to_owned());
        }
        let opened = Instant::now();
        let nonce = read_challenge(&mut stream).await?;
        let round_trip = opened.elapsed();
        let mut answer = digest(&AuthToken::new(self.auth_token.get()), &nonce).to_vec();
        answer.push(b'\n');
        let sent = async {
            stream.write_all(&answer).await?;
            stream.flush().await
        };
        sent.await.map_err(|_| DisconnectReason::Lost)?;
        Ok(Connection { stream, round_trip })
    }

    #[cfg_attr(
        not(feature = "tls-no-provider"),
        allow(unused_variables, reason = "TLS checks the address")
    )]
    async fn open(&self, to: ResolvedAddress, address: &str) -> io::Result<Stream> {
        let tcp = match to {
            ResolvedAddress::Tcp(socket) => open_tcp(socket).await?,
            #[cfg(any(test, feature = "__internal-simulation"))]
            ResolvedAddress::Memory(network, to) => {
                return network.connect(&to).await.map(Stream::Memory);
            }
        };
        #[cfg(feature = "tls-no-provider")]
        if let Transport::Tls(tls) = &self.transport {
            return Ok(Stream::Tls(Box::new(
                tls.get().connect(address, tcp).await?,
            )));
        }
        Ok(Stream::Plain(tcp))
    }
}

async fn open_tcp(socket: SocketAddr) -> io::Result<TcpStream> {
    let tcp = TcpStream::connect(socket).await?;
    tcp.set_nodelay(true)?;
    let keep_alive = TcpKeepalive::new()
        .with_time(KEEP_ALIVE_AFTER)
        .with_interval(KEEP_ALIVE_INTERVAL)
        .with_retries(KEEP_ALIVE_PROBES);
    SockRef::from(&tcp).set_tcp_keepalive(&keep_alive)?;
    Ok(tcp)
}

/// Reads the server's challenge. Fails if the server sends an error instead of it, or after it.
async fn read_challenge(stream: &mut Stream) -> Result<Nonce, DisconnectReason> {
    let mut line = Vec::with_capacity(HANDSHAKE_LINE_BYTES_MAX + 1);
    loop {
        let unknown_or = |error: &[u8], otherwise| {
            Err(decode_unknown_reason(error).map_or(otherwise, DisconnectReason::UnknownReason))
        };
        match decode_challenge(&line) {
            Decode::Complete(nonce, consumed) if consumed == line.len() => return Ok(nonce),
            // A server that is shutting down sends an error without waiting for the digest.
            Decode::Complete(_, consumed) if line[consumed] == b'E' => {
                return unknown_or(&line[consumed..], DisconnectReason::Lost);
            }
            // The server must send nothing else before it has the digest.
            Decode::Complete(..) => return Err(DisconnectReason::Protocol),
            Decode::Refused(Reason::NotActive | Reason::NoLeader) => {
                return Err(DisconnectReason::Lost);
            }
            Decode::Refused(_) => return unknown_or(&line, DisconnectReason::Protocol),
            Decode::Incomplete(_) => {}
        }
        let mut piece = [0; HANDSHAKE_LINE_BYTES_MAX + 1];
        let room = piece.len() - line.len();
        let count = stream
            .read(&mut piece[..room])
            .await
            .map_err(|_| DisconnectReason::Lost)?;
        if count == 0 {
            return Err(DisconnectReason::Lost);
        }
        line.extend_from_slice(&piece[..count]);
    }
}

impl Stream {
    /// Sets whether a close resets the connection, and so discards the bytes that the server has
    /// not acknowledged (`SO_LINGER` with a time of 0).
    pub(crate) fn set_reset_on_close(&mut self, resets: bool) {
        let set_linger = |tcp: &TcpStream| {
            // Some systems refuse this on a broken connection, which sends nothing more anyway.
            let _ = SockRef::from(tcp).set_linger(resets.then_some(Duration::ZERO));
        };
        match self {
            Self::Plain(tcp) => set_linger(tcp),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(tls) => set_linger(tls.get_ref().0),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Memory(memory) => memory.set_reset_on_close(resets),
        }
    }

    /// Returns `Ready` if the socket accepts bytes.
    pub(crate) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(tcp) => tcp.poll_write_ready(cx),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(tls) => tls.get_ref().0.poll_write_ready(cx),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Memory(_) => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(tls) => Pin::new(tls).poll_read(cx, buf),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Memory(memory) => Pin::new(memory).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(tls) => Pin::new(tls).poll_write(cx, buf),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Memory(memory) => Pin::new(memory).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(tls) => Pin::new(tls).poll_flush(cx),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Memory(memory) => Pin::new(memory).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(tls) => Pin::new(tls).poll_shutdown(cx),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Memory(memory) => Pin::new(memory).poll_shutdown(cx),
        }
    }
}
