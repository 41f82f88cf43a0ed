//! Releases and withdrawals that get no answer in their 5 s.

use tokio::time::sleep;

use super::level4::*;
use super::*;

/// Leaves all dials unanswered for this long, and accepts the next one.
async fn after_outage(server: &mut Server, millis: u64) -> Peer {
    sleep(ms(millis)).await;
    while server.is_dialled() {}
    accept(server).await
}

/// Returns a client without a connection, whose release of token 7 has just failed.
async fn failed_release(set: fn(Acquire) -> Acquire) -> (Server, Client, Attempt) {
    let (server, client, mut peer) = connected4().await;
    let (ticket, attempt) = hold(&client, &mut peer, set).await;
    let started = Instant::now();
    assert_error!(ticket.release().await.unwrap_err(), Error::Indeterminate);
    assert_eq!(started.elapsed(), ms(5000));
    (server, client, attempt)
}

#[tokio::test(start_paused = true)]
async fn a_release_with_retry_outlasts_its_lease_and_stops_at_any_answer() {
    for is_refused in [false, true] {
        let (mut server, _client, attempt) = failed_release(Acquire::retry).await;
        let mut peer = after_outage(&mut server, 590_000).await;
        let release = peer.claimed_release(7).await;
        assert_eq!(release.claim, attempt.claim);
        match is_refused {
            true => {
                peer.refuse(release.owner, &release.key, Cause::Forbidden)
                    .await
            }
            false => peer.withdrawn(release, true).await,
        }
        peer.expect_silence(60_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_ends_after_five_seconds_without_retry_and_after_ten_minutes_with_it() {
    let plain: fn(Acquire) -> Acquire = |request| request;
    for (set, outage_ms) in [(plain, 0), (Acquire::retry, 601_000)] {
        let (mut server, _client, _) = failed_release(set).await;
        let mut peer = after_outage(&mut server, outage_ms).await;
        peer.expect_silence(60_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_does_not_keep_a_release() {
    let (mut server, _client, _) = failed_release(Acquire::retry).await;
    let mut silent = after_outage(&mut server, 1000).await;
    silent.claimed_release(7).await;
    let mut peer = after_outage(&mut server, 6500).await;
    peer.expect_claimed_release(7).await;
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_continues_and_keeps_the_pauses_between_dials_short() {
    let (mut server, client, mut peer) = connected4().await;
    let call = ask_with(&client, "k", 0, Acquire::retry);
    let attempt = peer.attempt().await;
    drop(peer);
    call.abort();
    let started = Instant::now();
    for _ in 0..100 {
        drop(server.connection().await);
    }
    assert!((ms(10_000)..ms(21_000)).contains(&started.elapsed()));
    accept(&mut server).await.expect_withdrawal(&attempt).await;
}

#[tokio::test(start_paused = true)]
async fn closing_does_not_wait_for_the_backlog() {
    let (_server, client, _) = failed_release(Acquire::retry).await;
    sleep(ms(1000)).await;
    let started = Instant::now();
    client.close().await;
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_passes_a_long_backlog_of_dropped_tickets() {
    let (mut server, client, mut peer) = connected4().await;
    let mut tickets = Vec::new();
    for _ in 0..=200 {
        tickets.push(hold(&client, &mut peer, Acquire::retry).await.0);
    }
    let kept = tickets.pop().unwrap();
    drop((peer, tickets));
    let mut peer = after_outage(&mut server, 6000).await;
    let mut first = Vec::new();
    for _ in 0..64 {
        first.push(peer.claimed_release(7).await);
    }
    tokio::select! {
        renewed = kept.renew() => panic!("{renewed:?}"),
        _ = peer.renewal() => {}
    }
    for release in first {
        peer.withdrawn(release, true).await;
    }
    for _ in 64..200 {
        peer.expect_claimed_release(7).await;
    }
}
