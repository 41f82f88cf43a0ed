//! The limits on the calls of one client.

use super::*;
use crate::call::limits::{ACQUIRES_DEFAULT, BACKGROUND_RELEASES_MAX, RELEASES_MAX};
use crate::call::request::BackgroundRelease as _;

#[tokio::test(start_paused = true)]
async fn a_call_too_many_waits_for_a_place_within_its_time() {
    let (_server, client, mut peer) = connected_with(|builder| builder.acquires_max(1)).await;
    let first = ask(&client, "k", 9000);
    let acquire = peer.acquire().await;
    let (impatient, patient) = (ask(&client, "l", 500), ask(&client, "m", 5000));
    let started = Instant::now();
    assert_error!(failure(impatient).await, Error::ClientCapacity);
    assert_eq!(started.elapsed(), ms(1000), "its wait, rounded up");
    peer.expect_probe().await;
    peer.time_out(&acquire).await;
    assert_error!(failure(first).await, Error::Timeout);
    let acquire = peer.acquire().await;
    assert_eq!((acquire.key.as_str(), acquire.wait.0), ("m", 4));
    peer.grant(1, &acquire).await;
    assert!(outcome(patient).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_keeps_its_place_until_it_is_answered() {
    let (_server, client, mut peer) = connected_with(|builder| builder.acquires_max(1)).await;
    let dropped = ask(&client, "k", 9000);
    let acquire = peer.acquire().await;
    dropped.abort();
    let next = ask(&client, "l", 5000);
    let early = tokio::time::timeout(ms(900), peer.next()).await;
    assert!(early.is_err(), "{early:?}");
    peer.time_out(&acquire).await;
    let acquire = peer.acquire().await;
    assert_eq!((acquire.key.as_str(), acquire.wait.0), ("l", 5));
    peer.grant(1, &acquire).await;
    assert!(outcome(next).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_calls_has_a_range() {
    for (acquires, fits) in [(0, false), (1, true), (16_384, true), (16_385, false)] {
        let addresses = ["127.0.0.1:1"];
        let builder = Client::builder().addresses(addresses);
        match builder.acquires_max(acquires).build() {
            Ok(_) => assert!(fits, "{acquires}"),
            Err(error) => {
                assert!(!fits, "{acquires}");
                assert_error!(error, Error::InvalidInput(_));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn owners_that_are_used_up_close_the_client_to_acquires() {
    let (_server, client, mut peer) = connected().await;
    client.dispatcher().set_next_owner(u64::MAX - 1);
    let call = ask(&client, "k", 5000);
    let acquire = peer.acquire().await;
    assert_eq!(acquire.owner.0, u64::MAX - 1);
    peer.grant(1, &acquire).await;
    let ticket = outcome(call).await.unwrap();
    for _ in 0..3 {
        assert_error!(failure(ask(&client, "k", 5000)).await, Error::Closed);
    }
    let (released, ()) = tokio::join!(ticket.release(), peer.expect_release(1));
    assert_eq!(released.unwrap(), crate::ReleaseOutcome::Released);
}

#[tokio::test(start_paused = true)]
async fn a_release_too_many_goes_on_in_the_background() {
    let (_server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let mut places = Vec::new();
    for _ in 0..RELEASES_MAX {
        let place = client
            .dispatcher()
            .limits
            .admit_release(Instant::now())
            .await;
        places.push(place.unwrap());
    }
    let refused = client.release("l", Token::new(2)).await.unwrap_err();
    assert!(refused.is_definitive());
    assert_error!(refused, Error::ClientCapacity);
    let (unknown, ()) = tokio::join!(ticket.release(), peer.expect_release(1));
    assert!(!unknown.unwrap_err().is_definitive());
}

#[tokio::test(start_paused = true)]
async fn all_granted_calls_that_are_dropped_at_once_are_released() {
    let (_server, client, mut peer) = connected().await;
    let tokens = 1..=ACQUIRES_DEFAULT as u64;
    let calls: Vec<_> = tokens.clone().map(|_| ask(&client, "k", 9000)).collect();
    for token in tokens.clone() {
        let acquire = peer.acquire().await;
        peer.grant(token, &acquire).await;
    }
    for call in calls {
        call.abort();
    }
    for token in tokens.clone() {
        peer.expect_release(token).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_beyond_the_limit_on_background_releases_is_left_to_its_lease() {
    let (_server, client, mut peer) = connected().await;
    let fitting = BACKGROUND_RELEASES_MAX as u64;
    let key: crate::Key = "k".parse().unwrap();
    for token in 1..=fitting + 2 {
        let dispatcher = client.dispatcher();
        dispatcher.release_in_background(key.clone(), Token::new(token), None);
    }
    let mut releases = Vec::new();
    for token in 1..=fitting {
        let release = peer.release().await;
        assert_eq!(release.token, Token::new(token));
        releases.push(release);
    }
    assert!(
        tokio::time::timeout(ms(100), peer.next()).await.is_err(),
        "no more"
    );
    for release in &releases {
        peer.released(release).await;
    }
    // There is room again.
    drop(ticket(&client, &mut peer, 100_000).await);
    peer.expect_release(100_000).await;
}
