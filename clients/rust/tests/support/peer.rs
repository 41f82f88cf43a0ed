//! The server's end of one connection, controlled by a test. The tests over real sockets and those
//! in memory share it.

#![allow(dead_code, reason = "each user of this file uses a part of it")]

use std::future::Future;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use wire::envelope::decode_request;
use wire::{
    Acquire, AuthToken, DIGEST_BYTES, Decode, Envelope, Level, Nonce, Release, Reply, Request,
    Token, encode_reply, verify,
};

/// The time limit for all that must happen.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Awaits what must happen, and panics if it takes too long.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(TIMEOUT, future).await;
    result.unwrap_or_else(|_| panic!("{what} did not happen in time"))
}

pub(crate) struct Peer<S> {
    stream: S,
    buffer: Vec<u8>,
    offered: Level,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Peer<S> {
    /// Does the handshake of a node that offers level 1.
    pub(crate) async fn handshake(stream: S) -> Self {
        let mut peer = Self::authenticate(stream).await;
        peer.offer(Level::One).await;
        peer
    }

    pub(crate) async fn expect_hello(&mut self) {
        let hello = soon("the hello", self.next_at(Level::Four)).await;
        assert_eq!(hello.map(|hello| hello.message), Some(Request::Hello));
    }

    /// Expects a hello and answers it.
    pub(crate) async fn offer(&mut self, level: Level) {
        self.expect_hello().await;
        self.say(Reply::Level(level)).await;
    }

    /// Returns the next request, which the offered level must allow. It skips pings, and answers a
    /// repeated hello itself.
    pub(crate) async fn request(&mut self) -> Request {
        let request = soon("a request", self.next()).await;
        request.expect("the client closed the connection")
    }

    /// Does the same without a time limit. Returns `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<Request> {
        loop {
            match self.next_at(self.offered).await?.message {
                Request::Hello => self.say(Reply::Level(self.offered)).await,
                Request::Ping => {}
                request => return Some(request),
            }
        }
    }

    /// Returns the very next request, as a server of this level decodes it.
    pub(crate) async fn next_at(&mut self, level: Level) -> Option<Envelope<Request>> {
        loop {
            match decode_request(&self.buffer, level) {
                Decode::Complete(request, consumed) => {
                    self.buffer.drain(..consumed);
                    return Some(request);
                }
                Decode::Incomplete(_) => {}
                Decode::Refused(reason) => panic!("the client sent {reason}"),
            }
            if self.stream.read_buf(&mut self.buffer).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// Challenges the client and checks its digest.
    pub(crate) async fn authenticate(mut stream: S) -> Self {
        let nonce = Nonce::from_random([1, 2, 3, 4, 5, 6]);
        stream.write_all(&nonce.challenge()).await.unwrap();
        let mut line = [0; DIGEST_BYTES + 1];
        soon("the digest", stream.read_exact(&mut line))
            .await
            .unwrap();
        assert!(verify(
            &line[..DIGEST_BYTES],
            &nonce,
            &[AuthToken::new("secret")]
        ));
        Self {
            stream,
            buffer: Vec::new(),
            offered: Level::One,
        }
    }

    pub(crate) async fn acquire(&mut self) -> Acquire {
        match self.request().await {
            Request::Acquire(acquire) => acquire,
            other => panic!("expected an acquire, got {other:?}"),
        }
    }

    pub(crate) async fn release(&mut self) -> Release {
        match self.request().await {
            Request::Release(release) => release,
            other => panic!("expected a release, got {other:?}"),
        }
    }

    /// Expects the client to close the connection, and to send only probes before that.
    pub(crate) async fn closed(&mut self) {
        loop {
            match soon("the end of the connection", self.next()).await {
                None => return,
                Some(Request::Release(probe)) if probe.token == Token::new(0) => {}
                Some(other) => panic!("expected the end of the connection, got {other:?}"),
            }
        }
    }

    pub(crate) async fn raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
        self.stream.flush().await.unwrap();
    }

    pub(crate) async fn say(&mut self, reply: Reply) {
        if let Reply::Level(level) = reply {
            self.offered = level;
        }
        self.raw(&bytes_of(&reply)).await;
    }

    pub(crate) async fn grant(&mut self, token: u64, acquire: &Acquire) {
        self.say(granted(token, acquire)).await;
    }

    pub(crate) async fn time_out(&mut self, acquire: &Acquire) {
        self.say(Reply::TimedOut {
            owner: acquire.owner,
            key: acquire.key.clone(),
        })
        .await;
    }

    pub(crate) async fn released(&mut self, release: &Release) {
        self.say(Reply::Released {
            token: release.token,
            key: release.key.clone(),
        })
        .await;
    }

    pub(crate) async fn not_current(&mut self, release: &Release) {
        self.say(Reply::NotCurrent {
            token: release.token,
            key: release.key.clone(),
        })
        .await;
    }

    /// Expects a probe and answers it.
    pub(crate) async fn expect_probe(&mut self) {
        let probe = self.release().await;
        assert_eq!(probe.token, Token::new(0));
        self.not_current(&probe).await;
    }

    /// Expects a release of this token and answers it with `R`.
    pub(crate) async fn expect_release(&mut self, token: u64) {
        let release = self.release().await;
        assert_eq!(release.token, Token::new(token));
        self.released(&release).await;
    }
}

pub(crate) fn bytes_of(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_reply(reply, &mut bytes);
    bytes
}

/// Returns the reply that grants `acquire`.
pub(crate) fn granted(token: u64, acquire: &Acquire) -> Reply {
    Reply::Granted {
        token: Token::new(token),
        owner: acquire.owner,
        key: acquire.key.clone(),
    }
}
