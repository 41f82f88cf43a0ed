//! The cases about jobs that run once.

use std::future::pending;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::{Client, Error, Once, OnceOutcome, ReleaseOutcome, RunOutcome, Ticket};

use super::{Connect, LONG, SECOND, is_held, lock};

cases!(
    one_caller_of_a_period_runs_until_the_record_is_released,
    a_waiter_takes_over_from_a_runner_that_is_lost,
    a_run_at_most_once_is_not_taken_over,
    a_failed_run_is_recorded_unless_it_is_to_be_retried,
    a_runner_that_lost_its_lock_cannot_finish,
    a_long_label_is_cut_and_keeps_the_outcome,
    a_waiter_takes_over_from_work_that_reaches_its_maximum_hold,
    attempts_are_counted_and_limited,
    a_schedule_names_the_run_by_its_tick,
    invalid_runs_are_refused,
);

const RAN: OnceOutcome<()> = OnceOutcome::Ran(());

fn skipped(label: &str) -> OnceOutcome<()> {
    OnceOutcome::Skipped(label.parse().expect("a label"))
}

fn by_id(id: impl Into<String>) -> Once {
    Once::id(id).remember(LONG)
}

fn by(runner: &str) -> Once {
    by_id("v1").label(runner).lease(LONG)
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
            .remember(2 * LONG)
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
    let (client, next) = (connect(), by_id("v2").label("a").at_most_once());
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

    // An outcome that no label can hold still leaves a record.
    for (id, outcome) in [("long", &*"x".repeat(200)), ("lines", "no\nshop")] {
        let (mut ticket, once) = (lock(&client, "job").await?, by_id(id).label("me"));
        ticket.begin_run(once.clone()).await?;
        ticket.finish_run(outcome).await?;
        assert_eq!(succeed(&client, once).await?, skipped("me failed"));
    }

    assert_eq!(succeed(&client, by_id("v2")).await?, RAN);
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

async fn attempts_are_counted_and_limited(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    // The run, its limit, the attempt and last success or the record that a caller finds, its end.
    for (id, limit, expected, end) in [
        ("a", None, Ok((1, None)), "crash"),
        ("a", None, Ok((2, None)), "retry"),
        ("a", None, Ok((3, None)), "ok"),
        ("b", Some(3), Ok((1, Some("a"))), "crash"),
        ("b", None, Err("me started"), ""),
        ("b", Some(1), Err("me started"), ""),
        ("b", Some(3), Ok((2, Some("a"))), "retry"),
        ("b", Some(3), Ok((3, Some("a"))), "retry"),
        ("b", Some(9), Err("me exit 1"), ""),
        ("c", Some(3), Ok((1, Some("a"))), "failed"),
        ("c", Some(3), Err("me failed"), ""),
    ] {
        let mut ticket = lock(&client, "job").await?;
        let once = limit.into_iter().fold(by_id(id), Once::max_attempts);
        let record = ticket.begin_run(once.label("me")).await?;
        let found = ticket
            .run()
            .and_then(|run| Some((run.attempt?, run.last_success.as_deref())));
        let record = record.unwrap_or_default();
        assert_eq!(found.ok_or(record.as_str()), expected, "{id}");
        match end {
            "ok" | "failed" => ticket.finish_run(end).await?,
            "retry" => assert_eq!(ticket.fail_run("exit 1").await?, ReleaseOutcome::Released),
            _ => drop(ticket),
        }
    }
    for (id, outcome) in [("a", RunOutcome::Ok), ("b", RunOutcome::Failed)] {
        assert_eq!(succeed(&client, by_id(id)).await?.outcome(), outcome);
    }
    Ok(())
}

async fn a_schedule_names_the_run_by_its_tick(connect: Connect<'_>) -> Result<(), Error> {
    let (client, started) = (connect(), SystemTime::now());
    for (at, id) in [
        (1_709_251_184, "2024-02-29T23:59Z"),
        (1_709_251_185, "2024-03-01T00:00Z"),
        (1_735_689_540, "2024-12-31T23:59Z"),
        (1_735_689_600, "2025-01-01T00:00Z"),
    ] {
        let once = Once::schedule("* * * * *", "Asia/Tokyo")
            .at(UNIX_EPOCH + at * SECOND)
            .remember(LONG);
        let work = async |ticket: &Ticket| {
            let run = ticket.run().expect("it has begun");
            let next_tick = started..SystemTime::now() + 76 * SECOND;
            assert!(run.due.is_some_and(|due| next_tick.contains(&due)));
            Ok::<_, Error>(run.id.clone())
        };
        let ran = client.once("job", once.clone().label("me"), work).await?;
        assert_eq!(ran, OnceOutcome::Ran(id.to_owned()));
        assert_eq!(succeed(&client, once).await?, skipped("me ok"));
    }
    for (cron, is_valid) in [
        (" @DAILY ", true),
        (" 0  0\t* *\u{a0}* ", true),
        ("0 0 0 * * *", false),
        ("0 0 * *", false),
        ("@reboot", false),
        ("@daily @daily", false),
    ] {
        let ended = succeed(
            &client,
            Once::schedule(cron, "UTC").at(UNIX_EPOCH).remember(LONG),
        )
        .await;
        let is_refused =
            matches!(&ended, Err(Error::InvalidInput(it)) if it.contains("five fields"));
        assert!(
            if is_valid { ended.is_ok() } else { is_refused },
            "{cron}: {ended:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_real_server_explains_a_wrong_schedule() {
    let server = crate::harness::Server::single(&[]);
    let client = Client::builder()
        .addresses([&server.address])
        .build()
        .unwrap();
    for (cron, tz, words) in [("", "UTC", "five fields"), ("@daily", "Mars", "time zone")] {
        let refused = succeed(&client, Once::schedule(cron, tz)).await;
        let explains = matches!(&refused, Err(Error::InvalidInput(text)) if text.contains(words));
        assert!(explains, "{refused:?}");
    }
}

async fn invalid_runs_are_refused(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    for once in [
        by_id("i".repeat(125)),
        by_id(""),
        Once::id("forgotten"),
        Once::per(LONG).at(UNIX_EPOCH),
        Once::schedule("@daily", "UTC").at(UNIX_EPOCH),
        by_id("a@b"),
        Once::per(Duration::ZERO),
        Once::per(SECOND * 3 / 2),
        Once::per((366 * 86_400 + 1) * SECOND),
        Once::per(Duration::from_secs(u64::MAX)),
        by("a\nb"),
        by("a").remember(client::FOREVER),
        by("a").at_most_once().retry_failed(),
        by("a").at_most_once().max_attempts(2),
        by("a").max_attempts(0),
        by("a").max_attempts(1001),
        by("a").grace(SECOND),
        Once::per(LONG).grace(367 * 86_400 * SECOND),
        Once::schedule("@daily\n+retry", "UTC"),
        Once::schedule("@daily", "x".repeat(2000)),
    ] {
        let refused = succeed(&client, once.clone()).await;
        let is_invalid = matches!(
            refused,
            Err(Error::InvalidInput(_) | Error::UnsupportedDuration { .. })
        );
        assert!(is_invalid, "{once:?}: {refused:?}");
    }
    assert_eq!(succeed(&client, by_id("i".repeat(124))).await?, RAN);
    let longest = Once::per(366 * 86_400 * SECOND);
    assert_eq!(succeed(&client, longest).await?, RAN);
    Ok(())
}
