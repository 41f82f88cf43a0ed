//! The cases about sticky locks.

use std::time::Duration;

use client::{Client, Error, FOREVER, ReleaseOutcome, Token, testing};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use wire::envelope::decode_reply;
use wire::{Decode, NONCE_RANDOM_BYTES, Nonce, Reply};

use super::{Connect, LONG, SECOND, is_held, lock, run};
use crate::harness::Server;

const HOUR: Duration = Duration::from_secs(3600);

cases!(
    a_repeat_has_the_same_token_and_never_shortens_the_lease,
    only_the_name_and_its_token_release_a_sticky_lock,
    two_racing_acquires_of_one_name_take_one_permit,
    a_wait_that_is_cancelled_leaves_nothing_held,
    invalid_arguments_are_refused,
);

async fn a_repeat_has_the_same_token_and_never_shortens_the_lease(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let (first, client) = (connect(), connect());
    let grant = first
        .acquire_sticky("k", "me", HOUR)
        .label("a")
        .wait(LONG)
        .await?;
    first.close().await;
    let again = client.acquire_sticky("k", "me", SECOND).wait(LONG).await?;
    let renewed = client.renew_sticky("k", "me", None).await?;
    for seen in [grant, again, renewed] {
        assert_eq!(seen.token, grant.token);
        assert!(
            seen.remaining
                .is_some_and(|left| HOUR - LONG < left && left <= HOUR)
        );
    }
    assert_eq!(client.holders("k").await?[0].label.as_str(), "a");
    let endless = client.acquire_sticky("k", "me", FOREVER).label("b").await?;
    assert_eq!((endless.token, endless.remaining), (grant.token, None));
    assert_eq!(client.renew_sticky("k", "me", Some(HOUR)).await?, endless);
    assert_eq!(client.holders("k").await?[0].label.as_str(), "b");
    Ok(())
}

async fn only_the_name_and_its_token_release_a_sticky_lock(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    let token = client
        .acquire_sticky("k", "me", HOUR)
        .wait(LONG)
        .await?
        .token;
    for wait in [Duration::ZERO, 3 * SECOND] {
        let other = client.acquire_sticky("k", "other", HOUR).wait(wait).await;
        assert!(matches!(other, Err(Error::Timeout)), "{other:?}");
    }
    for (holder, token, expected) in [
        ("other", None, ReleaseOutcome::NotCurrent),
        (
            "me",
            Some(Token::new(token.get() + 1)),
            ReleaseOutcome::NotCurrent,
        ),
        ("me", Some(token), ReleaseOutcome::Released),
        ("me", None, ReleaseOutcome::NotCurrent),
    ] {
        assert_eq!(client.release_sticky("k", holder, token).await?, expected);
    }
    let renewed = client.renew_sticky("k", "me", None).await;
    assert!(matches!(renewed, Err(Error::LockLost)), "{renewed:?}");
    assert!(!is_held(lock(&client, "k")).await?);
    Ok(())
}

async fn two_racing_acquires_of_one_name_take_one_permit(
    connect: Connect<'_>,
) -> Result<(), Error> {
    let client = connect();
    // With one permit the second is refused in the queue. With more, both get a short grant.
    for (key, permits) in [("one", 1), ("two", 2)] {
        let request = client
            .acquire_sticky(key, "me", HOUR)
            .permits(permits)
            .wait(LONG);
        let (one, other) = tokio::try_join!(request.clone().into_future(), request.into_future())?;
        assert_eq!(one.token, other.token);
        assert_eq!(client.holders(key).await?.len(), 1);
    }
    assert!(!is_held(lock(&client, "two").permits(2)).await?);
    Ok(())
}

async fn a_wait_that_is_cancelled_leaves_nothing_held(connect: Connect<'_>) -> Result<(), Error> {
    let (client, waiting) = (connect(), connect());
    let reader = lock(&client, "k").shared().await?;
    let request = waiting.acquire_sticky("k", "me", FOREVER).wait(LONG);
    let waiter = tokio::spawn(request.into_future());
    while !is_held(lock(&client, "k").shared()).await? {
        tokio::time::sleep(SECOND / 100).await;
    }
    waiter.abort();
    // This may overtake the withdrawal, so that the cancelled request is granted.
    drop(reader);
    let _next = lock(&client, "k").await?;
    let renewed = waiting.renew_sticky("k", "me", None).await;
    assert!(matches!(renewed, Err(Error::LockLost)), "{renewed:?}");
    Ok(())
}

async fn invalid_arguments_are_refused(connect: Connect<'_>) -> Result<(), Error> {
    let client = connect();
    for holder in ["", "a b", &"n".repeat(65)] {
        let refused = client.acquire_sticky("k", holder, HOUR).await;
        assert!(matches!(refused, Err(Error::InvalidInput(_))), "{holder}");
    }
    for lease in [Duration::ZERO, 366 * 24 * HOUR + SECOND] {
        let refused = client.acquire_sticky("k", "me", lease).await;
        assert!(matches!(refused, Err(Error::UnsupportedDuration { .. })));
    }
    let renewing = client.acquire_sticky("k", "me", HOUR).renew().await;
    assert!(matches!(renewing, Err(Error::InvalidInput(_))));
    let any_token = client.release_sticky("k", "me", Some(Token::new(0))).await;
    assert!(matches!(any_token, Err(Error::InvalidInput(_))));
    assert!(!is_held(lock(&client, "k")).await?);
    Ok(())
}

/// The convert is repeated, and the short grant's claim cannot end the sticky one.
async fn acquire_despite_a_lost_reply(client: Client) -> Result<(), Error> {
    let grant = client.acquire_sticky("k", "me", FOREVER).wait(LONG).await?;
    assert_eq!(client.renew_sticky("k", "me", None).await?, grant);
    assert_eq!(client.holders("k").await?.len(), 1);
    Ok(())
}

#[test]
fn a_lost_reply_to_the_convert_in_memory() {
    let server = testing::Server::new();
    server.fail_next(testing::Fault::Indeterminate);
    run(async {
        acquire_despite_a_lost_reply(server.client()?).await?;
        // The failure is used up.
        lock(&server.client()?, "other").await.map(drop)
    });
}

#[test]
fn a_lost_reply_to_the_convert_real() {
    let server = Server::single(&[]);
    run(async {
        let proxy = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let client = Client::builder()
            .addresses([proxy.local_addr().expect("it is bound").to_string()])
            .build()?;
        let acquiring = tokio::spawn(acquire_despite_a_lost_reply(client));
        let connect = async || -> std::io::Result<_> {
            Ok((
                proxy.accept().await?.0,
                TcpStream::connect(&server.address).await?,
            ))
        };
        let first = connect().await.expect("the client connects");
        forward_until_converted(first).await.expect("no I/O error");
        let (mut near, mut far) = connect().await.expect("the client connects again");
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        acquiring.await.expect("no panic")
    });
}

/// Forwards a connection, and closes it in place of the first `S`.
async fn forward_until_converted(
    (mut near, mut far): (TcpStream, TcpStream),
) -> std::io::Result<()> {
    let mut challenge = Nonce::from_random([0; NONCE_RANDOM_BYTES]).challenge();
    far.read_exact(&mut challenge).await?;
    near.write_all(&challenge).await?;
    let (mut requests, mut replies) = (Vec::new(), Vec::new());
    loop {
        let read = tokio::select! {
            read = near.read_buf(&mut requests) => read?,
            read = far.read_buf(&mut replies) => read?,
        };
        assert!(read > 0, "the connection ended before the convert");
        far.write_all(&std::mem::take(&mut requests)).await?;
        while let Decode::Complete(reply, length) = decode_reply(&replies) {
            if matches!(reply.message, Reply::Sticky { .. }) {
                return Ok(());
            }
            near.write_all(replies.drain(..length).as_slice()).await?;
        }
    }
}
