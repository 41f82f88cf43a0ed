//! The server as its clients see it: bytes in, bytes out. The tests build frames by hand, so a
//! mistake in the codec can't hide itself.
//!
//! Where time matters, clients connect through in-memory pipes and tokio's clock is paused: it
//! jumps to the next deadline when no task can go on. The other tests use loopback.
//!
//! A case belongs here if it needs that clock, a scripted log, a pipe of known size or the server's
//! counters. The others are in `tests/it/protocol`.

mod cluster;
mod ends;
mod floods;
mod frames;
mod handshake;
mod limits;
mod log;
mod silence;
mod tls;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use engine::coordinator::Limits;
use engine::{Consensus, SingleNode};
use sha2::{Digest as _, Sha256};
use support::clock::Clock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use wire::AuthToken;

use super::listener::{ConnectionContext, admit};
use super::{Server, ServerConfig, ServerMetrics};
use crate::driver::{self, DriverTask, Inbox};
use crate::identities::Identities;

/// Longer than any time limit of a server.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Room of an in-memory pipe that holds a few replies only.
const SMALL_PIPE: usize = 64;

/// Room of an in-memory pipe that holds everything that a test sends.
const LARGE_PIPE: usize = 1 << 20;

pub(crate) const TOKEN: &str = "secret";

/// A clock that stands still when tokio's does.
struct TokioClock(Instant);

impl Clock for TokioClock {
    fn now(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap()
    }
}

fn config(connections_max: usize, tls: Option<rustls::ServerConfig>) -> ServerConfig {
    ServerConfig {
        identities: Identities::unnamed([AuthToken::new(TOKEN)]).into(),
        tls: tls.map(Into::into),
        port_limits: super::ClientPortLimits::new(connections_max),
        own: None,
        limits: Limits {
            waiters_per_key_max: 2048,
            waiters_max: 16_384,
            acquires_in_flight_max: 4096,
            allows_volatile_state: true,
        },
        clock: Arc::new(TokioClock(Instant::now())),
        history: None,
    }
}

/// Starts a server in single mode on loopback.
pub(crate) async fn serve() -> Server {
    serve_with(config(100, None)).await
}

async fn serve_with(config: ServerConfig) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    Server::start(listener, config, SingleNode::new(0)).unwrap()
}

/// A server that is reached through in-memory pipes.
struct TestServer {
    context: Arc<ConnectionContext>,
    inbox: Inbox,
    driver: DriverTask,
    stopping: watch::Sender<bool>,
}

impl TestServer {
    fn single() -> Self {
        Self::single_with(config(100, None))
    }

    fn single_with(config: ServerConfig) -> Self {
        Self::new(SingleNode::new(0), config)
    }

    fn new(consensus: impl Consensus, config: ServerConfig) -> Self {
        let (stopping, stops) = watch::channel(false);
        let (inbox, driver) = driver::start(
            consensus,
            config.own,
            config.limits,
            config.identities.clone(),
            config.clock,
            config.history,
        );
        let context = ConnectionContext::new(
            config.identities,
            config.tls,
            config.port_limits,
            Arc::default(),
            stops,
        );
        Self {
            context: Arc::new(context),
            inbox,
            driver,
            stopping,
        }
    }

    fn metrics(&self) -> &ServerMetrics {
        self.context.metrics()
    }

    /// Connects through a pipe with `room` for bytes in either direction.
    fn connect(&self, room: usize) -> TestClient<DuplexStream> {
        self.connect_from([127, 0, 0, 1], room)
    }

    /// Connects from another address.
    fn connect_from(&self, address: [u8; 4], room: usize) -> TestClient<DuplexStream> {
        let (client, server) = duplex(room);
        admit(server, (address, 1).into(), &self.context, &self.inbox);
        TestClient(client)
    }

    /// Connects and authenticates.
    async fn client(&self, room: usize) -> TestClient<DuplexStream> {
        let mut client = self.connect(room);
        client.authenticate(TOKEN).await;
        client
    }

    /// Stops as [`Server::stop`] does, without its time limit.
    async fn stop(mut self) {
        self.stopping.send_replace(true);
        drop(self.inbox);
        self.driver.quiesce().await;
        self.driver.stop();
        self.driver.ended().await;
    }
}

/// A client that sends and receives bytes.
struct TestClient<S>(S);

impl TestClient<TcpStream> {
    async fn connect(server: &Server) -> Self {
        Self(TcpStream::connect(server.local_addr()).await.unwrap())
    }

    /// Connects and authenticates.
    async fn authenticated(server: &Server) -> Self {
        let mut client = Self::connect(server).await;
        client.authenticate(TOKEN).await;
        client
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TestClient<S> {
    async fn challenge(&mut self) -> String {
        let line = String::from_utf8(self.take(17).await).unwrap();
        let nonce = line
            .strip_prefix("SHA-256 ")
            .unwrap()
            .strip_suffix('\n')
            .unwrap();
        assert!(
            nonce
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        );
        nonce.to_owned()
    }

    async fn authenticate(&mut self, token: &str) {
        let nonce = self.challenge().await;
        self.send(digest(token, &nonce).as_bytes()).await;
        self.send(b"\n").await;
    }

    async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let sent = timeout(TEST_TIMEOUT, self.0.write_all(bytes.as_ref())).await;
        sent.expect("the server takes bytes").unwrap();
        self.0.flush().await.unwrap();
    }

    async fn take(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        let taken = timeout(TEST_TIMEOUT, self.0.read_exact(&mut bytes)).await;
        taken
            .expect("the server sends bytes")
            .expect("the connection stays");
        bytes
    }

    /// Receives exactly these bytes next.
    async fn expect(&mut self, bytes: impl AsRef<[u8]>) {
        let taken = self.take(bytes.as_ref().len()).await;
        assert_eq!(text(&taken), text(bytes.as_ref()));
    }

    /// Receives everything until the server closes its side.
    async fn rest(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let read = timeout(TEST_TIMEOUT, self.0.read_to_end(&mut bytes)).await;
        read.expect("the server closes")
            .expect("the end is a clean one");
        bytes
    }

    /// Receives exactly these bytes, and then the server closes its side.
    async fn expect_last(&mut self, bytes: impl AsRef<[u8]>) {
        let rest = self.rest().await;
        assert_eq!(text(&rest), text(bytes.as_ref()));
    }

    /// Closes this side. Replies can still be received.
    async fn finish(&mut self) {
        self.0.shutdown().await.unwrap();
    }

    /// Acquires a free key. Returns its token.
    async fn acquire(&mut self, key: &str) -> u64 {
        self.send(acquire(key, 0, 30, 7)).await;
        let reply = self.take(18 + key.len()).await;
        assert_eq!(reply[0], b'A', "{}", text(&reply));
        assert_eq!(reply[9..17], 7u64.to_be_bytes());
        u64::from_be_bytes(reply[1..9].try_into().unwrap())
    }

    /// Queues for a key that is held.
    async fn queue(&mut self, key: &str, owner: u64) {
        self.send(acquire(key, 200, 30, owner)).await;
        self.settle().await;
    }

    /// Waits until the server has handled everything that this client sent: a release of a key that
    /// is free comes back.
    async fn settle(&mut self) {
        self.send(release("settle", 0)).await;
        self.expect(numbered(b'N', 0, "settle")).await;
    }
}

fn digest(token: &str, nonce: &str) -> String {
    let hash = Sha256::digest([token.as_bytes(), nonce.as_bytes()].concat());
    URL_SAFE_NO_PAD.encode(hash)
}

fn acquire(key: &str, wait: u8, lease: u8, owner: u64) -> Vec<u8> {
    [
        &[b'A', wait, lease],
        &owner.to_be_bytes()[..],
        key.as_bytes(),
        b"\n",
    ]
    .concat()
}

fn release(key: &str, token: u64) -> Vec<u8> {
    numbered(b'R', token, key)
}

fn granted(key: &str, token: u64, owner: u64) -> Vec<u8> {
    [
        b"A",
        &token.to_be_bytes()[..],
        &owner.to_be_bytes(),
        key.as_bytes(),
        b"\n",
    ]
    .concat()
}

fn numbered(op: u8, number: u64, key: &str) -> Vec<u8> {
    [&[op], &number.to_be_bytes()[..], key.as_bytes(), b"\n"].concat()
}

fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Runs all tasks until each of them waits, without letting time pass.
async fn run_until_idle() {
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
}
