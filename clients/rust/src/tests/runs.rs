//! The time limits of a run, and what it logs. The conformance kit checks how a run is named.

use std::future::pending;

use tokio::time::{sleep, timeout};

use super::*;
use crate::{OnceOutcome, testing};

async fn succeed(client: &Client, key: &str, once: Once) -> Result<OnceOutcome<()>, Error> {
    client.once(key, once.label("me"), async |_| Ok(())).await
}

async fn hang(client: &Client, key: &str, once: Once) -> Result<OnceOutcome<()>, Error> {
    client.once(key, once, async |_| pending().await).await
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_waited_for_as_long_as_a_record_lasts_writes_none() {
    for once in [by_id(), by_id().at_most_once()] {
        for (held_ms, runs) in [(9999, true), (10_000, false)] {
            let server = testing::Server::new();
            let client = server.client().unwrap();
            let other = client.lock("job", ms(0)).await.unwrap();
            let call = succeed(&client, "job", once.clone().remember(ms(10_000)));
            let (ended, ()) = tokio::join!(call, async {
                sleep(ms(held_ms)).await;
                drop(other);
            });
            assert_error!((runs, ended), (true, Ok(_)) | (false, Err(Error::Timeout)));
            assert_eq!(server.holders("job@1").len(), usize::from(runs));
            assert_eq!(server.holders("job"), []);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn work_is_cancelled_one_budget_before_its_maximum_hold() {
    let limited = |hold_ms| by_id().max_hold(ms(hold_ms));
    for (once, lost_ms) in [
        (limited(100_000), 90_000),
        (limited(100_000).work_budget(ms(2000)), 98_000),
        (limited(4000), 2000),
        (limited(8000).work_budget(ms(6000)), 6000),
    ] {
        let server = testing::Server::new();
        let (client, started) = (server.client().unwrap(), Instant::now());
        assert_error!(hang(&client, "job", once).await, Err(Error::LeaseOver));
        assert_eq!(started.elapsed(), ms(lost_ms));
        sleep(ms(1)).await;
        assert_eq!(
            [server.holders("job"), server.holders("job@1")].concat(),
            []
        );
    }
}

#[cfg(feature = "blocking")]
#[test]
fn blocking_work_that_hangs_gives_up_its_key_at_the_maximum_hold() {
    let client = testing::Server::new().blocking_client().unwrap();
    let once = by_id().lease(ms(3000)).max_hold(ms(4000));
    let mut successor = None;
    let hung = client.once("job", once, |_| {
        let waiter = by_id().wait(ms(60_000));
        successor = Some(client.once("job", waiter, |_| Ok::<_, Error>(()))?);
        Ok::<_, Error>(())
    });
    assert!(hung.unwrap_err().is_lock_lost());
    assert_eq!(successor, Some(OnceOutcome::Ran(())));
}

#[tokio::test(start_paused = true)]
async fn an_id_needs_remember_except_to_name_its_record() {
    let (client, once) = (testing::Server::new().client().unwrap(), Once::id("1"));
    let mut ticket = client.lock("job", ms(0)).await.unwrap();
    let whole = succeed(&client, "other", once.clone()).await.unwrap_err();
    for error in [whole, ticket.begin_run(once.clone()).await.unwrap_err()] {
        let is_named = matches!(&error, Error::InvalidInput(text) if text.contains(".remember("));
        assert!(is_named, "{error:?}");
    }
    assert_eq!(once.record_key("job").unwrap().as_str(), "job@1");
}

#[tokio::test(start_paused = true)]
async fn closing_ends_all_but_a_running_job_which_records_its_end() {
    let server = testing::Server::new();
    let client = server.client().unwrap();
    let other = client.lock("other", ms(0)).renew().await.unwrap();
    let work = async |ticket: &Ticket| {
        let (mut watch, started) = (client.watch("job"), Instant::now());
        watch.next().await?;
        let (waiter, watched, ()) =
            tokio::join!(succeed(&client, "job", by_id()), watch.next(), async {
                sleep(ms(1)).await;
                client.close().await;
            });
        assert!(started.elapsed() < ms(100), "{:?}", started.elapsed());
        assert_error!(waiter, Err(Error::Closed | Error::Indeterminate));
        assert_error!(watched, Err(Error::Closed));
        assert_error!(client.holders("job").await, Err(Error::Closed));
        assert_error!(succeed(&client, "new", by_id()).await, Err(Error::Closed));
        sleep(ms(100_000)).await;
        assert!(other.is_lost() && !ticket.is_lost());
        Ok::<_, Error>(())
    };
    let ran = client.once("job", by_id().label("me"), work).await;
    assert_eq!(ran.unwrap(), OnceOutcome::Ran(()));
    assert_eq!(server.holders("job@1")[0].label.as_str(), "me ok");
    sleep(ms(100)).await;
    assert!(!client.is_connected(), "the last job completes the close");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_after_the_close_frees_its_key() {
    let server = testing::Server::new();
    let client = server.client().unwrap();
    let hung = timeout(ms(60_000), hang(&client, "job", by_id()));
    let (hung, ()) = tokio::join!(hung, async {
        sleep(ms(1000)).await;
        client.close().await;
    });
    hung.expect_err("it kept its lock");
    sleep(ms(100)).await;
    assert!(server.holders("job").is_empty() && !client.is_connected());
}

/// Asserts that the runs of this job logged one line for each entry, with its level and text.
#[cfg(feature = "tracing")]
fn assert_logged(job: &str, expected: &[[&str; 2]]) {
    let lines = capture_log()(&format!("record={job}@"));
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, parts) in lines.iter().zip(expected) {
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
    }
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn every_end_but_a_recorded_run_is_logged() {
    let _ = capture_log();
    let client = testing::Server::new().client().unwrap();
    let once = || by_id().label("me");
    for _ in 0..2 {
        succeed(&client, "done;", once()).await.unwrap();
    }
    assert_logged(
        "done;",
        &[["INFO", "`ticketing once --forget --id 1 'done;'`"]],
    );

    let repeated = ["WARN", "may be repeated"];
    let _ = timeout(ms(1000), hang(&client, "failed", once())).await;
    let _ = hang(&client, "failed", once().max_hold(ms(1000))).await;
    for once in [once().retry_failed(), once(), once()] {
        let fail = async |_: &Ticket| Err::<(), _>(Error::Busy);
        let _ = client.once("failed", once, fail).await;
    }
    assert_logged(
        "failed",
        &[repeated, repeated, repeated, ["WARN", "me failed"]],
    );

    let _ = timeout(ms(1000), hang(&client, "started", once().at_most_once())).await;
    assert_logged("started", &[["WARN", "stays recorded as started"]]);

    let _ = timeout(ms(1000), hang(&client, "counted", once().max_attempts(2))).await;
    assert_logged("counted", &[["WARN", "max_attempts=2"]]);

    // A wait for a holder is no wait for a leader, however long it takes.
    let _holder = client.lock("late", ms(0)).lease(ms(100_000)).await.unwrap();
    let _ = succeed(&client, "late", once().remember(ms(5000))).await;
    assert_logged("late", &[["WARN", "`remember` (5s)"]]);

    // A caller that supervises the work reports for itself: no record, a record, and a skip.
    for finishes in [false, true, false] {
        let mut ticket = client.lock("halves", ms(0)).await.unwrap();
        ticket.begin_run(once()).await.unwrap();
        if finishes {
            ticket.finish_run("exit 1").await.unwrap();
        }
    }
    assert_logged("halves", &[]);
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn a_run_warns_once_after_30_s_without_a_leader() {
    let _ = capture_log();
    for (job, cause) in [
        ("down", "a:1: connection refused"),
        ("mute", "a:1: no handshake"),
    ] {
        let server = Server::alone();
        let client = server.client();
        let _listening = (job == "mute").then_some(server);
        let mut call = std::pin::pin!(succeed(&client, job, by_id()));
        timeout(ms(29_999), &mut call).await.unwrap_err();
        assert_logged(job, &[]);
        for wait_ms in [2, 100_000] {
            timeout(ms(wait_ms), &mut call).await.unwrap_err();
            assert_logged(job, &[["WARN", cause]]);
        }
    }
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn a_run_that_waits_at_a_leader_with_another_name_does_not_warn() {
    let _ = capture_log();
    let mut server = Server::alone();
    let client = server.client();
    let mut peer = Peer::authenticate(server.connection().await).await;
    peer.offer(wire::Level::Four).await;
    peer.say(Reply::Leader("alias:1".into())).await;
    let run = timeout(ms(100_000), succeed(&client, "alias", by_id()));
    tokio::select! {
        run = run => drop(run.unwrap_err()),
        () = async { while peer.next().await.is_some() {} } => panic!("the connection was closed"),
    }
    assert_logged("alias", &[]);
}
