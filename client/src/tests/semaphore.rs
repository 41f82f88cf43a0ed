//! One of several keys.

#![allow(deprecated, reason = "the deprecated names must keep working")]

use super::*;

fn ask_for_permit(client: &Client, wait_ms: u64) -> JoinHandle<Result<Ticket, Error>> {
    tokio::spawn(
        client
            .semaphore("s", 3, ms(0))
            .wait(ms(wait_ms))
            .into_future(),
    )
}

/// Expects a try of each of these keys, and says that it is held.
async fn refuse_tries(peer: &mut Peer, keys: &[&str]) {
    for key in keys {
        let tried = peer.acquire().await;
        assert_eq!((tried.key.as_str(), tried.wait.0), (*key, 0));
        peer.time_out(&tried).await;
    }
}

/// Says that all keys are held, and returns the acquires that wait for them.
async fn waiters(peer: &mut Peer) -> [wire::Acquire; 3] {
    refuse_tries(peer, &["s#1", "s#2", "s#3"]).await;
    [
        peer.acquire().await,
        peer.acquire().await,
        peer.acquire().await,
    ]
}

#[tokio::test(start_paused = true)]
async fn a_free_permit_is_taken_and_no_other() {
    let (_server, client, mut peer) = connected().await;
    let call = ask_for_permit(&client, 5000);
    refuse_tries(&mut peer, &["s#1"]).await;
    let tried = peer.acquire().await;
    peer.grant(1, &tried).await;
    let permit = outcome(call).await.unwrap();
    assert_eq!(permit.key().as_str(), "s#2");
    assert_serves(&client, &mut peer, 2).await;
}

#[tokio::test(start_paused = true)]
async fn the_first_permit_that_becomes_free_is_kept_and_later_ones_are_released() {
    let (_server, client, mut peer) = connected().await;
    let call = ask_for_permit(&client, 5000);
    let [first, second, third] = waiters(&mut peer).await;
    assert_eq!(third.wait.0, 5);
    peer.grant(1, &third).await;
    let permit = outcome(call).await.unwrap();
    assert_eq!(permit.key().as_str(), "s#3");
    for (token, waiter) in [(2, first), (3, second)] {
        peer.grant(token, &waiter).await;
        peer.expect_release(token).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_is_over_only_if_the_server_says_so_for_every_permit() {
    for (answered, expected) in [(3, Error::Timeout), (2, Error::Indeterminate)] {
        let (_server, client, mut peer) = connected().await;
        let call = ask_for_permit(&client, 5000);
        for waiter in &waiters(&mut peer).await[..answered] {
            peer.time_out(waiter).await;
        }
        drop(peer);
        assert_eq!(failure(call).await.to_string(), expected.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_of_zero_tries_each_permit_once() {
    let (_server, client, mut peer) = connected().await;
    let call = ask_for_permit(&client, 0);
    refuse_tries(&mut peer, &["s#1", "s#2", "s#3"]).await;
    assert_error!(failure(call).await, Error::Timeout);
}

#[tokio::test(start_paused = true)]
async fn invalid_semaphores_are_refused() {
    let (_server, client, _peer) = connected().await;
    for (name, permits) in [("s", 0), ("s", 65), ("", 1), (&"s".repeat(126), 10)] {
        let refused = client.semaphore(name, permits, ms(0)).await.unwrap_err();
        assert_error!(refused, Error::InvalidInput(_), (name, permits));
    }
}
