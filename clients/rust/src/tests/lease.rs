//! The time that is left of a lease, and work under it.

use wire::Request;

use super::*;

/// Waits `wait_s` for a lock with a lease of `lease_s`, which is granted after `after_ms`. Probes
/// are answered. Returns the outcome and the number of probes.
async fn granted_after(
    after_ms: u64,
    wait_s: u64,
    lease_s: u64,
    budget_ms: u64,
    probing: bool,
) -> (Result<Ticket, Error>, usize) {
    let (_server, client, mut peer) = connected_with(|builder| builder.probing(probing)).await;
    let call = ask_with(&client, "k", budget_ms, move |acquire| {
        acquire.wait(ms(wait_s * 1000)).lease(ms(lease_s * 1000))
    });
    let acquire = peer.acquire().await;
    let granted_at = Instant::now() + ms(after_ms);
    let mut probes = 0;
    while let Ok(request) = tokio::time::timeout_at(granted_at, peer.next()).await {
        let Some(Request::Release(probe)) = request else {
            panic!("{request:?}")
        };
        assert_eq!(probe.token, Token::new(0));
        peer.not_current(&probe).await;
        probes += 1;
    }
    peer.grant(5, &acquire).await;
    let outcome = outcome(call).await;
    if outcome.is_err() {
        peer.expect_release(5).await;
    }
    (outcome, probes)
}

#[tokio::test(start_paused = true)]
async fn a_lease_counts_from_the_newest_probe_that_was_answered_before_the_grant() {
    let (ticket, probes) = granted_after(2300, 9, 3, 1000, true).await;
    assert_eq!(probes, 2, "one a second");
    assert_eq!(ticket.unwrap().remaining(), ms(2700));
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_is_longer_than_the_lease_ends_in_nearly_the_whole_lease() {
    let (ticket, probes) = granted_after(59_500, 60, 10, 9000, true).await;
    assert_eq!(probes, 59);
    assert_eq!(ticket.unwrap().remaining(), ms(9500));
}

#[tokio::test(start_paused = true)]
async fn without_probes_it_counts_from_the_sending_and_a_grant_with_too_little_left_is_released() {
    let (outcome, probes) = granted_after(2300, 9, 3, 1000, false).await;
    assert_eq!(probes, 0);
    assert_error!(
        outcome.unwrap_err(),
        Error::InsufficientLease { granted: true }
    );
    let (outcome, _) = granted_after(2000, 9, 3, 1000, false).await;
    assert_eq!(outcome.unwrap().remaining(), ms(1000), "just enough");
}

#[tokio::test(start_paused = true)]
async fn a_grant_without_anything_left_is_no_ticket_and_may_last() {
    let (outcome, _) = granted_after(3000, 9, 3, 0, false).await;
    let error = outcome.unwrap_err();
    assert!(!error.is_definitive(), "giving it back can fail");
    assert_error!(error, Error::InsufficientLease { granted: true });
}

#[tokio::test(start_paused = true)]
async fn a_probe_without_an_answer_counts_for_nothing() {
    let (_server, client, mut peer) = connected().await;
    let call = ask_with(&client, "k", 1000, |acquire| {
        acquire.wait(ms(9000)).lease(ms(3000))
    });
    let acquire = peer.acquire().await;
    let probe = peer.release().await;
    tokio::time::sleep(ms(1100)).await;
    // The answer comes after the grant: it says nothing about the time before it.
    peer.grant(5, &acquire).await;
    peer.not_current(&probe).await;
    assert_error!(
        failure(call).await,
        Error::InsufficientLease { granted: true }
    );
    peer.expect_release(5).await;
}

#[tokio::test(start_paused = true)]
async fn a_probe_counts_from_its_sending_however_late_its_answer_is() {
    let (_server, client, mut peer) = connected().await;
    let call = ask(&client, "k", 9000);
    let acquire = peer.acquire().await;
    let probe = peer.release().await;
    tokio::time::sleep(ms(600)).await;
    peer.not_current(&probe).await;
    peer.grant(5, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().remaining(), ms(29_400));
}

#[tokio::test(start_paused = true)]
async fn an_answered_release_of_the_same_session_is_as_good_as_a_probe() {
    let (_server, client, mut peer) = connected().await;
    let held = ticket(&client, &mut peer, 1).await;
    let call = ask(&client, "k", 9000);
    let acquire = peer.acquire().await;
    tokio::time::sleep(ms(900)).await;
    let (released, ()) = tokio::join!(held.release(), peer.expect_release(1));
    assert_eq!(released.unwrap(), crate::ReleaseOutcome::Released);
    tokio::time::sleep(ms(50)).await;
    peer.grant(2, &acquire).await;
    assert_eq!(outcome(call).await.unwrap().remaining(), ms(29_950));
}

#[tokio::test(start_paused = true)]
async fn the_lost_signal_comes_when_nothing_is_left_of_the_lease() {
    let (_server, client, mut peer) = connected().await;
    let ticket = ticket(&client, &mut peer, 1).await;
    let (over, started) = (ticket.lost(), Instant::now());
    let told = tokio::time::timeout(ms(60_000), over).await;
    assert!(told.is_ok(), "it is told at all");
    assert_eq!(ticket.remaining(), ms(0));
    assert!((30_000..30_010).contains(&started.elapsed().as_millis()));
}

#[tokio::test(start_paused = true)]
async fn work_under_a_lock_is_followed_by_the_release() {
    let (_server, client, mut peer) = connected().await;
    // As a task, which has to be movable between threads.
    let work = tokio::spawn({
        let client = client.clone();
        async move {
            let ask = client.lock("k", ms(1000)).lease(ms(3000));
            ask.run(async |ticket| {
                tokio::time::sleep(ms(500)).await;
                ticket.token()
            })
            .await
        }
    });
    let acquire = peer.acquire().await;
    let started = Instant::now();
    peer.grant(7, &acquire).await;
    peer.expect_release(7).await;
    assert_eq!(started.elapsed(), ms(500));
    assert_eq!(soon("the end", work).await.unwrap().unwrap(), Token::new(7));
}

/// Does work that takes no time under a lock. `released` serves its release.
async fn done_under_a_lock<F: Future<Output = ()>>(
    released: impl FnOnce(Server, Peer) -> F,
) -> Result<u8, Error> {
    let (server, client, mut peer) = connected().await;
    let ask = client.lock("k", ms(1000)).lease(ms(3000));
    let work = ask.run(async |_| 42);
    let served = async {
        let acquire = peer.acquire().await;
        peer.grant(7, &acquire).await;
        released(server, peer).await;
    };
    tokio::join!(work, served).0
}

#[tokio::test(start_paused = true)]
async fn work_whose_lock_was_lost_before_its_end_is_no_success() {
    let lost = done_under_a_lock(|_, mut peer| async move {
        let release = peer.release().await;
        peer.not_current(&release).await;
    });
    let error = lost.await.unwrap_err();
    assert!(!error.is_definitive());
    assert_error!(error, Error::LockLost);
}

#[tokio::test(start_paused = true)]
async fn work_within_its_lease_is_a_success_though_its_release_was_lost() {
    let unanswered = done_under_a_lock(|_, mut peer| async move {
        peer.release().await;
        peer.closed().await;
    });
    assert_eq!(unanswered.await.unwrap(), 42);
    // The first try ended the grant, as the second one finds.
    let tried_twice = done_under_a_lock(|mut server, mut peer| async move {
        peer.release().await;
        drop(peer);
        let mut peer = server.accept().await;
        let release = peer.release().await;
        peer.not_current(&release).await;
    });
    assert_eq!(tried_twice.await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn work_is_cancelled_when_the_lease_is_over() {
    struct Cancelled<'a>(&'a std::cell::Cell<Option<Instant>>);
    impl Drop for Cancelled<'_> {
        fn drop(&mut self) {
            self.0.set(Some(Instant::now()));
        }
    }
    let (_server, client, mut peer) = connected().await;
    let (asked, cancelled) = (Instant::now(), std::cell::Cell::new(None));
    let ask = client.lock("k", ms(1000)).lease(ms(3000));
    let work = ask.run(async |_| {
        let _cancelled = Cancelled(&cancelled);
        std::future::pending::<()>().await;
    });
    let granted = async {
        let acquire = peer.acquire().await;
        peer.grant(7, &acquire).await;
    };
    let both = async { tokio::join!(work, granted) };
    let ended = tokio::time::timeout(ms(60_000), both).await;
    let (outcome, ()) = ended.expect("the work is cancelled at all");
    assert_error!(outcome.unwrap_err(), Error::LeaseOver);
    let after = cancelled.get().unwrap() - asked;
    assert!((3000..3010).contains(&after.as_millis()), "{after:?}");
    // Without a claim, a release could end the next holder's grant.
    peer.expect_silence(10_000).await;
}
