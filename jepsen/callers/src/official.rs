//! Calls of the product's client, written down.

use std::time::Duration;

use client::{Client, ReleaseOutcome, Ticket};
use tokio::time::{Instant, sleep_until, timeout};

use checker::history::{
    Answer, Call, ClientKind, Name, Outcome, Recorder, Refusal, Terms, UnknownReason,
};

/// Acquires `key` for the client with this number. Returns the outcome, and the ticket of a grant.
pub async fn acquire(
    recorder: &Recorder,
    client: u32,
    official_client: &Client,
    key: &str,
    times: (u8, u8),
) -> (Outcome, Option<Ticket>) {
    let op = recorder.invoke(client, acquire_call(key, times));
    let result = ask(official_client, key, times).await;
    let outcome = acquired(&result, || recorder.now());
    recorder.finish(op, outcome);
    (outcome, result.ok())
}

/// Acquires like [`acquire`], but drops the future after `patience`. That call is written down as
/// ended only with its wait, because the server may grant it until then.
pub(crate) async fn acquire_or_cancel(
    recorder: &Recorder,
    client: u32,
    official_client: &Client,
    key: &str,
    times: (u8, u8),
    patience: Duration,
) -> Option<Ticket> {
    let op = recorder.invoke(client, acquire_call(key, times));
    let wait_over = Instant::now() + Duration::from_secs(times.0.into());
    let Ok(result) = timeout(patience, ask(official_client, key, times)).await else {
        sleep_until(wait_over).await;
        recorder.finish(op, Outcome::Info(UnknownReason::Cancelled));
        return None;
    };
    recorder.finish(op, acquired(&result, || recorder.now()));
    result.ok()
}

/// Releases a ticket for the client with this number.
pub async fn release(recorder: &Recorder, client: u32, ticket: Ticket) -> Outcome {
    let call = release_call(ticket.key().as_str(), ticket.token().get());
    let op = recorder.invoke(client, call);
    let outcome = give_back(ticket).await;
    recorder.finish(op, outcome);
    outcome
}

/// Returns an acquire with its wait and lease, in seconds, as it is written down.
pub fn acquire_call(key: &str, times: (u8, u8)) -> Call {
    acquire_call_with(key, times, Terms::default())
}

/// Returns an acquire with the terms of level 2 as it is written down.
pub(crate) fn acquire_call_with(key: &str, (wait_s, lease_s): (u8, u8), terms: Terms) -> Call {
    Call::Acquire {
        key: key.into(),
        wait_s,
        lease_s,
        by: ClientKind::Official,
        node: Name::default(),
        session: 0,
        terms,
    }
}

/// Returns a release as it is written down.
pub fn release_call(key: &str, token: u64) -> Call {
    Call::Release {
        key: key.into(),
        token,
        by: ClientKind::Official,
    }
}

/// Acquires `key` with this wait and lease, in seconds.
pub async fn ask(
    official_client: &Client,
    key: &str,
    (wait_s, lease_s): (u8, u8),
) -> Result<Ticket, client::Error> {
    official_client
        .lock(key, Duration::ZERO)
        .wait(Duration::from_secs(wait_s.into()))
        .lease(Duration::from_secs(lease_s.into()))
        .await
}

/// Returns the outcome of an acquire. `clock` tells the time in which a ticket's end is written.
pub fn acquired(result: &Result<Ticket, client::Error>, clock: impl FnOnce() -> u64) -> Outcome {
    match result {
        Ok(ticket) => Outcome::Ok(Answer::Granted {
            token: ticket.token().get(),
            valid_until: Some(valid_until(ticket, clock()).unwrap_or(0)),
        }),
        Err(client::Error::Unsupported) => Outcome::Fail(Refusal::Unsupported),
        Err(client::Error::Timeout) => Outcome::Fail(Refusal::TimedOut),
        Err(client::Error::Busy) => Outcome::Fail(Refusal::Busy),
        Err(client::Error::NotConnected | client::Error::NoLeader) => {
            Outcome::Fail(Refusal::Unserved)
        }
        Err(client::Error::ClientCapacity) => Outcome::Fail(Refusal::Unsent),
        Err(client::Error::InsufficientLease { .. }) => Outcome::Info(UnknownReason::GivenBack),
        Err(error) => unknown(error),
    }
}

/// Returns until when a ticket promises its lock; `None` if it has expired. `now` is read before
/// the ticket, so a process that is paused in between claims less.
pub(crate) fn valid_until(ticket: &Ticket, now: u64) -> Option<u64> {
    let remaining = u64::try_from(ticket.remaining().as_nanos()).unwrap_or(0);
    (remaining > 0).then_some(now + remaining)
}

/// Releases a ticket.
pub async fn give_back(ticket: Ticket) -> Outcome {
    let deadline = Instant::now() + ticket.remaining();
    match ticket.release().await {
        // The client reports a loss that it knows of, whatever the server has done.
        Ok(ReleaseOutcome::NotCurrent) if Instant::now() >= deadline => {
            Outcome::Info(UnknownReason::Expired)
        }
        Ok(ReleaseOutcome::Released) => Outcome::Ok(Answer::Released),
        Ok(ReleaseOutcome::NotCurrent) => Outcome::Ok(Answer::NotCurrent),
        // The grant is over, and perhaps it was this release that ended it.
        Ok(ReleaseOutcome::Over) => Outcome::Info(UnknownReason::Indeterminate),
        Err(error) => unknown(&error),
    }
}

/// Returns the outcome of a call whose error says nothing about the lock.
pub(crate) fn unknown(error: &client::Error) -> Outcome {
    use client::Error::{Auth, Forbidden, Protocol, UnknownReason as UnknownRefusal};
    Outcome::Info(match error {
        Auth | Forbidden | Protocol | UnknownRefusal { .. } => UnknownReason::Unexpected,
        _ => UnknownReason::Indeterminate,
    })
}
