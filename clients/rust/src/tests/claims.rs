//! Acquires under a claim: when they are withdrawn, and how they are retried.

use tokio::time::sleep;

use super::level4::*;
use super::*;
use crate::BusyCause;

fn retrying(client: &Client, wait_ms: u64) -> JoinHandle<Result<Ticket, Error>> {
    ask_with(client, "k", 1000, move |request| {
        request.wait(ms(wait_ms)).retry()
    })
}

#[tokio::test(start_paused = true)]
async fn each_call_has_a_claim_of_its_own_and_a_ticket_is_never_withdrawn() {
    let (_server, client, mut peer) = connected4().await;
    let (first, one) = hold(&client, &mut peer, |request| {
        request.label("a b").permits(3)
    })
    .await;
    let (second, other) = hold(&client, &mut peer, |request| request).await;
    assert_eq!(
        (one.label.as_str(), one.limit.get(), one.attempt),
        ("a b", 3, 1)
    );
    assert_ne!(one.claim, other.claim);
    assert_eq!(first.claim(), Some(one.claim));
    let _ = second.detach();
    drop(first);
    peer.expect_claimed_release(7).await;
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_counts_from_the_sending_plus_the_wait_but_never_from_the_future() {
    for (waited_ms, remaining_ms) in [(0, 22_000), (7500, 29_500), (u32::MAX, 30_000)] {
        let (_server, client, mut peer) = connected4().await;
        let call = ask(&client, "k", 10_000);
        let attempt = peer.attempt().await;
        peer.expect_silence(8000).await;
        peer.grant_after(7, &attempt, waited_ms).await;
        assert_eq!(outcome(call).await.unwrap().remaining(), ms(remaining_ms));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_is_withdrawn_and_keeps_the_connection() {
    let (_server, client, mut peer) = connected4().await;
    let call = ask(&client, "k", 60_000);
    let attempt = peer.attempt().await;
    call.abort();
    peer.expect_withdrawal(&attempt).await;
    peer.refuse(attempt.owner, &attempt.key, Cause::Superseded)
        .await;
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_follows_its_withdrawal_is_withdrawn_again() {
    let (_server, client, mut peer) = connected4().await;
    let call = ask(&client, "k", 60_000);
    let attempt = peer.attempt().await;
    call.abort();
    peer.expect_withdrawal(&attempt).await;
    peer.grant_attempt(7, &attempt).await;
    peer.expect_withdrawal(&attempt).await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_reported_and_withdrawn_on_the_next_leader() {
    let (_servers, client, [mut old, mut new]) = two_nodes().await;
    let call = ask(&client, "k", 5000);
    let attempt = old.attempt().await;
    drop(old);
    assert_error!(failure(call).await, Error::Indeterminate);
    new.say(Reply::Leader("b:1".into())).await;
    new.expect_withdrawal(&attempt).await;
    new.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_waits_for_the_connection_after_one_that_broke_the_protocol() {
    let (mut server, client, mut peer) = connected4().await;
    let call = ask(&client, "k", 5000);
    let attempt = peer.attempt().await;
    peer.raw(b"Zebra\n").await;
    assert_error!(failure(call).await, Error::Indeterminate);
    assert_error!(failure(ask(&client, "k", 5000)).await, Error::Protocol);
    accept(&mut server).await.expect_withdrawal(&attempt).await;
}

#[tokio::test(start_paused = true)]
async fn a_grant_with_too_little_lease_is_withdrawn() {
    let (_server, client, mut peer) = connected4().await;
    let call = ask_with(&client, "k", 29_000, |request| request);
    let attempt = peer.attempt().await;
    sleep(ms(2000)).await;
    peer.grant_attempt(7, &attempt).await;
    assert_error!(
        failure(call).await,
        Error::InsufficientLease { granted: true }
    );
    peer.expect_withdrawal(&attempt).await;
}

#[tokio::test(start_paused = true)]
async fn closing_waits_for_the_withdrawals() {
    for retries in [false, true] {
        let (_server, client, mut peer) = connected4().await;
        let call = if retries {
            retrying(&client, 5000)
        } else {
            ask(&client, "k", 5000)
        };
        let attempt = peer.attempt().await;
        let started = Instant::now();
        tokio::join!(client.close(), async {
            sleep(ms(200)).await;
            peer.expect_withdrawal(&attempt).await;
            peer.refuse(attempt.owner, &attempt.key, Cause::Superseded)
                .await;
        });
        assert!((200..220).contains(&started.elapsed().as_millis()));
        assert_error!(failure(call).await, Error::Indeterminate);
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_are_told_apart_and_need_no_withdrawal() {
    let (_server, client, mut peer) = connected4().await;
    for (cause, busy) in [
        (Cause::Limit, BusyCause::Limit),
        (Cause::Quarantine, BusyCause::Quarantine),
        (Cause::DiskFull, BusyCause::DiskFull),
    ] {
        let call = tokio::spawn(client.lock("k", ms(0)).detailed());
        let attempt = peer.attempt().await;
        peer.refuse(attempt.owner, &attempt.key, cause).await;
        let failure = call.await.unwrap().unwrap_err();
        assert_error!(failure.error, Error::Busy);
        assert_eq!(failure.busy_cause, Some(busy));
    }
    let call = retrying(&client, 5000);
    let attempt = peer.attempt().await;
    peer.refuse(attempt.owner, &attempt.key, Cause::Forbidden)
        .await;
    assert_error!(failure(call).await, Error::Forbidden);
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_retrying_call_waits_for_a_busy_server_with_growing_pauses() {
    let (_server, client, mut peer) = connected4().await;
    let (started, call) = (Instant::now(), retrying(&client, 4000));
    for (number, at_ms) in (1..).zip([0, 50, 150, 350, 750, 1550, 2550, 3550]) {
        let attempt = peer.attempt().await;
        assert_eq!((attempt.attempt, started.elapsed()), (number, ms(at_ms)));
        peer.refuse(attempt.owner, &attempt.key, Cause::Quarantine)
            .await;
    }
    assert_error!(failure(call).await, Error::Busy);
    assert_eq!(started.elapsed(), ms(4000));
}

#[tokio::test(start_paused = true)]
async fn the_grant_of_an_older_attempt_is_neither_used_nor_released() {
    let (_servers, client, [mut old, mut new]) = two_nodes().await;
    let call = retrying(&client, 5000);
    let first = old.attempt().await;
    new.say(Reply::Leader("b:1".into())).await;
    let second = new.attempt().await;
    assert_eq!((second.claim, second.attempt), (first.claim, 2));
    old.grant_attempt(7, &first).await;
    new.expect_silence(100).await;
    assert!(!call.is_finished());
    new.grant_attempt(8, &second).await;
    let ticket = outcome(call).await.unwrap();
    assert_eq!(ticket.token(), Token::new(8));
    tokio::join!(old.expect_silence(5000), new.expect_silence(5000));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_after_a_lost_attempt_is_one_and_the_claim_is_still_withdrawn() {
    let (mut server, client, mut peer) = connected4().await;
    let call = retrying(&client, 5000);
    let first = peer.attempt().await;
    drop(peer);
    let mut peer = accept(&mut server).await;
    let second = peer.attempt().await;
    peer.time_out_attempt(&second).await;
    assert_error!(failure(call).await, Error::Timeout);
    peer.expect_withdrawal(&first).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_repeats_its_claim_before_the_frames_wait_ends() {
    let (_server, client, mut peer) = connected4().await;
    assert_error!(
        failure(ask(&client, "k", 256_000)).await,
        Error::UnsupportedDuration { .. }
    );
    let (started, call) = (Instant::now(), retrying(&client, 600_000));
    let mut last = peer.attempt().await;
    for (at_s, wait) in [(250, 255), (500, 100)] {
        let next = peer.attempt().await;
        assert_eq!((started.elapsed().as_secs(), next.wait.0), (at_s, wait));
        assert_eq!((next.claim, next.attempt), (last.claim, last.attempt + 1));
        peer.refuse(last.owner, &last.key, Cause::Superseded).await;
        last = next;
    }
    peer.time_out_attempt(&last).await;
    assert_error!(failure(call).await, Error::Timeout);
    peer.expect_silence(60_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_without_end_outlasts_an_outage_and_works_at_level_1() {
    let mut server = Server::alone();
    let client = server.client_with(|builder| builder.probing(false));
    let call = ask_with(&client, "k", 0, Acquire::wait_forever);
    sleep(ms(900_000)).await;
    while server.is_dialled() {}
    let mut peer = server.accept().await;
    let acquire = peer.acquire().await;
    peer.expect_silence(u64::from(acquire.wait.0) * 1000 - 100)
        .await;
    peer.time_out(&acquire).await;
    let acquire = peer.acquire().await;
    peer.grant(7, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().token(), Token::new(7));
}

#[tokio::test(start_paused = true)]
async fn invalid_options_are_refused_before_anything_is_sent() {
    let (_server, client, mut peer) = connected4().await;
    let lock = || client.lock("k", ms(0));
    for request in [
        lock().label("two\nlines"),
        lock().label("x".repeat(129)),
        lock().permits(0),
        lock().permits(1025),
        lock().permits(65_537),
    ] {
        assert_error!(request.await.unwrap_err(), Error::InvalidInput(_));
    }
    let error = lock().max_hold(ms(0)).await.unwrap_err();
    assert_error!(error, Error::InsufficientLease { granted: false });
    peer.expect_silence(1000).await;
}
