//! One set of cases against the Rust client's server in memory and against a real one, so that a
//! test which passes with the first does not fail in production.

use std::time::Duration;

use client::{Acquire, BusyCause, Claim, Client, Error, Loss, ReleaseOutcome, Token};
use tokio::task::JoinSet;

const SECOND: Duration = Duration::from_secs(1);

/// Longer than any pause of an overloaded machine.
const LONG: Duration = Duration::from_secs(200);

/// Makes a new client of the server under test.
type Connect<'a> = &'a dyn Fn() -> Client;

/// Declares a test of each case for either server.
macro_rules! cases {
    ($($case:ident),* $(,)?) => {$(
        mod $case {
            #[test]
            fn in_memory() {
                let server = client::testing::Server::new();
                crate::in_memory::run(super::$case(&|| server.client().expect("inside a runtime")));
            }

            #[test]
            fn real() {
                let server = crate::harness::Server::single(&[]);
                let builder = client::Client::builder().addresses([&server.address]);
                let connect = || builder.clone().build().expect("valid settings");
                crate::in_memory::run(super::$case(&connect));
            }
        }
    )*};
}

mod endings;
mod runs;
mod sticky;

cases!(
    a_lock_excludes_others_and_is_not_reentrant,
    a_lease_expires_and_its_holder_cannot_touch_the_next_grant,
    a_release_or_renewal_needs_both_token_and_claim,
    the_smallest_number_of_permits_counts,
    a_reader_does_not_pass_a_writer_until_that_gives_up,
    a_release_by_token_is_a_loss_and_shows_in_a_watch,
    several_keys_are_held_all_or_none,
    a_permit_gets_the_lowest_free_slot_and_a_name_keeps_it,
    urgent_waiters_pass_only_ordinary_ones,
    a_waiter_too_many_finds_the_server_busy,
);

fn run(case: impl Future<Output = Result<(), Error>>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    let ended = runtime.block_on(async { tokio::time::timeout(LONG, case).await });
    ended.expect("the case ends").expect("no call fails");
}

fn lock(client: &Client, key: &str) -> Acquire {
    client.lock(key, Duration::ZERO).wait(LONG).lease(LONG)
}

async fn is_held(request: Acquire) -> Result<bool, Error> {
    match request.wait(Duration::ZERO).await {
        Ok(ticket) => ticket.release().await.map(|_| false),
        Err(Error::Timeout) => Ok(true),
        Err(error) => Err(error),
    }
}

async fn a_lock_excludes_others_and_is_not_reentrant(connect: Connect<'_>) -> Result<(), Error> {
    let (one, other) = (connect(), connect());
    let ticket = lock(&one, "k").await?;
    assert!(is_held(lock(&other, "k")).await?);
    let nested = lock(&one, "k").wait(Duration::ZERO).detailed().await;
    assert!(nested.is_err_and(|failure| failure.is_nested));
    let first = ticket.token();
    drop(ticket);
    assert!(lock(&other, "k").await?.token() > first);
    Ok(())
}

async fn a_lease_expires_and_its_holder_cannot_touch_the_next_grant(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let (one, other) = (connect(), connect());
    let long = lock(&one, "k").await?;
    let claim = long.claim().expect("a claim");
    // A renewal never shortens a lease.
    one.renew("k", long.token(), claim, SECOND).await?;
    tokio::time::sleep(2 * SECOND).await;
    assert!(is_held(lock(&other, "k")).await?);

    let expired = lock(&one, "short").lease(3 * SECOND).await?;
    let (token, claim) = (expired.token(), expired.claim().expect("a claim"));
    let next = lock(&other, "short").await?;
    assert_eq!(expired.loss(), Some(Loss::Expired));
    assert!(matches!(
        one.renew("short", token, claim, LONG).await,
        Err(Error::LockLost)
    ));
    assert_eq!(expired.release().await?, ReleaseOutcome::NotCurrent);
    assert_eq!(next.release().await?, ReleaseOutcome::Released);
    Ok(())
}

async fn a_release_or_renewal_needs_both_token_and_claim(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    let ticket = lock(&client, "k").await?;
    let (claim, token) = (ticket.claim().expect("a claim"), ticket.detach());
    let other_claim = Claim::new([1; 16]).expect("not zero");
    for (token, claim) in [(Token::new(token.get() + 1), claim), (token, other_claim)] {
        assert!(matches!(
            client.renew("k", token, claim, LONG).await,
            Err(Error::LockLost)
        ));
        assert_eq!(
            client.release_claimed("k", token, claim).await?,
            ReleaseOutcome::NotCurrent
        );
    }
    for expected in [ReleaseOutcome::Released, ReleaseOutcome::NotCurrent] {
        assert_eq!(client.release_claimed("k", token, claim).await?, expected);
    }
    Ok(())
}

async fn the_smallest_number_of_permits_counts(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    let _reader = lock(&client, "k").shared().await?;
    assert!(is_held(lock(&client, "k")).await?);
    let permit = lock(&client, "k").permits(2).await?;
    assert!(is_held(lock(&client, "k").shared()).await?);
    assert_eq!(permit.release().await?, ReleaseOutcome::Released);
    assert!(!is_held(lock(&client, "k").shared()).await?);
    Ok(())
}

async fn a_reader_does_not_pass_a_writer_until_that_gives_up(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    let _reader = lock(&client, "k").shared().await?;
    let writer = tokio::spawn(lock(&connect(), "k").into_future());
    while !is_held(lock(&client, "k").shared()).await? {
        tokio::time::sleep(SECOND / 100).await;
    }
    writer.abort();
    lock(&client, "k").shared().await.map(drop)
}

async fn a_release_by_token_is_a_loss_and_shows_in_a_watch(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let (holder, operator) = (connect(), connect());
    let mut watch = operator.watch("k");
    assert_eq!(watch.next().await?, []);
    let ticket = lock(&holder, "k").label("me").renew().await?;
    let holders = watch.next().await?;
    assert_eq!(
        (holders[0].token, holders[0].label.as_str()),
        (ticket.token(), "me")
    );
    assert_eq!(
        operator.release("k", ticket.token()).await?,
        ReleaseOutcome::Released
    );
    assert_eq!(watch.next().await?, []);
    assert_eq!(ticket.lost().await, Loss::Refused);
    assert_eq!(ticket.release().await?, ReleaseOutcome::NotCurrent);
    Ok(())
}

async fn several_keys_are_held_all_or_none(connect: Connect<'_>) -> Result<(), Error> {
    let (one, other) = (connect(), connect());
    let _second = lock(&other, "b").await?;
    let both = one.lock_all(["b", "a"], Duration::ZERO).lease(LONG);
    assert!(matches!(
        both.wait(Duration::ZERO).await,
        Err(Error::Timeout)
    ));
    lock(&other, "a").wait(LONG / 2).await.map(drop)
}

async fn a_waiter_too_many_finds_the_server_busy(connect: Connect<'_>) -> Result<(), Error> {
    let clients = [connect(), connect(), connect()];
    let _ticket = lock(&clients[0], "k").await?;
    let mut waiters = JoinSet::new();
    for client in clients.iter().cycle().take(2049) {
        waiters.spawn(lock(client, "k").detailed());
    }
    let first = waiters
        .join_next()
        .await
        .expect("a task")
        .expect("no panic");
    assert!(first.is_err_and(|failure| failure.busy_cause == Some(BusyCause::Limit)));
    Ok(())
}

async fn a_permit_gets_the_lowest_free_slot_and_a_name_keeps_it(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    let permit = || lock(&client, "k").permits(3);
    let named = |key| client.acquire_sticky(key, "me", LONG);
    let first = permit().await?;
    let (second, third) = (named("k").permits(3).await?, permit().await?);
    assert_eq!(
        [first.slot(), second.slot, third.slot()],
        [0, 1, 2].map(Some)
    );
    assert_eq!(first.release().await?, ReleaseOutcome::Released);
    assert_eq!(named("k").permits(3).await?.slot, Some(1));
    assert_eq!(client.renew_sticky("k", "me", None).await?.slot, Some(1));
    assert_eq!(permit().await?.slot(), Some(0));
    assert_eq!(named("exclusive").await?.slot, Some(0));
    Ok(())
}

async fn urgent_waiters_pass_only_ordinary_ones(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    let request = || lock(&client, "k");
    let holder = request().await?;
    let token = async |request: Acquire| request.await.map(|ticket| ticket.token());
    // One connection keeps the order of the requests.
    let (ordinary, first, second, released) = tokio::try_join!(
        token(request()),
        token(request().urgent()),
        token(request().urgent()),
        async {
            assert!(is_held(request().urgent()).await?);
            holder.release().await
        }
    )?;
    assert!(first < second && second < ordinary && released == ReleaseOutcome::Released);
    Ok(())
}
