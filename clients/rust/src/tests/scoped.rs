//! The renewal of work under [`Acquire::run`] and [`Client::with_lock`].

use std::future::pending;

use super::level4::*;
use super::*;

#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
async fn work_keeps_its_keys_whatever_its_lease() {
    let client = crate::testing::Server::new().client().unwrap();
    let work = async || {
        tokio::time::sleep(ms(100_000)).await;
        assert_error!(client.try_lock("k", ms(0)).await, Err(Error::Timeout));
    };
    let one = client.with_lock("k", ms(10_000), async |_| work().await);
    one.await.unwrap();
    let all = client.lock_all(["j", "k"], ms(10_000));
    all.run(async |_| work().await).await.unwrap();

    let short = client.lock("k", ms(1000)).lease(ms(4000));
    short.clone().run(async |_| work().await).await.unwrap();
    let all = client.lock_all(["j", "k"], ms(1000)).lease(ms(4000));
    all.run(async |_| work().await).await.unwrap();

    let started = Instant::now();
    short.await.unwrap().lost().await;
    assert_eq!(started.elapsed(), ms(4000), "a ticket does not renew");
}

#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
async fn the_maximum_hold_limits_work_that_hangs() {
    let client = crate::testing::Server::new().client().unwrap();
    let request = client.lock("k", ms(1000)).lease(ms(4000));
    let (started, limited) = (Instant::now(), request.clone().max_hold(ms(10_000)));
    let ended = limited.run(async |_| pending::<()>().await).await;
    assert_error!(ended, Err(Error::LeaseOver));
    assert_eq!(started.elapsed(), ms(9000));
    drop(request.await.unwrap());
    assert_eq!(started.elapsed(), ms(9000), "the key is released");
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

#[tokio::test(start_paused = true)]
async fn at_level_1_work_ends_with_its_lease_or_its_maximum_hold() {
    for (hold_ms, ended_ms) in [(2000, 2000), (9000, 4000)] {
        let (_server, client, mut peer) = connected().await;
        let (request, started) = (client.lock("k", ms(0)).lease(ms(4000)), Instant::now());
        let work = request
            .max_hold(ms(hold_ms))
            .run(async |_| pending::<()>().await);
        let (ended, ()) = tokio::join!(work, async {
            let acquire = peer.acquire().await;
            peer.grant(7, &acquire).await;
        });
        assert_error!(ended, Err(Error::LeaseOver));
        assert_eq!(started.elapsed(), ms(ended_ms));
    }
}

#[cfg(all(feature = "blocking", feature = "testing"))]
#[test]
fn blocking_work_renews_whatever_its_lease() {
    let server = crate::testing::Server::new();
    let client = server.blocking_client().unwrap();
    // With this budget, a renewal is due after a third of a second.
    let (one, all) = (
        client.lock("k", ms(29_000)),
        client.lock_all(["a", "b"], ms(29_000)),
    );
    one.run(|ticket| ticket.renewed()).unwrap().unwrap();
    all.run(|tickets| tickets.renewed()).unwrap().unwrap();
    let chosen = client.lock("k", ms(59_000)).lease(ms(60_000));
    chosen.run(|ticket| ticket.renewed()).unwrap().unwrap();
}
