//! The pings of a waiter, and its return after the server has dropped it as silent.

use super::level2::*;
use super::*;

async fn connected3() -> (Server, Client, Peer) {
    let mut server = Server::alone();
    let client = server.client();
    let mut peer = Peer::authenticate(server.connection().await).await;
    peer.offer(Level::Three).await;
    (server, client, peer)
}

#[tokio::test(start_paused = true)]
async fn pings_are_sent_only_while_an_acquire_has_no_answer() {
    let (_server, client, mut peer) = connected3().await;
    peer.expect_silence(10_000).await;
    for is_first in [true, false] {
        let (started, call) = (Instant::now(), ask(&client, "k", 9000));
        if is_first {
            assert_eq!(peer.request().await, Request::Ping);
        }
        let attempt = peer.attempt().await;
        // Probes take the places of the second and the eighth.
        for ping in [1, 3, 4, 5, 6, 7, 9, 10] {
            assert_eq!(peer.request().await, Request::Ping);
            assert_eq!(started.elapsed(), ms(500 * ping));
        }
        peer.grant_attempt(7, &attempt).await;
        let _ = outcome(call).await.unwrap().detach();
        peer.expect_silence(10_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_returns_at_once_and_its_caller_does_not_notice() {
    let retrying = |request: Acquire| request.on_retry(|error| panic!("{error}"));
    for set in [|request| request, retrying] as [fn(Acquire) -> Acquire; 2] {
        let (_server, client, mut peer) = connected3().await;
        let (started, call) = (Instant::now(), ask_with(&client, "k", 0, set));
        assert_eq!(peer.request().await, Request::Ping);
        let first = peer.attempt().await;
        peer.refuse(first.owner, &first.key, Cause::Silent).await;
        let second = peer.attempt().await;
        assert_eq!((second.claim, second.attempt), (first.claim, 2));
        assert_eq!(started.elapsed(), ms(0));
        peer.grant_attempt(7, &second).await;
        assert_eq!(outcome(call).await.unwrap().token(), Token::new(7));
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_dropped_after_its_wait_has_timed_out() {
    let (_server, client, mut peer) = connected3().await;
    let call = ask(&client, "k", 5000);
    assert_eq!(peer.request().await, Request::Ping);
    let attempt = peer.attempt().await;
    peer.refuse(attempt.owner, &attempt.key, Cause::Silent)
        .await;
    // The client is frozen until after its deadline.
    tokio::time::advance(ms(6000)).await;
    assert_error!(failure(call).await, Error::Timeout);
    peer.expect_silence(10_000).await;
}
