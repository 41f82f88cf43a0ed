//! Requests of callers that were answered together.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::yield_now;
use wire::{Decode, Request, decode_request};

use super::*;
use crate::ReleaseOutcome;
use crate::call::request::RELEASE_TIMEOUT;

/// Reads once, and returns the requests that came.
async fn read_once(connection: &mut DuplexStream) -> Vec<Request> {
    let mut bytes = Vec::with_capacity(1024);
    let read = soon("requests", connection.read_buf(&mut bytes)).await;
    read.unwrap();
    let (mut rest, mut requests) = (&bytes[..], Vec::new());
    while let Decode::Complete(request, consumed) = decode_request(rest, wire::Level::One) {
        requests.push(request);
        rest = &rest[consumed..];
    }
    requests
}

#[tokio::test(start_paused = true)]
async fn callers_that_were_answered_together_share_their_next_write() {
    let mut server = Server::alone();
    let client = server.client();
    let mut connection = server.negotiated().await;
    client.wait_ready(ms(1000)).await.unwrap();
    for (key, works) in [("at-once", false), ("after-a-turn", true)] {
        let acquire = client.lock(key, ms(1000));
        tokio::spawn(async move {
            let ticket = acquire.await.unwrap();
            if works {
                yield_now().await;
            }
            ticket.release().await
        });
    }

    let mut grants = Vec::new();
    for (request, token) in read_once(&mut connection).await.iter().zip(1..) {
        let Request::Acquire(acquire) = request else {
            panic!("{request:?}");
        };
        grants.extend(bytes_of(&granted(token, acquire)));
    }
    connection.write_all(&grants).await.unwrap();
    let releases = read_once(&mut connection).await;
    assert!(
        matches!(releases[..], [Request::Release(_), Request::Release(_)]),
        "{releases:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_answer_counts_that_came_while_a_caller_kept_the_thread() {
    let (_server, client, mut peer) = connected().await;
    let released = tokio::spawn(ticket(&client, &mut peer, 1).await.release());
    let release = peer.release().await;
    let _other = ask(&client, "a", 5000);
    let first = peer.acquire().await;
    let acquire = client.lock("b", ms(1000));
    let _caller = tokio::spawn(async move {
        let grant_both = async {
            let grants = [granted(2, &first), granted(3, &peer.acquire().await)];
            peer.raw(&grants.each_ref().map(bytes_of).concat()).await;
        };
        let (ticket, ()) = tokio::join!(acquire.into_future(), grant_both);
        peer.released(&release).await;
        tokio::time::advance(RELEASE_TIMEOUT + ms(1)).await;
        (ticket, peer)
    });
    assert_eq!(released.await.unwrap().unwrap(), ReleaseOutcome::Released);
}
