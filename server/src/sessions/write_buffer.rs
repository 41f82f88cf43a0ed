//! The replies that a session is writing, and the grants among them.
//!
//! # Grants that did not reach the client
//!
//! When a session ends, the server releases the grants that it could not write. That is safe only
//! if the client cannot have read them, so when in doubt, a grant counts as delivered. On a plain
//! socket, a reply may have reached the client once the socket has accepted its last byte. With
//! TLS, a client cannot read a record until it has the record's last byte, and each write is one
//! record ([`ACCEPTED_BYTES_MAX`]). So no reply of a write reaches the client before the write is
//! flushed. To keep that true, the session shuts down the raw socket
//! ([`shut_down`](super::stream::shut_down)) before it asks for the undelivered grants.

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

// A longer reply has a write of its own.
const _: () = assert!(REPLIES_PER_WRITE_MAX * SHORT_REPLY_BYTES_MAX <= ACCEPTED_BYTES_MAX);

/// The replies of one write.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    bytes: Vec<u8>,
    /// The number of `bytes` that the stream has accepted.
    accepted: usize,
    /// The number of replies in `bytes`.
    replies: usize,
    /// The grants among them, each with the end of its frame in `bytes`.
    grants: Vec<(usize, Key, Token)>,
    /// A long list of holders, and how many bytes of its shared frames have been copied to `bytes`.
    /// Copying one piece at a time also keeps a TLS stream's buffer small.
    list: Option<(Arc<Holders>, usize)>,
    /// A long list was flushed, and the driver was not told yet.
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

    /// Adds a lone newline, unless a write is in progress.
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
            self.copy_from_list();
        }
        self.has_written_list |= self.list.take().is_some();
        self.replies = 0;
        Poll::Ready(Ok(()))
    }

    /// Counts all accepted bytes as delivered, because the stream may have written them when it
    /// failed.
    pub(super) fn assume_accepted_reached(&mut self) {
        self.grants.retain(|(end, ..)| *end > self.accepted);
    }

    /// Returns the grants that certainly did not reach the client. They never will, because the
    /// socket is closed.
    pub(super) fn into_undelivered<T: ClientStream>(self) -> impl Iterator<Item = (Key, Token)> {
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
