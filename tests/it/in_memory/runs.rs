//! The cases about jobs that run once.

use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use client::{Client, Error, Once, OnceOutcome, ReleaseOutcome, Ticket};

use super::{Connect, LONG, SECOND, is_held, lock};

cases!(
    one_caller_of_a_period_runs_until_the_record_is_released,
    a_waiter_takes_over_from_a_runner_that_is_lost,
    a_run_at_most_once_is_not_taken_over,
    a_failed_run_is_recorded_unless_it_is_to_be_retried,
    a_runner_that_lost_its_lock_cannot_finish,
    a_long_label_is_cut_and_keeps_the_outcome,
    a_waiter_takes_over_from_work_that_reaches_its_maximum_hold,
    invalid_runs_are_refused,
);

const RAN: OnceOutcome<()> = OnceOutcome::Ran(());

fn skipped(label: &str) -> OnceOutcome<()> {
    OnceOutcome::Skipped(label.parse().expect("a label"))
}

fn by(runner: &str) -> Once {
    Once::id("v1").label(runner).lease(LONG)
}

async fn succeed(client: &Client, once: Once) -> Result<OnceOutcome<()>, Error> {
    client.once("job", once, async |_| Ok(())).await
}

async fn one_caller_of_a_period_runs_until_the_record_is_released(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let (one, other) = (connect(), connect());
    let at = |seconds: u32| {
        Once::per(LONG)
            .at(UNIX_EPOCH + seconds * SECOND)
            .label("me")
    };
    let both = tokio::try_join!(succeed(&one, at(200)), succeed(&other, at(399)))?;
    assert!(
        both == (RAN, skipped("me ok")) || both == (skipped("me ok"), RAN),
        "{both:?}"
    );
    assert_eq!(succeed(&one, at(400)).await?, RAN);
    assert!(!is_held(lock(&one, "job")).await?);
    let forgotten = one.release_sticky("job@1", "once", None).await?;
    assert_eq!(forgotten, ReleaseOutcome::Released);
    assert_eq!(succeed(&one, at(200)).await?, RAN);
    Ok(())
}

/// Starts a run and takes its lock away while a second caller is on its way. Returns what the
/// second one does.
async fn after_a_lost_runner(connect: Connect<'_>, first: Once) -> Result<OnceOutcome<()>, Error> {
    let (runner, other) = (connect(), connect());
    let (working, token) = tokio::sync::oneshot::channel();
    let work = async |ticket: &Ticket| {
        working.send(ticket.token()).expect("the case waits");
        pending::<Result<(), Error>>().await
    };
    let (lost, second) = tokio::join!(runner.once("job", first, work), async {
        let token = token.await.expect("the work starts");
        let early = succeed(&other, by("b").wait(Duration::ZERO)).await;
        assert!(matches!(early, Err(Error::Timeout)), "{early:?}");
        let both = tokio::try_join!(succeed(&other, by("b")), other.release("job", token));
        both.map(|(second, _)| second)
    });
    assert!(matches!(lost, Err(Error::LeaseOver)), "{lost:?}");
    second
}

async fn a_waiter_takes_over_from_a_runner_that_is_lost(connect: Connect<'_>) -> Result<(), Error> {
    assert_eq!(after_a_lost_runner(connect, by("a")).await?, RAN);
    assert_eq!(succeed(&connect(), by("c")).await?, skipped("b ok"));
    Ok(())
}

async fn a_run_at_most_once_is_not_taken_over(connect: Connect<'_>) -> Result<(), Error> {
    let second = after_a_lost_runner(connect, by("a").at_most_once()).await?;
    assert_eq!(second, skipped("a started"));
    let (client, next) = (connect(), Once::id("v2").label("a").at_most_once());
    assert_eq!(succeed(&client, next.clone()).await?, RAN);
    assert_eq!(succeed(&client, next).await?, skipped("a ok"));
    Ok(())
}

async fn a_failed_run_is_recorded_unless_it_is_to_be_retried(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    for once in [by("a").retry_failed(), by("b")] {
        let fail = async |_: &Ticket| Err::<(), _>(Error::Io(std::io::Error::other("its own")));
        assert!(matches!(
            client.once("job", once, fail).await,
            Err(Error::Io(_))
        ));
    }
    assert_eq!(
        succeed(&client, by("c").retry_failed()).await?,
        skipped("b failed")
    );
    Ok(())
}

async fn a_runner_that_lost_its_lock_cannot_finish(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    let mut ticket = lock(&client, "job").await?;
    for _repeat in 0..2 {
        assert_eq!(ticket.begin_run(by("a").at_most_once()).await?, None);
    }
    assert_eq!(
        client.release("job", ticket.token()).await?,
        ReleaseOutcome::Released
    );
    let error = ticket.finish_run("ok").await.expect_err("it is fenced");
    assert!(
        matches!(error, Error::NotRecorded(_)) && error.is_lock_lost(),
        "{error:?}"
    );
    assert_eq!(succeed(&client, by("b")).await?, skipped("a started"));
    Ok(())
}

async fn a_long_label_is_cut_and_keeps_the_outcome(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    let mut ticket = lock(&client, "job").await?;
    assert_eq!(ticket.begin_run(by(&"é".repeat(100))).await?, None);
    ticket.finish_run("exit 3").await?;
    let expected = skipped(&format!("{} exit 3", "é".repeat(60)));
    assert_eq!(succeed(&client, by("b")).await?, expected);

    assert_eq!(succeed(&client, Once::id("v2")).await?, RAN);
    let label = client.holders("job@v2").await?[0].label.to_string();
    assert!(
        label.ends_with(&format!(":{} ok", std::process::id())),
        "{label}"
    );
    Ok(())
}

async fn a_waiter_takes_over_from_work_that_reaches_its_maximum_hold(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    let hang = async |_: &Ticket| pending::<Result<(), Error>>().await;
    let hung = client.once("job", by("a").max_hold(SECOND), hang).await;
    assert!(hung.as_ref().is_err_and(Error::is_lock_lost), "{hung:?}");
    assert_eq!(succeed(&client, by("b")).await?, RAN);
    Ok(())
}

async fn invalid_runs_are_refused(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    for once in [
        Once::id("i".repeat(125)),
        Once::id(""),
        Once::id("a@b"),
        Once::per(Duration::ZERO),
        Once::per(SECOND * 3 / 2),
        by("a\nb"),
        by("a").remember(client::FOREVER),
        by("a").at_most_once().retry_failed(),
    ] {
        let refused = succeed(&client, once.clone()).await;
        let is_invalid = matches!(
            refused,
            Err(Error::InvalidInput(_) | Error::UnsupportedDuration { .. })
        );
        assert!(is_invalid, "{once:?}: {refused:?}");
    }
    assert_eq!(succeed(&client, Once::id("i".repeat(124))).await?, RAN);
    let longest = Once::per(Duration::from_secs(u64::MAX));
    assert_eq!(succeed(&client, longest).await?, RAN);
    Ok(())
}
