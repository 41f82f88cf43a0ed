//! The pings of a waiter, and its return after the server has dropped it as silent.

use super::level4::*;
use super::*;

/// Expects a ping, and answers the probes before it.
async fn expect_ping(peer: &mut Peer) {
    loop {
        let next = soon("a ping", peer.next_at(Level::Four)).await;
        match next.unwrap().message {
            Request::Hello => peer.say(Reply::Level(Level::Four)).await,
            request => return assert_eq!(request, Request::Ping),
        }
    }
}

async fn expect_no_frame(peer: &mut Peer) {
    let next = tokio::time::timeout(ms(10_000), peer.next_at(Level::Four)).await;
    assert!(next.is_err(), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn pings_are_sent_only_while_an_acquire_has_no_answer() {
    let (_server, client, mut peer) = connected4().await;
    expect_no_frame(&mut peer).await;
    for is_first in [true, false] {
        let (started, call) = (Instant::now(), ask(&client, "k", 9000));
        if is_first {
            expect_ping(&mut peer).await;
        }
        let attempt = peer.attempt().await;
        // Probes take the places of the second and the eighth.
        for ping in [1, 3, 4, 5, 6, 7, 9, 10] {
            expect_ping(&mut peer).await;
            assert_eq!(started.elapsed(), ms(500 * ping));
        }
        peer.grant_attempt(7, &attempt).await;
        let _ = outcome(call).await.unwrap().detach();
        expect_no_frame(&mut peer).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_waiter_returns_at_once_and_its_caller_does_not_notice() {
    let retrying = |request: Acquire| request.on_retry(|error| panic!("{error}"));
    for set in [|request| request, retrying] as [fn(Acquire) -> Acquire; 2] {
        let (_server, client, mut peer) = connected4().await;
        let (started, call) = (Instant::now(), ask_with(&client, "k", 0, set));
        expect_ping(&mut peer).await;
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
    let (_server, client, mut peer) = connected4().await;
    let call = ask(&client, "k", 5000);
    expect_ping(&mut peer).await;
    let attempt = peer.attempt().await;
    peer.refuse(attempt.owner, &attempt.key, Cause::Silent)
        .await;
    // The client is frozen until after its deadline.
    tokio::time::advance(ms(6000)).await;
    assert_error!(failure(call).await, Error::Timeout);
    expect_no_frame(&mut peer).await;
}
