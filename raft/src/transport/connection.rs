//! Sends and receives frames on one TCP connection.
//!
//! A connection has no task or lock of its own, and is polled by the task that owns it. Everything
//! that is queued goes out in one write, and everything that has arrived comes in with one read. So
//! a burst of requests costs two system calls, and no handoff between tasks.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use socket2::TcpKeepalive;
use support::net::TcpStream;
use tokio::io::AsyncReadExt;

use super::error::{Error, Refusal};
use super::frame::{
    FRAME_BYTES_MAX, FrameDecoder, FrameTooLong, HANDSHAKE_FRAME_BYTES_MAX, write_frame,
};
use super::seal::{Seal, TAG_BYTES};
use super::stream::PeerStream;
use super::tls::{self, PeerTls};

/// The idle time before the kernel probes the peer, and the interval between probes. This is for
/// idle connections, because requests have their own timeouts.
const KEEPALIVE: Duration = Duration::from_secs(1);

/// A write buffer that grew beyond this many bytes is freed when it is empty.
const WRITE_BUFFER_KEPT_BYTES_MAX: usize = 256 * 1024;

/// One connection to a peer.
#[derive(Debug)]
pub(super) struct Connection {
    stream: PeerStream,
    decoder: FrameDecoder,
    /// Encrypts and authenticates, or *seals*, each frame. `None` until the handshake has
    /// succeeded.
    seal: Option<Seal>,
    write_buffer: Vec<u8>,
    /// The number of bytes of `write_buffer` that have been written.
    written: usize,
}

impl Connection {
    /// Starts a connection on a socket that this node has dialled to `address`. If `tls` is given,
    /// runs the TLS handshake first.
    pub(super) async fn dialled(
        socket: TcpStream,
        address: &str,
        tls: Option<&PeerTls>,
    ) -> Result<Self, Error> {
        set_options(&socket)?;
        Ok(Self::new(match tls {
            Some(tls) => PeerStream::Tls(Box::new(Box::pin(tls.connect(address, socket)).await?)),
            None => PeerStream::Plain(socket),
        }))
    }

    /// Starts a connection on an accepted socket, with TLS if the dialer starts a TLS handshake. No
    /// buffer is allocated until the first byte arrives.
    pub(super) async fn accepted(
        mut socket: TcpStream,
        tls: Option<&PeerTls>,
    ) -> Result<Self, Error> {
        set_options(&socket)?;
        let first = socket.read_u8().await?;
        if first != tls::FIRST_BYTE {
            let mut connection = Self::new(PeerStream::Plain(socket));
            // The byte that was just read is the start of the first frame.
            connection.decoder.read_buffer().extend([first]);
            return Ok(connection);
        }
        // The dialer has started TLS, so refuse it if this node has TLS off.
        match Box::pin(tls.ok_or(Refusal::TlsOff)?.accept(socket)).await {
            Ok(stream) => Ok(Self::new(PeerStream::Tls(Box::new(stream)))),
            // rustls reports its own errors, such as a refused certificate, as `InvalidData`.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(Error::Tls(error)),
            Err(error) => Err(Error::Lost(error)),
        }
    }

    fn new(stream: PeerStream) -> Self {
        Self {
            stream,
            decoder: FrameDecoder::new(HANDSHAKE_FRAME_BYTES_MAX),
            seal: None,
            write_buffer: Vec::new(),
            written: 0,
        }
    }

    /// Returns the stream, which knows the peer's certificate.
    pub(super) fn stream(&self) -> &PeerStream {
        &self.stream
    }

    /// Seals all further frames, and allows larger ones. Call this once the peer has proved that it
    /// knows the secret.
    pub(super) fn set_authenticated(&mut self, seal: Seal) {
        self.seal = Some(seal);
        self.decoder
            .set_frame_bytes_max(FRAME_BYTES_MAX + TAG_BYTES);
    }

    /// Queues one frame. It is sent by the next flush.
    pub(super) fn queue(
        &mut self,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        // Before authentication, frames are sent as they are, and must be small.
        let Some(seal) = &mut self.seal else {
            return write_frame(&mut self.write_buffer, HANDSHAKE_FRAME_BYTES_MAX, encode);
        };
        // Sealing appends an authentication tag to the frame.
        let sealed_bytes_max = FRAME_BYTES_MAX + TAG_BYTES;
        write_frame(&mut self.write_buffer, sealed_bytes_max, |out| {
            let start = out.len();
            encode(out)?;
            let length = out.len() - start;
            // Check the length before sealing, because a frame that is sealed must also be sent.
            // Both sides count the sealed frames, and a frame is valid only at its own number.
            // After a skipped number, the peer would reject every frame.
            if length > FRAME_BYTES_MAX {
                let max = FRAME_BYTES_MAX;
                return Err(FrameTooLong { length, max }.into());
            }
            seal.close(out, start)
        })
    }

    /// Returns the number of bytes that are queued and not yet written.
    pub(super) fn queued_bytes(&self) -> usize {
        self.write_buffer.len() - self.written
    }

    /// Writes the queued frames. Ready when all are written.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        while self.queued_bytes() > 0 {
            let rest = &self.write_buffer[self.written..];
            match ready!(self.stream.writer().poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(Error::unexpected_end("nothing can be written"))),
                bytes => self.written += bytes,
            }
        }
        self.written = 0;
        self.write_buffer.clear();
        if self.write_buffer.capacity() > WRITE_BUFFER_KEPT_BYTES_MAX {
            self.write_buffer.shrink_to(0);
        }
        // TLS may have buffered bytes that the socket did not accept.
        self.stream.writer().poll_flush(cx).map_err(Error::Lost)
    }

    /// Reads the next frame. `None` if the peer closed the connection between two frames; an end
    /// inside a frame is an error.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Error>> {
        loop {
            if let Some(frame) = self.decoder.next()? {
                let content = match &mut self.seal {
                    Some(seal) => seal.open(frame)?,
                    None => frame.freeze(),
                };
                return Poll::Ready(Ok(Some(content)));
            }
            if ready!(self.stream.poll_read(cx, self.decoder.read_buffer()))? == 0 {
                return Poll::Ready(if self.decoder.is_between_frames() {
                    Ok(None)
                } else {
                    Err(Error::unexpected_end("inside a frame"))
                });
            }
        }
    }

    /// Queues one frame and writes all queued frames.
    pub(super) async fn send(
        &mut self,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.queue(encode)?;
        std::future::poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Waits for the next frame. `None` if the peer closed the connection between two frames.
    pub(super) async fn next_frame(&mut self) -> Result<Option<Bytes>, Error> {
        std::future::poll_fn(|cx| self.poll_frame(cx)).await
    }

    /// Waits for the next frame, and treats the end of the connection as an error.
    pub(super) async fn expect_frame(&mut self) -> Result<Bytes, Error> {
        self.next_frame()
            .await?
            .ok_or_else(|| Error::unexpected_end("before an answer"))
    }

    /// Sends bytes as they are, as a broken peer would.
    #[cfg(test)]
    pub(super) async fn send_raw(&mut self, bytes: &[u8]) {
        self.write_buffer.extend_from_slice(bytes);
        std::future::poll_fn(|cx| self.poll_flush(cx))
            .await
            .expect("the other side reads");
    }

    /// Returns true if nothing waits to be written or read and, as far as the kernel knows, the
    /// peer has not closed the connection. After a result of false the connection must be dropped,
    /// because the check may have consumed a byte.
    pub(super) fn is_idle(&self) -> bool {
        self.queued_bytes() == 0 && self.decoder.is_between_frames() && self.stream.is_idle()
    }
}

fn set_options(socket: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE);
    // Besides setting the keep-alive, this call disables Nagle's algorithm, because replies are
    // small and the peer is waiting for them.
    socket.set_options(&keepalive)
}
