//! Renewals, by hand and automatic, and the lost signal.

use tokio::time::sleep;

use super::level4::*;
use super::*;
use crate::Loss;
use crate::call::limits::TICKET_WATCHES_MAX;

#[tokio::test(start_paused = true)]
async fn a_renewal_counts_from_before_it_was_sent() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, attempt) = hold(&client, &mut peer, |request| request).await;
    peer.expect_silence(20_000).await;
    let (remaining, (), ()) = tokio::join!(ticket.renew(), ticket.renewed(), async {
        let renew = peer.renewal().await;
        assert_eq!((renew.token, renew.claim), (ticket.token(), attempt.claim));
        sleep(ms(2000)).await;
        assert_eq!(ticket.remaining(), ms(8000), "not before the answer");
        peer.renewed(&renew).await;
    });
    assert_eq!(remaining.unwrap(), ms(28_000));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_lost_stays_lost_when_its_renewal_arrives() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, |request| request).await;
    sleep(ms(29_000)).await;
    let (renewed, ()) = tokio::join!(ticket.renew(), async {
        let renew = peer.renewal().await;
        // No one looks at the ticket in between.
        sleep(ms(1000)).await;
        peer.renewed(&renew).await;
    });
    assert_error!(renewed.unwrap_err(), Error::LockLost);
    assert_eq!(
        (ticket.remaining(), ticket.loss()),
        (ms(0), Some(Loss::Expired))
    );
}

#[tokio::test(start_paused = true)]
async fn renewals_come_at_each_third_until_the_ticket_is_dropped() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, Acquire::renew).await;
    let started = Instant::now();
    for third in 1..=100 {
        let renew = peer.renewal().await;
        assert_eq!(started.elapsed(), ms(10_000 * third));
        peer.renewed(&renew).await;
    }
    assert_eq!(ticket.loss(), None);
    drop(ticket);
    peer.expect_claimed_release(7).await;
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn unanswered_renewals_extend_nothing_and_their_connection_is_replaced() {
    let (mut server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, Acquire::renew).await;
    let started = Instant::now();
    peer.renewal().await;
    assert_eq!(peer.next().await, None);
    assert_eq!(started.elapsed(), ms(20_000));
    let mut peer = accept(&mut server).await;
    peer.renewal().await;
    assert_eq!(ticket.lost().await, Loss::Expired);
    assert_eq!(started.elapsed(), ms(30_000));
}

#[tokio::test(start_paused = true)]
async fn a_renewal_follows_the_leader() {
    let (_servers, client, [mut old, mut new]) = two_nodes().await;
    let (ticket, _) = hold(&client, &mut old, Acquire::renew).await;
    old.renewal().await;
    sleep(ms(500)).await;
    new.say(Reply::Leader("b:1".into())).await;
    let renew = new.renewal().await;
    tokio::join!(ticket.renewed(), new.renewed(&renew));
    assert_eq!(ticket.remaining(), ms(30_000));
}

#[tokio::test(start_paused = true)]
async fn a_refused_renewal_cancels_the_work_at_once() {
    for cause in [Cause::Ended, Cause::Forbidden] {
        let (_server, client, mut peer) = connected4().await;
        let started = Instant::now();
        let work = client
            .lock("k", ms(0))
            .renew()
            .run(async |_| sleep(ms(999_000)).await);
        let (done, ()) = tokio::join!(work, async {
            let attempt = peer.attempt().await;
            peer.grant_attempt(7, &attempt).await;
            for _ in 0..5 {
                let renew = peer.renewal().await;
                peer.renewed(&renew).await;
            }
            let renew = peer.renewal().await;
            peer.refuse(renew.owner, &renew.key, cause).await;
        });
        assert_error!(done.unwrap_err(), Error::LeaseOver);
        assert_eq!(started.elapsed(), ms(60_000));
    }
}

#[tokio::test(start_paused = true)]
async fn the_callers_maximum_hold_ends_the_lock_and_shortens_the_last_lease() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, |request| request.max_hold(ms(44_500))).await;
    let started = Instant::now();
    for lease in [30, 25] {
        let renew = peer.renewal().await;
        assert_eq!(renew.lease.seconds(), lease);
        peer.renewed(&renew).await;
    }
    assert_eq!(ticket.lost().await, Loss::MaxHold);
    assert_eq!(started.elapsed(), ms(44_500));
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn the_identitys_maximum_hold_ends_the_renewals() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, Acquire::renew).await;
    let started = Instant::now();
    let renew = peer.renewal().await;
    peer.renewed_for(&renew, 25_000).await;
    assert_eq!(ticket.lost().await, Loss::MaxHold);
    assert_eq!(started.elapsed(), ms(35_000));
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_missing_in_a_watch_is_lost_only_if_a_renewal_says_so() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, Acquire::renew).await;
    let started = Instant::now();
    let poll = peer.poll().await;
    peer.held_by(&poll, 1, &[6]).await;
    let renew = peer.renewal().await;
    peer.renewed(&renew).await;
    let poll = peer.poll().await;
    assert_eq!(ticket.loss(), None);
    peer.held_by(&poll, 2, &[]).await;
    let renew = peer.renewal().await;
    peer.refuse(renew.owner, &renew.key, Cause::Ended).await;
    assert_eq!(ticket.lost().await, Loss::Refused);
    assert_eq!((started.elapsed(), ticket.remaining()), (ms(1000), ms(0)));
}

#[tokio::test(start_paused = true)]
async fn a_reader_does_not_watch_its_key() {
    let (_server, client, mut peer) = connected4().await;
    let _ticket = hold(&client, &mut peer, |request| request.shared().renew()).await;
    peer.expect_silence(9999).await;
}

#[tokio::test(start_paused = true)]
async fn many_tickets_are_all_renewed_with_few_watches_while_acquires_are_at_their_limit() {
    const TICKETS: usize = 2000;
    let mut server = Server::alone();
    let client = server.client_with(|builder| builder.acquires_max(1));
    let mut peer = accept(&mut server).await;
    let mut tickets = Vec::new();
    for _ in 0..TICKETS {
        tickets.push(hold(&client, &mut peer, Acquire::renew).await.0);
    }
    let _waiting = ask(&client, "other", 60_000);
    peer.attempt().await;
    let (mut renewals, mut watches) = (0, 0);
    while renewals < 3 * TICKETS {
        match peer.any_request().await {
            Request::Renew(renew) => {
                peer.renewed(&renew).await;
                renewals += 1;
            }
            Request::Watch(_) => watches += 1,
            other => panic!("{other:?}"),
        }
    }
    sleep(ms(1)).await;
    assert_eq!(watches, TICKET_WATCHES_MAX);
    assert!(
        tickets
            .iter()
            .all(|ticket| ticket.remaining() == ms(29_999))
    );
}

#[tokio::test(start_paused = true)]
async fn an_elected_leader_stays_until_only_its_notice_is_left_and_never_returns() {
    let (mut server, client, mut peer) = connected4().await;
    let elected = client.elect("k", "host:80").lease(ms(30_000));
    let elected = elected.work_budget(ms(15_000));
    let (leadership, ()) = tokio::join!(elected, async {
        let attempt = peer.attempt().await;
        assert_eq!((attempt.label.as_str(), attempt.wait.0), ("host:80", 255));
        peer.grant_attempt(7, &attempt).await;
    });
    let leadership = leadership.unwrap();
    for _ in 0..100 {
        let renew = peer.renewal().await;
        peer.renewed(&renew).await;
    }
    let started = Instant::now();
    peer.renewal().await;
    let mut peer = accept(&mut server).await;
    let renew = peer.renewal().await;
    leadership.lost().await;
    assert_eq!(started.elapsed(), ms(15_000));
    peer.renewed(&renew).await;
    sleep(ms(1)).await;
    assert_eq!(leadership.loss(), Some(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn a_detached_grant_is_renewed_by_its_claim() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, attempt) = hold(&client, &mut peer, Acquire::renew).await;
    let token = ticket.detach();
    peer.expect_silence(20_000).await;
    let renewal = client.renew("k", token, attempt.claim, ms(5000));
    let (remaining, ()) = tokio::join!(renewal, async {
        let renew = peer.renewal().await;
        peer.renewed(&renew).await;
    });
    assert_eq!(remaining.unwrap(), ms(5000));
}
