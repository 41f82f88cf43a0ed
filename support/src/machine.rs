//! The machine under a process: the operating system, or one that a simulation makes up.
//!
//! A simulation runs all nodes of a cluster in one thread, with a time, a network and disks of its
//! own, so that a run can be repeated step by step. Most of a node takes part in that as it is.
//! What would not wait for that thread goes through here: connections ([`net`](crate::net)), work
//! that blocks, and threads. A thread of a simulation has a [`SimulatedMachine`]. Every other one,
//! and so every server, has the operating system.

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
use tokio::task::JoinHandle;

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

/// A statement to a peer that has to hold after a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// This node votes for no other candidate in this term. It may be the candidate itself.
    Vote {
        /// The term.
        term: u64,
        /// The candidate's node id.
        candidate: u64,
    },
    /// This node follows the leader of a term, and has its log up to an entry.
    Entries {
        /// The leader's term.
        term: u64,
        /// The term and index of the entry; `None` if no entry is acknowledged.
        last: Option<(u64, u64)>,
    },
}

/// A connection that is being made.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn SimulatedStream>>> + Send>>;

/// One end of a simulated connection.
pub trait SimulatedStream: AsyncRead + AsyncWrite + Debug + Unpin + Send + Sync {
    /// Returns the address of this end.
    fn local_addr(&self) -> SocketAddr;

    /// Returns the address of the other end.
    fn peer_addr(&self) -> SocketAddr;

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

/// Returns true in a thread of a simulation. It has no other threads, and no work may block it.
pub fn is_simulated() -> bool {
    simulated().is_some()
}

pub(crate) fn simulated() -> Option<Arc<dyn SimulatedMachine>> {
    SIMULATED.with(|simulated| simulated.get().cloned())
}

/// Reports a promise before it is sent, so that a simulation can compare it with the disk. Frames
/// are encrypted, so its network cannot read them. Does nothing on a real machine.
pub fn promise(promise: Promise) {
    if let Some(machine) = simulated() {
        machine.promise(promise);
    }
}

/// Spawns a task of the thread that serves clients. A simulation has one thread for everything, so
/// it stops this task to simulate that thread in a call that never returns.
pub fn spawn_server_task(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let Some(machine) = simulated() else {
        return tokio::spawn(task);
    };
    tokio::spawn(async move {
        let mut task = pin!(task);
        poll_fn(|cx| match machine.is_server_blocked() {
            true => Poll::Pending,
            false => task.as_mut().poll(cx),
        })
        .await;
    })
}

/// Runs `work`, which waits for the disk, where it does not hold up the runtime.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match simulated() {
        None => tokio::task::spawn_blocking(work),
        Some(machine) => tokio::spawn(async move {
            tokio::time::sleep(machine.disk_time()).await;
            work()
        }),
    }
}
