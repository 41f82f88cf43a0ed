//! Leader election.

#![allow(deprecated, reason = "the deprecated names must keep working")]

use super::*;

#[tokio::test(start_paused = true)]
async fn a_campaign_outlasts_failures_and_its_leader_is_told_in_time_to_stop() {
    let (mut server, client, mut peer) = connected().await;
    let started = Instant::now();
    let (won, mut peer) = tokio::join!(client.campaign("k", ms(30_000), ms(5000)), async {
        let first = peer.acquire().await;
        peer.time_out(&first).await;
        peer.acquire().await;
        drop(peer);
        let mut peer = server.accept().await;
        let third = peer.acquire().await;
        assert_eq!((third.wait.0, third.lease.seconds()), (255, 30));
        peer.grant(7, &third).await;
        peer
    });
    let leadership = won.unwrap();
    assert_eq!(started.elapsed(), ms(2000), "one request a second");
    assert_eq!(leadership.token(), Token::new(7));
    assert!(!leadership.is_lost());
    leadership.lost().await;
    assert_eq!(started.elapsed(), ms(2000 + 25_000));
    assert!(leadership.is_lost());
    let (resigned, ()) = tokio::join!(leadership.resign(), peer.expect_release(7));
    assert!(resigned.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_campaign_that_cannot_be_won_ends() {
    let (_server, client, _peer) = connected().await;
    let refusal = async |lease, notice| client.campaign("k", lease, notice).await.unwrap_err();
    assert_error!(
        refusal(ms(251_000), ms(0)).await,
        Error::UnsupportedDuration { .. }
    );
    assert_error!(
        refusal(ms(5000), ms(5000)).await,
        Error::InsufficientLease { granted: false }
    );
    let (closed, ()) = tokio::join!(refusal(ms(5000), ms(0)), client.close());
    assert_error!(closed, Error::Closed);
}
