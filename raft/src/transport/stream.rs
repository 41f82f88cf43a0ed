//! The bytes of a connection between nodes, with or without TLS.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use rustls::pki_types::CertificateDer;
use support::net::TcpStream;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio_rustls::TlsStream;

/// The label for [`PeerStream::exporter`]. Each use of a TLS session's exported bytes has its own
/// label. RFC 5705 allows labels that start with `EXPERIMENTAL` without registration.
const EXPORTER_LABEL: &[u8] = b"EXPERIMENTAL ticketing peer";

/// The stream under a connection.
#[derive(Debug)]
pub(super) enum PeerStream {
    Plain(TcpStream),
    /// Its TLS handshake is complete.
    Tls(Box<TlsStream<TcpStream>>),
}

impl PeerStream {
    pub(super) fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Self::Plain(stream) => Pin::new(stream),
            Self::Tls(stream) => Pin::new(stream),
        }
    }

    /// Appends what has arrived to `buffer`. Returns the number of bytes; 0 is the end.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        // `read_buf` loses nothing when it is dropped while pending.
        let read = match self {
            Self::Plain(stream) => return pin!(stream.read_buf(buffer)).poll(cx),
            Self::Tls(stream) => ready!(pin!(stream.read_buf(buffer)).poll(cx)),
        };
        Poll::Ready(match read {
            // Nodes close their sockets without TLS's `close_notify`. The framing detects a
            // truncated stream anyway.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            read => read,
        })
    }

    /// Returns true if there is nothing to write or read, not even the end of the stream. After a
    /// result of false the stream must be dropped, because the check may have consumed a byte.
    pub(super) fn is_idle(&self) -> bool {
        // TLS has buffers of its own. `wants_read` means that no decrypted bytes are waiting, and
        // `wants_write` that some bytes are still unsent.
        let (socket, is_drained) = match self {
            Self::Plain(socket) => (socket, true),
            Self::Tls(stream) => {
                let (socket, session) = stream.get_ref();
                (socket, session.wants_read() && !session.wants_write())
            }
        };
        // `WouldBlock` means that the socket is open and empty. Data, the end of the stream and
        // other errors all make it unfit for reuse.
        let unread = socket.try_read(&mut [0; 1]);
        is_drained && unread.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Returns the peer's certificate, whose chain TLS has checked; `None` without TLS.
    pub(super) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => stream.get_ref().1.peer_certificates()?.first(),
        }
    }

    /// Returns bytes that only the two ends of this TLS session know; `None` without TLS.
    ///
    /// The handshake mixes them into its proofs of the cluster's secret. So a man in the middle
    /// cannot take a proof from one TLS session and use it in another.
    pub(super) fn exporter(&self) -> Option<[u8; 32]> {
        let Self::Tls(stream) = self else {
            return None;
        };
        let (out, label) = ([0; 32], EXPORTER_LABEL);
        let exported = match &**stream {
            TlsStream::Client(end) => end.get_ref().1.export_keying_material(out, label, None),
            TlsStream::Server(end) => end.get_ref().1.export_keying_material(out, label, None),
        };
        Some(exported.expect("the TLS handshake is complete"))
    }
}
