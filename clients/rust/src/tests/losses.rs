//! When a lock counts as lost, and what its release does then.

use tokio::time::sleep;

use super::level4::*;
use super::*;
use crate::{Loss, ReleaseOutcome};

#[tokio::test(start_paused = true)]
async fn the_lost_signal_comes_one_budget_early_but_at_most_half_a_lease() {
    type Set = fn(Acquire) -> Acquire;
    let cases: [(u64, Set, u64); 5] = [
        (3000, Acquire::renew, 27_000),
        (29_000, Acquire::renew, 15_000),
        (3000, |request| request.renew().notice(ms(0)), 30_000),
        (3000, |request| request.notice(ms(1000)), 29_000),
        (3000, |request| request, 30_000),
    ];
    for (budget_ms, set, lost_ms) in cases {
        let (_server, client, mut peer) = connected4().await;
        let (started, call) = (Instant::now(), ask_with(&client, "k", budget_ms, set));
        let attempt = peer.attempt().await;
        peer.grant_attempt(7, &attempt).await;
        let ticket = outcome(call).await.unwrap();
        assert!(!ticket.is_lost());
        ticket.lost().await;
        assert_eq!((started.elapsed(), ticket.is_lost()), (ms(lost_ms), true));
    }
}

#[tokio::test(start_paused = true)]
async fn the_maximum_hold_signals_after_one_budget_at_the_earliest() {
    type Set = fn(Acquire) -> Acquire;
    let cases: [(u64, Set, u64, Loss); 6] = [
        (6000, |request| request, 6000, Loss::MaxHold),
        (8000, |request| request, 8000, Loss::MaxHold),
        (1000, |request| request, 7000, Loss::MaxHold),
        (
            5000,
            |request| request.notice(ms(7000)),
            5000,
            Loss::MaxHold,
        ),
        (6000, Acquire::renew_until_refused, 8000, Loss::MaxHold),
        // No renewal is answered, so the lease ends before the hold, and keeps its margin.
        (6000, |request| request.lease(ms(7000)), 3500, Loss::Expired),
    ];
    for (budget_ms, set, lost_ms, loss) in cases {
        let (_server, client, mut peer) = connected4().await;
        let limited = move |request: Acquire| set(request.max_hold(ms(8000)));
        let (started, call) = (Instant::now(), ask_with(&client, "k", budget_ms, limited));
        let attempt = peer.attempt().await;
        peer.grant_attempt(7, &attempt).await;
        let ticket = outcome(call).await.unwrap();
        assert_eq!(
            (ticket.lost().await, started.elapsed()),
            (loss, ms(lost_ms))
        );
    }
}

/// Grants a lease of 8 s, and answers its renewal as if that were the identity's maximum hold.
async fn grant_for_8_s_only(peer: &mut Peer) {
    let attempt = peer.attempt().await;
    peer.grant_attempt(7, &attempt).await;
    let (until, renew) = (Instant::now() + ms(8000), peer.renewal().await);
    let left = until - Instant::now();
    peer.renewed_for(&renew, left.as_millis() as u32).await;
}

#[tokio::test(start_paused = true)]
async fn the_identitys_maximum_hold_leaves_one_budget_to_a_holder_and_to_a_leader() {
    for is_election in [false, true] {
        let (_server, client, mut peer) = connected4().await;
        let (started, lease, budget) = (Instant::now(), ms(8000), ms(6000));
        let lost = async {
            if is_election {
                let request = client.elect("k", "").lease(lease).work_budget(budget);
                Some(request.await.unwrap().lost().await)
            } else {
                let ticket = client.lock("k", budget).lease(lease).renew().await.unwrap();
                Some(ticket.lost().await)
            }
        };
        let (loss, ()) = tokio::join!(lost, grant_for_8_s_only(&mut peer));
        assert_eq!((loss, started.elapsed()), (Some(Loss::MaxHold), budget));
    }
}

#[tokio::test(start_paused = true)]
async fn the_budget_of_several_keys_counts_from_the_last_grant() {
    let (_server, client, mut peer) = connected4().await;
    let started = Instant::now();
    let request = client.lock_all(["a", "b"], ms(6000)).max_hold(ms(8000));
    let (tickets, ()) = tokio::join!(request, async {
        for (token, waited_ms) in [(7, 0), (8, 900)] {
            let attempt = peer.attempt().await;
            sleep(ms(waited_ms)).await;
            peer.grant_attempt(token, &attempt).await;
        }
    });
    assert_eq!(tickets.unwrap().lost().await, Loss::MaxHold);
    assert_eq!(started.elapsed(), ms(6900));
}

/// Wins an election with a lease of 30 s and the default margin.
async fn lead(client: &Client, peer: &mut Peer) -> crate::Leadership {
    let (leadership, ()) = tokio::join!(client.elect("k", "").lease(ms(30_000)), async {
        let attempt = peer.attempt().await;
        peer.grant_attempt(7, &attempt).await;
    });
    leadership.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_election_without_a_notice_signals_a_third_of_the_lease_early() {
    let (_server, client, mut peer) = connected4().await;
    let started = Instant::now();
    let leadership = lead(&client, &mut peer).await;
    leadership.lost().await;
    assert_eq!(started.elapsed(), ms(20_000));
}

#[tokio::test(start_paused = true)]
async fn a_default_margin_gives_a_stalled_holder_one_try() {
    // The end of a stall, whether the next renewal is answered, and the time of the signal.
    for (stall_ms, is_answered, lost_ms) in [
        (15_000, false, 20_000),
        (19_990, false, 23_325),
        (22_000, false, 25_141),
        (29_000, false, 29_410),
        (30_000, false, 30_000),
        (22_000, true, 42_000),
    ] {
        let (_server, client, mut peer) = connected4().await;
        let (started, leadership) = (Instant::now(), lead(&client, &mut peer).await);
        let lost = leadership.lost();
        tokio::time::advance(ms(stall_ms)).await;
        if is_answered {
            let renew = peer.renewal().await;
            peer.renewed(&renew).await;
        }
        lost.await;
        let found = (started.elapsed(), leadership.loss());
        assert_eq!(found, (ms(lost_ms), Some(Loss::Expired)), "{stall_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_client_keeps_the_default_margin() {
    let (_server, client, mut peer) = connected4().await;
    let (started, leadership) = (Instant::now(), lead(&client, &mut peer).await);
    client.close().await;
    leadership.lost().await;
    assert_eq!(started.elapsed(), ms(20_000));
}

#[tokio::test(start_paused = true)]
async fn a_block_that_is_cut_off_keeps_its_first_budget_and_then_its_margin() {
    for (renewals, lost_ms) in [(0, 25_000), (9, 30_000)] {
        let (_server, client, mut peer) = connected4().await;
        let started = Instant::now();
        let block = client.with_lock("k", ms(25_000), async |_| sleep(ms(60_000)).await);
        let (ended, ()) = tokio::join!(block, async {
            let attempt = peer.attempt().await;
            peer.grant_attempt(7, &attempt).await;
            for _ in 0..renewals {
                let renew = peer.renewal().await;
                peer.renewed(&renew).await;
            }
        });
        assert_error!(ended, Err(Error::LeaseOver));
        assert_eq!(started.elapsed().as_secs(), lost_ms / 1000);
    }
}

#[tokio::test(start_paused = true)]
async fn a_budget_that_is_close_to_the_lease_keeps_its_lock() {
    let (_server, client, mut peer) = connected4().await;
    let call = ask_with(&client, "k", 29_000, Acquire::renew);
    let attempt = peer.attempt().await;
    peer.grant_attempt(7, &attempt).await;
    let ticket = outcome(call).await.unwrap();
    for _ in 0..200 {
        let renew = peer.renewal().await;
        assert!(ticket.remaining() > ms(29_000));
        peer.renewed(&renew).await;
    }
}

#[tokio::test(start_paused = true)]
async fn renewing_until_refused_outlasts_the_deadline() {
    let network = Network::default();
    let mut server = network.server("a:1");
    let (client, mut peer) = (server.client(), accept(&mut server).await);
    let (ticket, _) = hold(&client, &mut peer, Acquire::renew_until_refused).await;
    drop((server, peer));
    sleep(ms(100_000)).await;
    assert_eq!((ticket.remaining(), ticket.loss()), (ms(0), None));
    let mut server = network.server("a:1");
    let mut peer = accept(&mut server).await;
    let renew = peer.renewal().await;
    tokio::join!(ticket.renewed(), peer.renewed(&renew));
    assert_eq!(ticket.remaining(), ms(30_000));
    let renew = peer.renewal().await;
    peer.refuse(renew.owner, &renew.key, Cause::Ended).await;
    assert_eq!(ticket.lost().await, Loss::Refused);
}

#[tokio::test(start_paused = true)]
async fn the_maximum_hold_includes_the_wait_for_a_later_key() {
    let (_server, client, mut peer) = connected4().await;
    let started = Instant::now();
    let request = client.lock_all(["a", "b"], ms(0)).max_hold(ms(5000));
    let (tickets, ()) = tokio::join!(request, async {
        for (token, waited_ms) in [(7, 0), (8, 900)] {
            let attempt = peer.attempt().await;
            sleep(ms(waited_ms)).await;
            peer.grant_attempt(token, &attempt).await;
        }
    });
    let tickets = tickets.unwrap();
    assert_eq!(tickets.hold_remaining(), Some(ms(4100)));
    assert_eq!(tickets.lost().await, Loss::MaxHold);
    assert_eq!(started.elapsed(), ms(5000));
}

#[tokio::test(start_paused = true)]
async fn a_release_names_the_claim_and_its_reply_never_hides_a_loss() {
    for (work_ms, released, expected) in [
        (0, true, ReleaseOutcome::Released),
        (0, false, ReleaseOutcome::NotCurrent),
        (30_000, true, ReleaseOutcome::NotCurrent),
    ] {
        let (_server, client, mut peer) = connected4().await;
        let (ticket, attempt) = hold(&client, &mut peer, |request| request).await;
        sleep(ms(work_ms)).await;
        let (outcome, ()) = tokio::join!(ticket.release(), async {
            let release = peer.claimed_release(7).await;
            assert_eq!(release.claim, attempt.claim);
            peer.withdrawn(release, released).await;
        });
        assert_eq!(outcome.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_with_a_claim_follows_the_leader_and_takes_the_first_reply() {
    for (is_former_first, expected) in [
        (true, ReleaseOutcome::Released),
        (false, ReleaseOutcome::Over),
    ] {
        let (_servers, client, [mut old, mut new]) = two_nodes().await;
        let (ticket, attempt) = hold(&client, &mut old, |request| request).await;
        let release = client.release_claimed("k", ticket.detach(), attempt.claim);
        let (outcome, ()) = tokio::join!(release, async {
            let first = old.claimed_release(7).await;
            new.say(Reply::Leader("b:1".into())).await;
            let second = new.claimed_release(7).await;
            if is_former_first {
                old.withdrawn(first, true).await;
                sleep(ms(1)).await;
            }
            new.withdrawn(second, false).await;
        });
        assert_eq!(outcome.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_the_right_has_released_nothing() {
    let (_server, client, mut peer) = connected4().await;
    let (ticket, _) = hold(&client, &mut peer, |request| request).await;
    let (outcome, ()) = tokio::join!(ticket.release(), async {
        let release = peer.claimed_release(7).await;
        peer.refuse(release.owner, &release.key, Cause::Forbidden)
            .await;
    });
    assert_eq!(outcome.unwrap(), ReleaseOutcome::NotCurrent);
}

#[tokio::test(start_paused = true)]
async fn an_expired_ticket_without_a_claim_is_not_released() {
    let (_server, client, mut peer) = connected().await;
    let (released, dropped) = (
        ticket(&client, &mut peer, 1).await,
        ticket(&client, &mut peer, 2).await,
    );
    sleep(ms(30_000)).await;
    assert_eq!(
        released.release().await.unwrap(),
        ReleaseOutcome::NotCurrent
    );
    drop(dropped);
    peer.expect_silence(10_000).await;
}
