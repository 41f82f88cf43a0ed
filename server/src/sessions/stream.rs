//! The byte stream of a client's connection, plain or TLS.
//!
//! Beyond reading and writing, a session must know how many bytes the socket took, which accepted
//! bytes may have reached the client, and how to close without sending another byte.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use support::net::TcpStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::server::TlsStream;

/// Most bytes that are given to the stream between two flushes. A TLS record holds them all, so the
/// client can read either all of them or none.
pub(super) const ACCEPTED_BYTES_MAX: usize = 16_384;

/// How long the input of a closed connection is still discarded. Closing with unread input would
/// reset the connection, and the last reply could be lost with it.
pub(super) const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// See [`limit_unsent`].
const UNSENT_BYTES_MAX: u32 = 32 * 1024;

/// Bytes that are discarded at a time.
const DISCARD_BYTES: usize = 4096;

/// A connection as the operating system gives it, or a pipe in tests.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Returns the TCP connection under it; `None` for a pipe.
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

impl Socket for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl<S: Socket> Socket for TlsStream<S> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.get_ref().0.tcp()
    }
}

impl<S: Socket> Socket for CountingSocket<S> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.socket.tcp()
    }
}

#[cfg(test)]
impl Socket for tokio::io::DuplexStream {}

/// The byte stream of a client's connection; see the [module](self).
pub(super) trait ClientStream: Socket {
    /// The socket under it.
    type Raw: Socket;

    /// True if bytes reach the client only when all accepted ones are flushed. If false, each
    /// accepted byte may have reached it.
    const REACHES_WHEN_FLUSHED: bool;

    /// Returns the number of bytes that the socket has taken so far.
    fn bytes_taken(&self) -> u64;

    /// Returns the socket.
    fn raw(&mut self) -> &mut Self::Raw;
}

/// A socket that counts the bytes it takes.
#[derive(Debug)]
pub(super) struct CountingSocket<S> {
    socket: S,
    taken: u64,
}

impl<S> CountingSocket<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, taken: 0 }
    }
}

impl<S: Socket> ClientStream for CountingSocket<S> {
    type Raw = S;

    const REACHES_WHEN_FLUSHED: bool = false;

    fn bytes_taken(&self) -> u64 {
        self.taken
    }

    fn raw(&mut self) -> &mut S {
        &mut self.socket
    }
}

impl<S: Socket> ClientStream for TlsStream<CountingSocket<S>> {
    type Raw = S;

    const REACHES_WHEN_FLUSHED: bool = true;

    fn bytes_taken(&self) -> u64 {
        self.get_ref().0.taken
    }

    fn raw(&mut self) -> &mut S {
        &mut self.get_mut().0.socket
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountingSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountingSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let taken = ready!(Pin::new(&mut self.socket).poll_write(cx, buf))?;
        self.taken += taken as u64;
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Bounds what the kernel buffers for a connection that may receive long lists of holders. For a
/// client that does not read, that would be megabytes, which count against a memory cap.
pub(crate) fn limit_unsent(socket: &dyn Socket) {
    if let Some(Err(error)) = socket.tcp().map(|tcp| tcp.limit_unsent(UNSENT_BYTES_MAX)) {
        tracing::debug!("cannot limit a connection's unsent bytes: {error}");
    }
}

/// Tells the client that nothing more comes. Without `flushed`, bytes that were accepted and have
/// not reached the socket never will, so the grants among them are known not to reach the client.
pub(super) async fn shut_down<T: ClientStream>(stream: &mut T, flushed: bool) {
    let until = Instant::now() + DISCARD_TIMEOUT;
    let closed = async {
        if flushed {
            stream.shutdown().await
        } else {
            stream.raw().shutdown().await
        }
    };
    // A client that is gone, or that takes no byte, can't be told.
    let _ = timeout_at(until, closed).await;
}

/// Discards input, for a bounded time, until the client has closed its side.
pub(crate) async fn discard<R: AsyncRead + Unpin>(raw: &mut R) {
    // On the heap, else it would be a part of every connection's task.
    let mut bytes = vec![0; DISCARD_BYTES];
    // One timeout for all reads. One for each would never expire while there is input.
    let closed = async { while let Ok(1..) = raw.read(&mut bytes).await {} };
    let _ = timeout(DISCARD_TIMEOUT, closed).await;
}
