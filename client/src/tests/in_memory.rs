//! The server that users get for their own tests.

use tokio::time::sleep;

use super::*;
use crate::testing::{Fault, Server};
use crate::{BusyCause, Loss, ReleaseOutcome};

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
async fn readers_share_a_key_but_do_not_pass_a_writer() {
    let client = Server::new().client().unwrap();
    let reader = || client.try_lock("k", ms(0)).shared();
    let readers = (reader().await.unwrap(), reader().await.unwrap());
    let writer = ask(&client, "k", 5000);
    sleep(ms(1)).await;
    assert_error!(reader().await.unwrap_err(), Error::Timeout);
    drop(readers);
    assert_eq!(outcome(writer).await.unwrap().token(), Token::new(3));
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
    assert_eq!(server.holders("k").len(), 1, "it was granted");
    sleep(ms(1000)).await;
    assert_eq!(server.holders("k"), [], "and is withdrawn");

    server.fail_next(Fault::Indeterminate);
    server.fail_next(Fault::Busy);
    let ticket = request.retry().await.unwrap();
    assert_eq!(ticket.token(), Token::new(3));
    assert_eq!(server.holders("k").len(), 1);
}

#[cfg(feature = "blocking")]
#[test]
fn the_blocking_client_elects_watches_renews_and_takes_several_keys() {
    let server = Server::new();
    let client = server.blocking_client().unwrap();
    let mut leaders = client.leaders("k");
    assert_eq!(leaders.next().unwrap(), None);
    let leadership = client.elect("k", "me", ms(250_000), ms(1000)).unwrap();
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
