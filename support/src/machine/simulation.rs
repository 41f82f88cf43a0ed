//! The hooks through which a simulation stands in for the machine.

use std::cell::OnceCell;
use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use super::promise::Promise;

thread_local! {
    static SIMULATED: OnceCell<Arc<dyn SimulatedMachine>> = const { OnceCell::new() };
}

/// The machine that a simulation makes up for the processes in its thread.
pub trait SimulatedMachine: Send + Sync {
    /// Connects the running process to `address`.
    fn connect(&self, address: SocketAddr) -> Connecting;

    /// Returns how long the disk of the running process takes for its next piece of work.
    fn disk_time(&self) -> Duration;

    /// Returns true if the thread that serves the clients of the running process blocks for good.
    fn is_server_blocked(&self) -> bool;

    /// Takes note of a promise that the running process is about to send to a peer.
    fn promise(&self, promise: Promise);
}

/// A connection that is being made.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn SimulatedStream>>> + Send>>;

/// One end of a simulated connection.
pub trait SimulatedStream: AsyncRead + AsyncWrite + Debug + Unpin + Send + Sync {
    /// Returns the address of this end.
    fn local_addr(&self) -> SocketAddr;

    /// Returns the address of the other end.
    fn peer_addr(&self) -> SocketAddr;

    /// Stands in for the kernel's probes. While `timeout` is set, this end fails once the peer's
    /// host has been unreachable for that long. A frozen process's host is still reachable.
    fn set_dead_peer_timeout(&self, timeout: Option<Duration>);

    /// Reads what has arrived. Fails with [`io::ErrorKind::WouldBlock`] if nothing has.
    fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize>;
}

/// A simulated port that takes connections.
pub trait SimulatedListener: Debug + Send + Sync {
    /// Returns its address.
    fn local_addr(&self) -> SocketAddr;

    /// Takes the next connection, with the address that it comes from.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<(Box<dyn SimulatedStream>, SocketAddr)>;
}

/// Gives the current thread a simulated machine, for as long as the thread runs.
pub fn simulate(machine: Arc<dyn SimulatedMachine>) {
    let is_first = SIMULATED.with(|simulated| simulated.set(machine).is_ok());
    assert!(is_first, "a thread belongs to one simulation");
}

pub(crate) fn simulated() -> Option<Arc<dyn SimulatedMachine>> {
    SIMULATED.with(|simulated| simulated.get().cloned())
}

/// Runs `task`, but does not poll it while the server's thread is meant to be blocked.
pub(super) async fn unless_blocked(
    machine: Arc<dyn SimulatedMachine>,
    task: impl Future<Output = ()>,
) {
    let mut task = pin!(task);
    poll_fn(|cx| match machine.is_server_blocked() {
        true => Poll::Pending,
        false => task.as_mut().poll(cx),
    })
    .await;
}
