//! A connection ends with a reset if an acquire or a release by name on it has no answer, and
//! otherwise in order.

use std::io::ErrorKind::{self, ConnectionReset};
use std::time::Duration;

use ticketing_client::{Client, Tls};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::runtime::Runtime;
use wire::{Level, Reply, Request, Token};

use super::peer::{Peer, soon};
use super::{acceptor, listener};

/// The first request that the server does not answer.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Unanswered {
    /// The acquire waits for this answer, and is never sent.
    Hello,
    Acquire,
    Release,
    ReleaseByName,
    /// An ordinary release, after a release by name that was answered.
    LaterRelease,
}

impl Unanswered {
    fn is_by_name(self) -> bool {
        matches!(self, Self::ReleaseByName | Self::LaterRelease)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    /// The client's tasks are dropped, without a chance to end their sessions.
    ProgramExits,
    /// The caller is gone, and the client gives the connection up by itself.
    CallIsDropped,
}

async fn serve_until(stream: impl AsyncRead + AsyncWrite + Unpin, unanswered: Unanswered) {
    if unanswered == Unanswered::Hello {
        Peer::authenticate(stream).await.expect_hello().await;
        return;
    }
    if unanswered.is_by_name() {
        return serve_release_by_name(Peer::authenticate(stream).await, unanswered).await;
    }
    let mut peer = Peer::handshake(stream).await;
    let acquire = peer.acquire().await;
    if unanswered == Unanswered::Release {
        peer.grant(1, &acquire).await;
        peer.release().await;
    }
}

async fn serve_release_by_name(
    mut peer: Peer<impl AsyncRead + AsyncWrite + Unpin>,
    unanswered: Unanswered,
) {
    peer.offer(Level::Four).await;
    let Request::Stick(look_up) = peer.request().await else {
        panic!("expected a look-up");
    };
    peer.say(Reply::Sticky {
        owner: look_up.owner,
        token: Token::new(1),
        left_ms: 1000,
        durable: true,
        key: look_up.key,
    })
    .await;
    let Request::Unstick(release) = peer.request().await else {
        panic!("expected a release by name");
    };
    if unanswered == Unanswered::LaterRelease {
        let (owner, key) = (release.owner, release.key);
        peer.say(Reply::Withdrawn {
            owner,
            released: true,
            key,
        })
        .await;
        peer.release().await;
    }
}

/// Returns the error with which the server's socket ends, if any.
async fn error_at_end(has_tls: bool, unanswered: Unanswered, ending: Ending) -> Option<ErrorKind> {
    let ((listener, address), (acceptor, pem)) = (listener().await, acceptor());
    let mut builder = Client::builder().addresses([address]).token("secret");
    if has_tls {
        builder = builder.tls(Tls::from_pem(pem).unwrap());
    }
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    let program = std::thread::spawn(move || {
        runtime().block_on(async {
            let client = builder.build().unwrap();
            let call = client.lock("k", Duration::ZERO);
            let work = async {
                if unanswered.is_by_name() {
                    let _ = client.release_sticky("k", "me", None).await?;
                    return client.release("k", Token::new(2)).await;
                }
                call.wait(Duration::from_secs(60)).await?.release().await
            };
            tokio::select! {
                biased;
                _ = stopped => {}
                ended = work => panic!("the call ended without an answer: {ended:?}"),
            }
            if ending == Ending::CallIsDropped {
                let _ = finished.await;
            }
        });
    });
    let (mut tcp, _) = soon("a dial", listener.accept()).await.unwrap();
    match has_tls {
        true => serve_until(acceptor.accept(&mut tcp).await.unwrap(), unanswered).await,
        false => serve_until(&mut tcp, unanswered).await,
    }
    drop(stop);
    let read = soon("the end", tcp.read_to_end(&mut Vec::new())).await;
    drop(finish);
    program.join().unwrap();
    read.err().map(|error| error.kind())
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

#[tokio::test]
async fn only_an_unanswered_acquire_or_release_by_name_makes_a_close_reset_the_connection() {
    use Ending::{CallIsDropped, ProgramExits};
    for has_tls in [false, true] {
        for (unanswered, ending, expected) in [
            (Unanswered::Acquire, ProgramExits, Some(ConnectionReset)),
            (Unanswered::Acquire, CallIsDropped, Some(ConnectionReset)),
            (
                Unanswered::ReleaseByName,
                ProgramExits,
                Some(ConnectionReset),
            ),
            (Unanswered::LaterRelease, ProgramExits, None),
            (Unanswered::Hello, ProgramExits, None),
            (Unanswered::Release, ProgramExits, None),
        ] {
            let error = error_at_end(has_tls, unanswered, ending).await;
            assert_eq!(error, expected, "{unanswered:?}, {ending:?}, TLS {has_tls}");
        }
    }
}
