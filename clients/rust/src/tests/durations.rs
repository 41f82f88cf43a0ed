//! The ranges of the arguments: durations, budgets and keys.

use super::*;

const fn nanos(seconds: u64, nanos: u32) -> Duration {
    Duration::new(seconds, nanos)
}

/// Returns the wait and the lease in the frame that is sent for these, in seconds, or the error.
async fn sent(wait: Duration, lease: Duration, budget: Duration) -> Result<(u8, u8), Error> {
    let (_server, client, mut peer) = connected().await;
    let call = client.lock("k", budget).wait(wait).lease(lease);
    tokio::select! {
        biased;
        ended = call => match ended {
            Err(error) => {
                // Nothing was sent.
                drop(client);
                peer.closed().await;
                Err(error)
            }
            Ok(ticket) => panic!("{ticket:?}"),
        },
        acquire = peer.acquire() => Ok((acquire.wait.0, acquire.lease.seconds())),
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_lease_suggests_renew() {
    let error = sent(ms(0), ms(251_000), ms(0)).await.unwrap_err();
    assert!(error.to_string().contains("`.renew()`"), "{error}");
    assert_eq!(error.without_remedy(), "lease must be 1 to 250 seconds");
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_suggests_retry() {
    let error = sent(ms(256_000), ms(30_000), ms(0)).await.unwrap_err();
    assert!(error.to_string().contains("`.retry()`"), "{error}");
    assert_eq!(error.without_remedy(), "wait must be 0 to 255 seconds");
}

#[tokio::test(start_paused = true)]
async fn a_budget_above_the_lease_suggests_a_longer_lease() {
    let error = sent(ms(0), ms(30_000), ms(45_000)).await.unwrap_err();
    assert!(error.to_string().contains("`.lease(..)`"), "{error}");
    assert!(error.without_remedy().ends_with("the work budget"));
}

#[tokio::test(start_paused = true)]
async fn durations_are_rounded_up_to_seconds_and_never_clamped() {
    let some = nanos(30, 0);
    let cases = [
        (nanos(0, 0), Some(0), None),
        (nanos(0, 1), Some(1), Some(1)),
        (nanos(0, 999_000_000), Some(1), Some(1)),
        (nanos(1, 0), Some(1), Some(1)),
        (nanos(1, 1), Some(2), Some(2)),
        (nanos(249, 1), Some(250), Some(250)),
        (nanos(250, 0), Some(250), Some(250)),
        (nanos(250, 1_000_000), Some(251), None),
        (nanos(255, 0), Some(255), None),
        (nanos(255, 500_000_000), None, None),
        (nanos(256, 0), None, None),
        (Duration::MAX, None, None),
    ];
    for (duration, as_wait, as_lease) in cases {
        match (sent(duration, some, ms(0)).await, as_wait) {
            (Ok((wait, _)), Some(expected)) => assert_eq!(wait, expected, "{duration:?}"),
            (Err(Error::UnsupportedDuration { what, min, max }), None) => {
                assert_eq!((what, min, max), ("wait", ms(0), ms(255_000)));
            }
            (result, _) => panic!("{duration:?}: {result:?}"),
        }
        match (sent(some, duration, ms(0)).await, as_lease) {
            (Ok((_, lease)), Some(expected)) => assert_eq!(lease, expected, "{duration:?}"),
            (Err(Error::UnsupportedDuration { what, min, max }), None) => {
                assert_eq!((what, min, max), ("lease", ms(1000), ms(250_000)));
            }
            (result, _) => panic!("{duration:?}: {result:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_budget_is_at_most_the_lease_as_it_is_sent() {
    let wait = nanos(5, 0);
    for (lease, budget) in [
        (nanos(30, 0), nanos(0, 0)),
        (nanos(30, 0), nanos(30, 0)),
        (nanos(29, 1), nanos(30, 0)),
        (nanos(250, 0), nanos(250, 0)),
    ] {
        assert!(sent(wait, lease, budget).await.is_ok(), "{budget:?}");
    }
    for (lease, budget) in [
        (nanos(30, 0), nanos(30, 1)),
        (nanos(30, 0), nanos(31, 0)),
        (nanos(1, 0), nanos(250, 0)),
    ] {
        let error = sent(wait, lease, budget).await.unwrap_err();
        assert!(error.is_definitive(), "nothing was sent");
        assert_error!(error, Error::InsufficientLease { granted: false }, budget);
    }
    for budget in [nanos(250, 1), Duration::MAX] {
        let error = sent(wait, nanos(250, 0), budget).await.unwrap_err();
        assert_eq!(error.to_string(), "work budget must be 0 to 250 seconds");
        assert_error!(error, Error::UnsupportedDuration { .. });
    }
}

#[tokio::test(start_paused = true)]
async fn keys_are_checked_before_anything_is_sent() {
    let (_server, client, mut peer) = connected().await;
    let long = "k".repeat(128);
    for key in [
        "",
        "a b",
        " ",
        "a\n",
        "a\r",
        "\r",
        &"k".repeat(129),
        &"ü".repeat(65),
    ] {
        let error = client.lock(key, ms(0)).await.unwrap_err();
        assert_error!(error, Error::InvalidInput(_), key);
        let error = client.release(key, Token::new(1)).await.unwrap_err();
        assert_error!(error, Error::InvalidInput(_), key);
    }
    for key in ["k", "a\tb", "在庫", "\0", &long] {
        let (outcome, ()) = tokio::join!(client.release(key, Token::new(1)), async {
            let release = peer.release().await;
            assert_eq!(release.key.as_str(), key);
            peer.released(&release).await;
        });
        assert_eq!(outcome.unwrap(), crate::ReleaseOutcome::Released);
    }
}
