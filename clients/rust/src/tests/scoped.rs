//! The renewal of work under [`Acquire::run`] and [`Client::with_lock`].

use std::future::pending;

use tokio::time::sleep;

use super::level4::*;
use super::*;

#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
async fn work_keeps_its_keys_unless_the_caller_chose_a_lease() {
    let client = crate::testing::Server::new().client().unwrap();
    let work = async || {
        sleep(ms(100_000)).await;
        assert_error!(client.try_lock("k", ms(0)).await, Err(Error::Timeout));
    };
    let one = client.with_lock("k", ms(10_000), async |_| work().await);
    one.await.unwrap();
    let all = client.lock_all(["j", "k"], ms(10_000));
    all.run(async |_| work().await).await.unwrap();

    let (plain, started) = (client.lock("k", ms(10_000)), Instant::now());
    let limited = plain.clone().lease(crate::DEFAULT_LEASE);
    assert_error!(
        limited.run(async |_| work().await).await,
        Err(Error::LeaseOver)
    );
    assert_eq!(started.elapsed(), ms(30_000));
    plain.await.unwrap().lost().await;
    assert_eq!(started.elapsed(), ms(60_000), "a ticket does not renew");
}

#[tokio::test(start_paused = true)]
async fn work_whose_renewals_fail_is_cancelled_one_budget_before_the_deadline() {
    let (_server, client, mut peer) = connected4().await;
    let started = Instant::now();
    let work = client.with_lock("k", ms(10_000), async |_| pending::<()>().await);
    let (ended, ()) = tokio::join!(work, async {
        let attempt = peer.attempt().await;
        peer.grant_attempt(7, &attempt).await;
    });
    assert_error!(ended, Err(Error::LeaseOver));
    assert_eq!(started.elapsed(), ms(20_000));
}

#[tokio::test(start_paused = true)]
async fn at_level_1_work_gets_a_plain_lease_unless_it_asked_for_renewal() {
    let (_server, client, mut peer) = connected().await;
    let (request, started) = (client.lock("k", ms(10_000)), Instant::now());
    let work = request.clone().run(async |_| pending::<()>().await);
    let (ended, ()) = tokio::join!(work, async {
        let acquire = peer.acquire().await;
        peer.grant(7, &acquire).await;
    });
    assert_error!(ended, Err(Error::LeaseOver));
    assert_eq!(started.elapsed(), ms(30_000));
    let (asked, ()) = tokio::join!(request.renew().run(async |_| ()), peer.expect_probe());
    assert_error!(asked, Err(Error::Unsupported));
}

#[cfg(all(feature = "blocking", feature = "testing"))]
#[test]
fn blocking_work_renews_unless_the_caller_chose_a_lease() {
    let server = crate::testing::Server::new();
    let client = server.blocking_client().unwrap();
    // With this budget, a renewal is due after a third of a second.
    let (one, all) = (
        client.lock("k", ms(29_000)),
        client.lock_all(["a", "b"], ms(29_000)),
    );
    one.run(|ticket| ticket.renewed()).unwrap().unwrap();
    all.run(|tickets| tickets.renewed()).unwrap().unwrap();
    let plain = client.lock("k", ms(0)).lease(ms(1000));
    let _ = plain.run(|ticket| assert_error!(ticket.renewed(), Err(Error::LockLost)));
}
