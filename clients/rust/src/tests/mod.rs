//! The client against scripted servers in memory. The runtime's time advances only when no task has
//! anything to do. So every moment is exact, and every run is the same.
//!
//! `tests/tcp` tests what needs real sockets: TLS, dialling and real time.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acquire;
mod attributes;
mod backlog;
mod batching;
mod cancellation;
mod claims;
mod closing;
mod connection;
mod credentials;
mod durations;
mod following;
mod frames;
mod heartbeat;
#[cfg(feature = "testing")]
mod in_memory;
mod late_release;
mod leadership;
mod lease;
mod level4;
mod limits;
mod liveness;
mod losses;
mod negotiation;
mod network;
#[path = "../../tests/support/peer.rs"]
mod peer;
mod recovery;
mod release;
mod renewal;
mod reports;
#[cfg(feature = "testing")]
mod runs;
mod runtimes;
mod scoped;
mod several_keys;
mod single_server;
mod sticky;
mod surface;
mod waits;
mod watches;

use std::time::Duration;

use tokio::io::DuplexStream;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use wire::{Reply, Token};

use self::network::{Network, Server};
use self::peer::{bytes_of, granted, soon};
use crate::{Acquire, Client, ClientBuilder, Error, Once, Ticket};

type Peer = peer::Peer<DuplexStream>;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Describes the run `1`.
fn by_id() -> Once {
    Once::id("1").remember(ms(86_400_000))
}

/// Makes a server, a client with its address, and the server's end of their connection.
async fn connected() -> (Server, Client, Peer) {
    connected_with(|builder| builder).await
}

async fn connected_with(
    set: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> (Server, Client, Peer) {
    let mut server = Server::alone();
    let client = server.client_with(set);
    let peer = server.accept().await;
    (server, client, peer)
}

/// Asks in a task of its own. The lease is 30 s, the budget 1 s.
fn ask(client: &Client, key: &'static str, wait_ms: u64) -> JoinHandle<Result<Ticket, Error>> {
    ask_with(client, key, 1000, move |acquire| acquire.wait(ms(wait_ms)))
}

/// Asks in a task of its own for what `set` makes of the request.
fn ask_with(
    client: &Client,
    key: &'static str,
    budget_ms: u64,
    set: impl FnOnce(Acquire) -> Acquire + Send + 'static,
) -> JoinHandle<Result<Ticket, Error>> {
    let client = client.clone();
    tokio::spawn(async move { set(client.lock(key, ms(budget_ms))).await })
}

async fn outcome(call: JoinHandle<Result<Ticket, Error>>) -> Result<Ticket, Error> {
    // Longer than any wait in these tests.
    let joined = tokio::time::timeout(Duration::from_secs(400), call).await;
    joined.expect("the call ends").unwrap()
}

/// Returns the error of a call that must end without a ticket.
async fn failure(call: JoinHandle<Result<Ticket, Error>>) -> Error {
    outcome(call).await.expect_err("there is no ticket")
}

/// Acquires `k` under this token.
async fn ticket(client: &Client, peer: &mut Peer, token: u64) -> Ticket {
    let call = ask(client, "k", 5000);
    let acquire = peer.acquire().await;
    assert_eq!(acquire.key.as_str(), "k");
    peer.grant(token, &acquire).await;
    let ticket = outcome(call).await.unwrap();
    assert_eq!(ticket.token(), Token::new(token));
    ticket
}

/// Serves an acquire and its release, which shows that the connection works.
async fn assert_serves(client: &Client, peer: &mut Peer, token: u64) {
    let ticket = ticket(client, peer, token).await;
    let (released, ()) = tokio::join!(ticket.release(), peer.expect_release(token));
    assert!(released.is_ok());
}

/// Starts to capture the log, and returns a function that lists the lines with a text. All tests
/// share it, because a subscriber for one thread can miss events that another thread met first.
#[cfg(feature = "tracing")]
fn capture_log() -> impl Fn(&str) -> Vec<String> {
    static LOG: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());
    struct Writer;
    impl std::io::Write for Writer {
        fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
            LOG.lock().unwrap().push_str(&String::from_utf8_lossy(line));
            Ok(line.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    static START: std::sync::Once = std::sync::Once::new();
    START.call_once(|| {
        tracing_subscriber::fmt()
            .with_writer(|| Writer)
            .with_ansi(false)
            .init()
    });
    |text| {
        let log = LOG.lock().unwrap();
        log.lines()
            .filter(|line| line.contains(text))
            .map(Into::into)
            .collect()
    }
}

/// Asserts that the error matches the pattern. The last argument names the case.
macro_rules! assert_error {
    ($error:expr, $expected:pat) => {
        assert_error!($error, $expected, "")
    };
    ($error:expr, $expected:pat, $case:expr) => {{
        let error = $error;
        assert!(matches!(error, $expected), "{error:?} {:?}", $case);
    }};
}
use assert_error;
