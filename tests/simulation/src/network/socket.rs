//! The ends of connections that processes have in their hands. Dropping one closes it, also when
//! its process is killed.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use client::MemoryStream;
use support::machine::{SimulatedListener, SimulatedStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::state::SharedState;

/// One end of a connection.
pub(super) struct Stream {
    network: SharedState,
    connection: u64,
    end: usize,
    local: SocketAddr,
    peer: SocketAddr,
}

impl Stream {
    fn new(network: SharedState, connection: u64, end: usize) -> Self {
        let (local, peer) = network.lock().addresses(connection, end);
        Self {
            network,
            connection,
            end,
            local,
            peer,
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.network.lock().close(self.connection, self.end);
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.local, self.peer)
    }
}

impl SimulatedStream for Stream {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    fn set_dead_peer_timeout(&self, timeout: Option<Duration>) {
        let mut state = self.network.lock();
        state.set_dead_peer_timeout(self.connection, self.end, timeout);
    }

    fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self
            .network
            .lock()
            .read(self.connection, self.end, buffer, None);
        match read {
            Poll::Ready(read) => read,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl MemoryStream for Stream {
    fn set_reset_on_close(&mut self, resets: bool) {
        let mut state = self.network.lock();
        state.set_reset_on_close(self.connection, self.end, resets);
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.initialize_unfilled();
        let mut state = self.network.lock();
        let read = state.read(self.connection, self.end, room, Some(cx));
        read.map_ok(|count| buffer.advance(count))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.network.lock();
        state.write(self.connection, self.end, bytes, cx)
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.lock().shut_down(self.connection, self.end);
        Poll::Ready(Ok(()))
    }
}

/// A port that takes connections.
pub(super) struct Listener {
    network: SharedState,
    address: SocketAddr,
}

impl Listener {
    pub(super) fn new(network: SharedState, address: SocketAddr) -> Self {
        Self { network, address }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.network.lock().stop_listening(self.address);
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)
    }
}

impl SimulatedListener for Listener {
    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<(Box<dyn SimulatedStream>, SocketAddr)> {
        let accepted = self.network.lock().accept(self.address, cx);
        accepted.map(|connection| {
            let stream = Stream::new(self.network.clone(), connection, 1);
            let peer = stream.peer;
            let stream: Box<dyn SimulatedStream> = Box::new(stream);
            (stream, peer)
        })
    }
}

/// A connection that is being made. Dropping it gives it up.
pub(super) struct Dialling {
    network: SharedState,
    id: u64,
}

impl Dialling {
    pub(super) fn new(network: SharedState, id: u64) -> Self {
        Self { network, id }
    }
}

impl Future for Dialling {
    type Output = io::Result<Stream>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        let dialled = self.network.lock().dialled(self.id, cx);
        dialled.map_ok(|connection| Stream::new(self.network.clone(), connection, 0))
    }
}

impl Drop for Dialling {
    fn drop(&mut self) {
        self.network.lock().stop_dialling(self.id);
    }
}
