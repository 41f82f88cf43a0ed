//! TCP sockets, from tokio or from a simulation; see [`crate::machine`].

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[cfg(feature = "simulation")]
use crate::machine::{self, SimulatedListener, SimulatedStream};

/// A connection.
#[derive(Debug)]
#[non_exhaustive]
pub enum TcpStream {
    /// One of the operating system.
    System(tokio::net::TcpStream),
    /// One of a simulation.
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn SimulatedStream>),
}

impl From<tokio::net::TcpStream> for TcpStream {
    fn from(stream: tokio::net::TcpStream) -> Self {
        Self::System(stream)
    }
}

impl TcpStream {
    /// Connects to `address`.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        #[cfg(feature = "simulation")]
        if let Some(machine) = machine::simulated() {
            return machine.connect(address).await.map(Self::Simulated);
        }
        Ok(tokio::net::TcpStream::connect(address).await?.into())
    }

    /// Returns the address of this end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(stream) => stream.local_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Ok(stream.local_addr()),
        }
    }

    /// Returns the address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(stream) => stream.peer_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Ok(stream.peer_addr()),
        }
    }

    /// Has the kernel send small writes at once and probe a quiet peer. A simulated connection
    /// always does.
    pub fn set_options(&self, keepalive: &TcpKeepalive) -> io::Result<()> {
        match self {
            Self::System(stream) => {
                stream.set_nodelay(true)?;
                SockRef::from(stream).set_tcp_keepalive(keepalive)
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Changes when the kernel probes a quiet peer. If the peer has been quiet for the idle time
    /// already, Linux probes it at once.
    pub fn set_keepalive(&self, keepalive: &TcpKeepalive) -> io::Result<()> {
        match self {
            Self::System(stream) => SockRef::from(stream).set_tcp_keepalive(keepalive),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Makes the connection fail once the peer's host has acknowledged neither probes nor data for
    /// `timeout` (`TCP_USER_TIMEOUT`). `None` restores the system's default, and is the only
    /// behaviour outside Linux.
    #[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
    pub fn set_dead_peer_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        match self {
            #[cfg(target_os = "linux")]
            Self::System(stream) => SockRef::from(stream).set_tcp_user_timeout(timeout),
            #[cfg(not(target_os = "linux"))]
            Self::System(_) => Ok(()),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => {
                stream.set_dead_peer_timeout(timeout);
                Ok(())
            }
        }
    }

    /// Makes writes wait while the kernel has `bytes` that it could not send yet
    /// (`TCP_NOTSENT_LOWAT`). Does nothing outside Linux.
    #[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
    pub fn limit_unsent(&self, bytes: u32) -> io::Result<()> {
        match self {
            #[cfg(target_os = "linux")]
            Self::System(stream) => SockRef::from(stream).set_tcp_notsent_lowat(bytes),
            #[cfg(not(target_os = "linux"))]
            Self::System(_) => Ok(()),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Reads what has arrived. Fails with [`io::ErrorKind::WouldBlock`] if nothing has.
    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::System(stream) => stream.try_read(buffer),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.try_read(buffer),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(stream) => Pin::new(stream).poll_read(cx, buffer),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::System(stream) => Pin::new(stream).poll_write(cx, bytes),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::System(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::System(stream) => stream.is_write_vectored(),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(stream) => Pin::new(stream).poll_flush(cx),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(stream) => Pin::new(stream).poll_shutdown(cx),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// A port that takes connections.
#[derive(Debug)]
#[non_exhaustive]
pub enum TcpListener {
    /// One of the operating system.
    System(tokio::net::TcpListener),
    /// One of a simulation.
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn SimulatedListener>),
}

impl From<tokio::net::TcpListener> for TcpListener {
    fn from(listener: tokio::net::TcpListener) -> Self {
        Self::System(listener)
    }
}

impl TcpListener {
    /// Returns its address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(listener) => listener.local_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    /// Waits for the next connection. A call that is dropped loses none.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::System(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((stream.into(), from))
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(listener) => {
                let (stream, from) = std::future::poll_fn(|cx| listener.poll_accept(cx)).await;
                Ok((TcpStream::Simulated(stream), from))
            }
        }
    }
}

/// A port that is bound, and belongs to no runtime yet.
#[derive(Debug)]
#[non_exhaustive]
pub enum BoundPort {
    /// One of the operating system.
    System(std::net::TcpListener),
    /// One of a simulation.
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn SimulatedListener>),
}

impl From<std::net::TcpListener> for BoundPort {
    fn from(listener: std::net::TcpListener) -> Self {
        Self::System(listener)
    }
}

impl BoundPort {
    /// Takes connections in the current runtime.
    pub fn listen(self) -> io::Result<TcpListener> {
        match self {
            Self::System(listener) => {
                listener.set_nonblocking(true)?;
                Ok(tokio::net::TcpListener::from_std(listener)?.into())
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(listener) => Ok(TcpListener::Simulated(listener)),
        }
    }
}
