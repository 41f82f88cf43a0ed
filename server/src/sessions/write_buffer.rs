//! The replies that a session is writing, and the grants among them.
//!
//! # Grants that did not reach the client
//!
//! When a session ends, the server releases the grants that it could not write. Releasing a grant
//! that the client has read would give the key two holders. So when in doubt, a grant counts as
//! delivered. The rule depends on the stream:
//!
//! - *A plain socket.* A reply may have reached the client once the socket has accepted its last
//!   byte.
//! - *TLS* encrypts data in units called records, and a client can decrypt a record only when it
//!   has all of it. Each write here is small enough to be one record ([`ACCEPTED_BYTES_MAX`]). So
//!   until the write has been flushed, the client can read none of its replies.
//!
//! Closing a TLS stream in the ordinary way would send the rest of an unflushed record, and deliver
//! its grants after all. So the session [shuts down](super::stream::shut_down) the raw socket
//! instead, and only then asks this buffer for the undelivered grants.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use engine::coordinator::is_long_list;
use wire::envelope::encode_reply;
use wire::{Envelope, Holders, Key, Reply, Token, encode_holders_head};

use super::stream::{ACCEPTED_BYTES_MAX, ClientStream};
use crate::driver::SHORT_REPLY_BYTES_MAX;

/// The maximum number of replies in one write.
pub(super) const REPLIES_PER_WRITE_MAX: usize = 64;

// A full write of short replies must fit into one TLS record. A reply that is longer than
// `SHORT_REPLY_BYTES_MAX` does not count here, because the outbox hands it over alone.
const _: () = assert!(REPLIES_PER_WRITE_MAX * SHORT_REPLY_BYTES_MAX <= ACCEPTED_BYTES_MAX);

/// The replies of one write.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    bytes: Vec<u8>,
    /// The number of `bytes` that the stream has accepted.
    accepted: usize,
    /// The number of replies in `bytes`.
    replies: usize,
    /// The grants among those replies, each with the offset in `bytes` at which its frame ends.
    grants: Vec<(usize, Key, Token)>,
    /// The *long list* that is being written, and how many of its bytes have been copied to
    /// `bytes`.
    ///
    /// A long list is a watch's reply that names many holders. It is encoded once, and shared by
    /// all sessions that get it. Copying it one piece at a time keeps this buffer small, and a TLS
    /// stream's buffer too.
    list: Option<(Arc<Holders>, usize)>,
    /// True if a long list has been flushed, and the driver has not been told yet. The driver sends
    /// the next list only after that.
    has_written_list: bool,
}

impl WriteBuffer {
    /// Adds `reply` to the next write.
    pub(super) fn add(&mut self, reply: Envelope<Reply>) {
        match &reply.message {
            Reply::Holders {
                owner,
                holders,
                key,
            } if is_long_list(holders) => {
                encode_holders_head(*owner, holders, key, &mut self.bytes);
                self.list = Some((Arc::clone(holders), 0));
                self.copy_from_list();
            }
            _ => encode_reply(&reply, &mut self.bytes),
        }
        self.replies += 1;
        if let Some((key, token)) = reply.message.grant() {
            self.grants.push((self.bytes.len(), key.clone(), token));
        }
    }

    /// Adds the protocol's keep-alive, which is a lone newline, unless a write is in progress.
    pub(super) fn add_keep_alive(&mut self) {
        if self.bytes.is_empty() {
            self.bytes.push(b'\n');
        }
    }

    /// Returns the number of replies that are not written and flushed.
    pub(super) fn replies(&self) -> usize {
        self.replies
    }

    /// Returns true once for each long list that was written.
    pub(super) fn take_written_list(&mut self) -> bool {
        std::mem::take(&mut self.has_written_list)
    }

    /// Fills `bytes` with the next piece of the list, if there is one.
    fn copy_from_list(&mut self) {
        if let Some((holders, copied)) = &mut self.list {
            let rest = &holders.frames()[*copied..];
            let piece = &rest[..rest.len().min(ACCEPTED_BYTES_MAX - self.bytes.len())];
            self.bytes.reserve_exact(piece.len());
            self.bytes.extend_from_slice(piece);
            *copied += piece.len();
        }
    }

    /// Writes and flushes everything; ready when nothing is left.
    pub(super) fn poll_flush<T: ClientStream>(
        &mut self,
        stream: &mut T,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.bytes.is_empty() {
            while self.accepted < self.bytes.len() {
                let rest = &self.bytes[self.accepted..];
                match ready!(Pin::new(&mut *stream).poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.accepted += count,
                }
            }
            ready!(Pin::new(&mut *stream).poll_flush(cx))?;
            self.bytes.clear();
            self.grants.clear();
            self.accepted = 0;
            // A long list continues with its next piece, and the loop writes that too.
            self.copy_from_list();
        }
        self.has_written_list |= self.list.take().is_some();
        self.replies = 0;
        Poll::Ready(Ok(()))
    }

    /// Counts as delivered every grant whose bytes the stream has accepted. Call this when a read
    /// has failed: a TLS stream then tries to send an alert, and with it the bytes that it had
    /// buffered.
    pub(super) fn assume_accepted_reached(&mut self) {
        self.grants.retain(|(end, ..)| *end > self.accepted);
    }

    /// Returns the grants that certainly did not reach the client. The caller must have shut down
    /// the socket, so that they cannot reach it later either.
    pub(super) fn into_undelivered<T: ClientStream>(self) -> impl Iterator<Item = (Key, Token)> {
        // `reached` is how many of `bytes` the client may have read. With TLS it is 0: a finished
        // flush would have emptied `grants`, so any grants that remain are in an incomplete record.
        let reached = if T::REACHES_WHEN_FLUSHED {
            0
        } else {
            self.accepted
        };
        self.grants
            .into_iter()
            .filter(move |(end, ..)| *end > reached)
            .map(|(_, key, token)| (key, token))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, duplex};

    use super::*;
    use crate::sessions::stream::CountingSocket;

    fn grant(number: u64) -> Reply {
        let key = format!("key-{number}").parse().unwrap();
        Reply::Granted {
            token: Token::new(number),
            owner: wire::Owner(1),
            key,
        }
    }

    fn tokens(undelivered: impl Iterator<Item = (Key, Token)>) -> Vec<u64> {
        undelivered.map(|(_, token)| token.get()).collect()
    }

    /// A stream that behaves like TLS over a socket that takes nothing.
    struct StuckTls;

    impl AsyncRead for StuckTls {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for StuckTls {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl crate::sessions::Socket for StuckTls {}

    impl ClientStream for StuckTls {
        type Raw = Self;

        const REACHES_WHEN_FLUSHED: bool = true;

        fn bytes_taken(&self) -> u64 {
            0
        }

        fn raw(&mut self) -> &mut Self {
            self
        }
    }

    /// Writes three grants to `stream`, as far as it takes them.
    fn write<T: ClientStream>(stream: &mut T) -> (WriteBuffer, Poll<io::Result<()>>) {
        let mut buffer = WriteBuffer::default();
        (1..=3).for_each(|number| buffer.add(grant(number).into()));
        assert_eq!(buffer.replies(), 3);
        let flushed = buffer.poll_flush(stream, &mut Context::from_waker(Waker::noop()));
        (buffer, flushed)
    }

    #[tokio::test]
    async fn on_a_plain_socket_a_grant_has_reached_the_client_with_its_last_byte() {
        let frame_bytes = 1 + 16 + "key-1".len() + 1;
        for (room, undelivered) in [
            (frame_bytes - 1, vec![1, 2, 3]),
            (frame_bytes, vec![2, 3]),
            (2 * frame_bytes - 1, vec![2, 3]),
            (3 * frame_bytes, vec![]),
        ] {
            let (server, _client) = duplex(room);
            let (buffer, flushed) = write(&mut CountingSocket::new(server));
            assert_eq!(flushed.is_ready(), undelivered.is_empty());
            let told = buffer.into_undelivered::<CountingSocket<tokio::io::DuplexStream>>();
            assert_eq!(tokens(told), undelivered);
        }
    }

    #[test]
    fn under_tls_no_grant_of_a_write_reaches_the_client_before_it_is_flushed() {
        let (buffer, flushed) = write(&mut StuckTls);
        assert!(flushed.is_pending());
        assert_eq!(tokens(buffer.into_undelivered::<StuckTls>()), [1, 2, 3]);
    }

    #[test]
    fn after_a_doubtful_failure_what_was_accepted_counts_as_read() {
        let (mut buffer, _) = write(&mut StuckTls);
        buffer.assume_accepted_reached();
        assert_eq!(tokens(buffer.into_undelivered::<StuckTls>()), [0; 0]);
    }
}
