//! The server that users get for their own tests.

use std::time::UNIX_EPOCH;

use tokio::time::sleep;

use super::*;
use crate::testing::{Fault, Server};
use crate::{BusyCause, FOREVER, Loss, OnceOutcome, ReleaseOutcome};

#[tokio::test(start_paused = true)]
async fn leases_expire_unless_renewed_and_a_long_wait_keeps_its_place() {
    let server = Server::new();
    let (one, other) = (server.client().unwrap(), server.client().unwrap());
    let expiring = one.lock("k", ms(0)).await.unwrap();
    assert_error!(other.lock("k", ms(0)).await.unwrap_err(), Error::Timeout);
    let renewed = other
        .lock("k", ms(0))
        .wait(ms(60_000))
        .renew()
        .await
        .unwrap();
    assert_eq!(expiring.loss(), Some(Loss::Expired));
    assert_eq!(
        expiring.release().await.unwrap(),
        ReleaseOutcome::NotCurrent
    );
    let first = ask_with(&one, "k", 0, |request| {
        request.wait_forever().label("first")
    });
    sleep(ms(200_000)).await;
    let second = ask_with(&other, "k", 0, Acquire::wait_forever);
    sleep(ms(100_000)).await;
    assert_eq!(renewed.release().await.unwrap(), ReleaseOutcome::Released);
    let first = outcome(first).await.unwrap();
    assert_eq!(server.holders("k")[0].label.as_str(), "first");
    second.abort();
    drop(first);
    sleep(ms(1)).await;
    assert_eq!(server.holders("k"), []);
}

#[tokio::test(start_paused = true)]
async fn work_within_its_budget_finishes_under_a_maximum_hold() {
    let client = Server::new().client().unwrap();
    let one = client.lock("k", ms(6000)).max_hold(ms(8000));
    one.run(async |_| sleep(ms(5999)).await).await.unwrap();
    let all = client.lock_all(["a", "b"], ms(6000)).max_hold(ms(8000));
    all.run(async |_| sleep(ms(5999)).await).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn readers_share_a_key_but_do_not_pass_a_writer() {
    let client = Server::new().client().unwrap();
    let reader = || client.try_lock("k", ms(0)).shared();
    let readers = (reader().await.unwrap(), reader().await.unwrap());
    let writer = ask(&client, "k", 5000);
    sleep(ms(1)).await;
    assert_error!(reader().await.unwrap_err(), Error::Timeout);
    let next = readers.1.token().get() + 1;
    drop(readers);
    assert_eq!(outcome(writer).await.unwrap().token().get(), next);
}

#[tokio::test(start_paused = true)]
async fn an_injected_failure_ends_one_call_and_is_outlasted_by_one_that_retries() {
    let server = Server::new();
    let request = server.client().unwrap().lock("k", ms(0));
    server.fail_next(Fault::Busy);
    let busy = request.clone().detailed().await.unwrap_err();
    assert_eq!(busy.busy_cause, Some(BusyCause::Limit));
    server.fail_next(Fault::Indeterminate);
    assert_error!(request.clone().await.unwrap_err(), Error::Indeterminate);
    let first = server.holders("k").pop().expect("it was granted").token;
    sleep(ms(1000)).await;
    assert_eq!(server.holders("k"), [], "and is withdrawn");

    server.fail_next(Fault::Indeterminate);
    server.fail_next(Fault::Busy);
    let ticket = request.retry().await.unwrap();
    assert_eq!(ticket.token().get(), first.get() + 2);
    assert_eq!(server.holders("k").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_sticky_lock_ends_with_its_lease_and_a_record_is_forgotten() {
    let server = Server::new();
    let (client, hour) = (server.client().unwrap(), ms(3_600_000));
    client.acquire_sticky("k", "me", hour).await.unwrap();
    client
        .acquire_sticky("endless", "me", FOREVER)
        .await
        .unwrap();
    let once = Once::per(hour)
        .at(UNIX_EPOCH + 7 * hour - ms(1))
        .remember(2 * hour);
    let ran = client.once("job", once, async |_| Ok::<_, Error>(())).await;
    assert_eq!(ran.unwrap(), OnceOutcome::Ran(()));
    let held = || ["k", "job@6", "endless"].map(|key| server.holders(key).len());
    for (pause, expected) in [
        (hour - ms(1), [1, 1, 1]),
        (ms(1), [0, 1, 1]),
        (hour - ms(1), [0, 1, 1]),
        (ms(1), [0, 0, 1]),
    ] {
        sleep(pause).await;
        assert_eq!(held(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_cannot_acquire_more_strictly_than_it_holds() {
    let server = Server::new();
    let client = server.client().unwrap();
    let request = |lease| client.acquire_sticky("k", "me", lease);
    let grant = request(ms(60_000)).permits(3).label("old").await.unwrap();
    for permits in [1, 2] {
        let stricter = request(FOREVER).permits(permits).label("new").await;
        assert_error!(stricter.unwrap_err(), Error::HeldByName);
    }
    for permits in [3, 4] {
        assert_eq!(request(ms(1000)).permits(permits).await.unwrap(), grant);
    }
    assert_eq!(server.holders("k")[0].label.as_str(), "old");
}

#[tokio::test(start_paused = true)]
async fn a_stricter_acquire_is_refused_if_its_name_gets_the_key_meanwhile() {
    // With 1 permit it is still queued at the other's convert. With 2 it has a short grant.
    for permits in [1, 2] {
        let server = Server::new();
        let client = server.client().unwrap();
        let blocker = client.lock("k", ms(0)).await.unwrap();
        let request = client.acquire_sticky("k", "me", FOREVER);
        let shared = tokio::spawn(request.clone().shared().into_future());
        sleep(ms(1)).await;
        let stricter = tokio::spawn(request.permits(permits).into_future());
        sleep(ms(1)).await;
        drop(blocker);
        let grant = shared.await.unwrap().unwrap();
        assert_error!(stricter.await.unwrap().unwrap_err(), Error::HeldByName);
        let holders = server.holders("k");
        assert_eq!((holders.len(), holders[0].token), (1, grant.token));
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_with_another_token_neither_extends_the_lock_nor_uses_up_a_fault() {
    let server = Server::new();
    let client = server.client().unwrap();
    client.acquire_sticky("k", "me", ms(60_000)).await.unwrap();
    server.fail_next(Fault::Busy);
    sleep(ms(59_900)).await;
    let released = client.release_sticky("k", "me", Some(Token::new(99))).await;
    assert_eq!(released.unwrap(), ReleaseOutcome::NotCurrent);
    sleep(ms(100)).await;
    assert_eq!(server.holders("k"), []);
    assert_error!(client.lock("k", ms(0)).await.unwrap_err(), Error::Busy);
}

#[tokio::test(start_paused = true)]
async fn a_caller_waits_for_one_period_and_long_work_keeps_its_lock() {
    let server = Server::new();
    let (client, standby) = (server.client().unwrap(), server.client().unwrap());
    let once = Once::per(ms(600_000)).at(UNIX_EPOCH);
    let (once, started) = (once.remember(ms(1_200_000)), Instant::now());
    let work = async |_: &Ticket| {
        let other = standby.once("job", once.clone(), async |_| Ok::<_, Error>(()));
        assert_error!(other.await.unwrap_err(), Error::Timeout);
        Ok::<_, Error>(started.elapsed().as_secs_f64().round())
    };
    let ran = client.once("job", once.clone(), work).await;
    assert_eq!(ran.unwrap(), OnceOutcome::Ran(600.0));
}

#[cfg(feature = "blocking")]
#[test]
fn the_blocking_client_has_sticky_locks_and_runs() {
    let server = Server::new();
    let client = server.blocking_client().unwrap();
    let grant = client.acquire_sticky("k", "me", FOREVER).acquire().unwrap();
    assert_eq!(client.renew_sticky("k", "me", None).unwrap(), grant);
    let released = client.release_sticky("k", "me", None);
    assert_eq!(released.unwrap(), ReleaseOutcome::Released);

    let once = by_id().label("me");
    let lost = client.once("job", once.clone(), |ticket| {
        server.release_by_force("job");
        ticket.lost()
    });
    assert!(
        lost.is_err_and(|error| matches!(error, Error::NotRecorded(_)) && error.is_lock_lost())
    );
    let run = || {
        client
            .once("job", once.clone(), |_| Ok::<_, Error>(5))
            .unwrap()
    };
    assert_eq!(run(), OnceOutcome::Ran(5));
    assert_eq!(run(), OnceOutcome::Skipped("me ok".parse().unwrap()));
}

#[cfg(feature = "blocking")]
#[test]
fn the_blocking_client_elects_watches_renews_and_takes_several_keys() {
    let server = Server::new();
    let client = server.blocking_client().unwrap();
    let mut leaders = client.leaders("k");
    assert_eq!(leaders.next().unwrap(), None);
    let leadership = client
        .elect("k", "me")
        .lease(ms(250_000))
        .work_budget(ms(1000))
        .acquire()
        .unwrap();
    assert_eq!(leaders.next().unwrap().unwrap().label.as_str(), "me");
    server.release_by_force("k");
    leadership.lost().unwrap();
    assert_eq!(
        (leadership.loss(), client.leader("k").unwrap()),
        (Some(Loss::Refused), None)
    );

    let tickets = client.lock_all(["b", "a"], ms(0)).acquire().unwrap();
    assert!(tickets.renew().unwrap() > ms(0));
    server.release_by_force("b");
    assert_error!(tickets.renew().unwrap_err(), Error::LockLost);
    assert_eq!(tickets.lost().unwrap(), Loss::Refused);
    assert_error!(tickets.renewed().unwrap_err(), Error::LockLost);
    assert_eq!(tickets.release().unwrap(), ReleaseOutcome::NotCurrent);
    assert_eq!(client.holders("a").unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_later_server_grants_greater_tokens() {
    let mut last = u64::from(u32::MAX);
    for _ in 0..3 {
        let client = Server::new().client().unwrap();
        for _ in 0..3 {
            let token = client.lock("k", ms(0)).await.unwrap().token().get();
            assert!(std::mem::replace(&mut last, token) < token, "{token}");
        }
    }
}
