//! Leader election.

use super::level4::*;
use super::*;

#[tokio::test(start_paused = true)]
async fn a_campaign_outlasts_failures_and_its_leader_is_told_in_time_to_stop() {
    let (mut server, client, mut peer) = connected4().await;
    let campaign = client.elect("k", "me").work_budget(ms(5000));
    let (won, _peer) = tokio::join!(campaign, async {
        let first = peer.attempt().await;
        peer.refuse(first.owner, &first.key, Cause::Limit).await;
        peer.attempt().await;
        drop(peer);
        let mut peer = accept(&mut server).await;
        let third = peer.attempt().await;
        assert_eq!((third.wait.0, third.lease.seconds()), (255, 10));
        peer.grant_attempt(7, &third).await;
        peer
    });
    let (leadership, started) = (won.unwrap(), Instant::now());
    assert_eq!(leadership.token(), Token::new(7));
    assert!(!leadership.is_lost());
    assert_eq!(leadership.key(), "k");
    assert_eq!(leadership.remaining(), ms(10_000));
    assert_eq!(leadership.lost().await, crate::Loss::Expired);
    assert_eq!(started.elapsed(), ms(5000));
    assert!(leadership.is_lost());
}

#[tokio::test(start_paused = true)]
async fn by_default_a_term_has_a_lease_of_10_s_and_a_third_of_it_to_stop() {
    let (_server, client, mut peer) = connected4().await;
    let started = Instant::now();
    let (won, ()) = tokio::join!(client.elect("k", "me"), async {
        let attempt = peer.attempt().await;
        assert_eq!(attempt.lease.seconds(), 10);
        peer.grant_attempt(7, &attempt).await;
    });
    won.unwrap().lost().await;
    assert_eq!(started.elapsed(), ms(6667));
}

#[tokio::test(start_paused = true)]
async fn a_campaign_that_cannot_be_won_ends() {
    let (_server, client, _peer) = connected4().await;
    let refusal = async |lease, budget| {
        client
            .elect("k", "me")
            .lease(lease)
            .work_budget(budget)
            .await
            .unwrap_err()
    };
    assert_error!(
        refusal(ms(251_000), ms(0)).await,
        Error::UnsupportedDuration { .. }
    );
    assert_error!(
        refusal(ms(5000), ms(5000)).await,
        Error::InsufficientLease { granted: false }
    );
    let whole_lease = client.elect("k", "me").work_budget(ms(10_000));
    assert_error!(
        soon("the refusal", whole_lease.into_future()).await,
        Err(Error::InsufficientLease { granted: false })
    );
    let (closed, ()) = tokio::join!(refusal(ms(5000), ms(0)), client.close());
    assert_error!(closed, Error::Closed);
}
