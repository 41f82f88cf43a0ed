//! A release that begins in time, and finds that the grant has ended.

use tokio::time::{advance, sleep, sleep_until};

use super::level4::*;
use super::*;
use crate::ReleaseOutcome::{NotCurrent, Over};

/// Every reply of these tests comes within the 5 s for which a release is tried.
const LEASE: Duration = ms(3000);

/// Grants token 7 now, and replies to its release after `reply_ms` that it is not current.
async fn grant_and_deny(peer: &mut Peer, reply_ms: u64) {
    let reply_at = Instant::now() + ms(reply_ms);
    let attempt = peer.attempt().await;
    peer.grant_attempt(7, &attempt).await;
    deny(peer, reply_at).await;
}

/// Leaves renewals unanswered, and replies to the next release that its token is not current.
async fn deny(peer: &mut Peer, reply_at: Instant) {
    let release = loop {
        if let Request::Withdraw(release) = peer.any_request().await {
            break release;
        }
    };
    sleep_until(reply_at).await;
    peer.withdrawn(release, false).await;
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_the_grant_decides_what_a_release_reports() {
    type Set = fn(Acquire) -> Acquire;
    let plain: Set = |request| request;
    let early_signal: Set = |request| request.notice(ms(2000));
    let short_hold: Set = |request| request.max_hold(ms(1000));
    // The options, the end of the work, and the time of the reply.
    let cases: [(Set, u64, u64, _); 9] = [
        (plain, 500, 3000, Over),
        (plain, 500, 2999, NotCurrent),
        (plain, 3000, 3500, NotCurrent),
        (early_signal, 500, 3000, Over),
        (early_signal, 500, 2999, NotCurrent),
        (early_signal, 1000, 3000, NotCurrent),
        // The server knows nothing of this maximum hold, and keeps the grant for its whole lease.
        (short_hold, 500, 3000, Over),
        (short_hold, 500, 2999, NotCurrent),
        // This ticket outlasts its lease without being lost.
        (Acquire::renew_until_refused, 3000, 3100, NotCurrent),
    ];
    for (row, (set, work_ms, reply_ms, expected)) in cases.into_iter().enumerate() {
        let (_server, client, mut peer) = connected4().await;
        let release = async {
            let ticket = set(client.lock("k", ms(0)).lease(LEASE)).await.unwrap();
            advance(ms(work_ms)).await;
            ticket.release().await.unwrap()
        };
        let (outcome, ()) = tokio::join!(release, grant_and_deny(&mut peer, reply_ms));
        assert_eq!(outcome, expected, "row {row}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_moves_that_deadline() {
    for (reply_ms, expected) in [(5000, Over), (4999, NotCurrent)] {
        let (_server, client, mut peer) = connected4().await;
        let reply_at = Instant::now() + ms(reply_ms);
        let (ticket, _) = hold(&client, &mut peer, |request| request.lease(LEASE)).await;
        sleep(ms(2000)).await;
        let (renewed, ()) = tokio::join!(ticket.renew(), async {
            let renew = peer.renewal().await;
            peer.renewed(&renew).await;
        });
        renewed.unwrap();
        let (outcome, ()) = tokio::join!(ticket.release(), deny(&mut peer, reply_at));
        assert_eq!(outcome.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_ended_in_time_returns_its_value() {
    #[cfg(feature = "tracing")]
    let logged = capture_log();
    for (key, reply_ms, is_lost) in [("log-late-reply", 3000, false), ("k", 2999, true)] {
        let (_server, client, mut peer) = connected4().await;
        let block = client.lock(key, ms(1000)).lease(LEASE).run(async |_| 7);
        let (ended, ()) = tokio::join!(block, grant_and_deny(&mut peer, reply_ms));
        assert_error!(
            (is_lost, ended),
            (false, Ok(7)) | (true, Err(Error::LockLost))
        );
    }
    #[cfg(feature = "tracing")]
    assert!(!logged("log-late-reply").concat().contains("lost"));
}

#[tokio::test(start_paused = true)]
async fn a_block_that_outlasted_its_lease_fails() {
    let (_server, client, mut peer) = connected4().await;
    let request = client.lock("k", ms(0)).lease(LEASE).renew_until_refused();
    let block = request.run(async |_| advance(LEASE).await);
    let (ended, ()) = tokio::join!(block, grant_and_deny(&mut peer, 3100));
    assert_error!(ended, Err(Error::LockLost));
}

#[tokio::test(start_paused = true)]
async fn each_key_of_a_set_has_its_own_deadline() {
    // The deadlines are at 3,000 and 3,400 ms. `None` is a key that the server releases.
    for (replies_ms, is_lost) in [
        ([Some(3000), None], false),
        ([Some(3400), Some(3400)], false),
        ([Some(3000), Some(3399)], true),
    ] {
        let (_server, client, mut peer) = connected4().await;
        let started = Instant::now();
        let request = client.lock_all(["a", "b"], ms(0)).lease(LEASE);
        let (ended, ()) = tokio::join!(request.run(async |_| 7), async {
            for (token, waited_ms) in [(7, 0), (8, 400)] {
                let attempt = peer.attempt().await;
                sleep(ms(waited_ms.into())).await;
                peer.grant_after(token, &attempt, waited_ms).await;
            }
            let releases = [peer.claimed_release(7).await, peer.claimed_release(8).await];
            for (release, reply_ms) in releases.into_iter().zip(replies_ms) {
                sleep_until(started + ms(reply_ms.unwrap_or(0))).await;
                peer.withdrawn(release, reply_ms.is_none()).await;
            }
        });
        assert_error!(
            (is_lost, ended),
            (false, Ok(7)) | (true, Err(Error::LockLost)),
            replies_ms
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_resignation_follows_the_same_rule() {
    for (reply_ms, expected) in [(3000, Over), (2999, NotCurrent)] {
        let (_server, client, mut peer) = connected4().await;
        let resign = async { client.elect("k", "").lease(LEASE).await?.resign().await };
        let (outcome, ()) = tokio::join!(resign, grant_and_deny(&mut peer, reply_ms));
        assert_eq!(outcome.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_a_ticket_reports_the_reply() {
    let (_server, client, mut peer) = connected4().await;
    let reply_at = Instant::now() + LEASE;
    let (ticket, attempt) = hold(&client, &mut peer, |request| request.lease(LEASE)).await;
    let release = client.release_claimed("k", ticket.detach(), attempt.claim);
    let (outcome, ()) = tokio::join!(release, deny(&mut peer, reply_at));
    assert_eq!(outcome.unwrap(), NotCurrent);
}
