//! A semaphore of n permits is n locks, `name#1` to `name#n`. The server knows nothing of it.
//!
//! Each key has one holder, so there are never more than n. A request first tries the keys one
//! after the other, from a random one on: it then takes no key that it does not use. If all are
//! held, it waits in the queues of all, so that no permit stays free while a request waits. It
//! keeps the first grant. The other acquires end like any dropped call.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use wire::Key;

use crate::Error;

/// The most permits of a semaphore. A request that waits has one acquire under way for each.
pub(crate) const PERMITS_MAX: usize = 64;

/// Returns the keys of the semaphore `name`. `random` chooses the first one.
pub(crate) fn permit_keys(name: &Key, permits: usize, random: u32) -> Result<Vec<Key>, Error> {
    if !(1..=PERMITS_MAX).contains(&permits) {
        let fault = format!("a semaphore has 1 to {PERMITS_MAX} permits, not {permits}");
        return Err(Error::InvalidInput(fault));
    }
    let mut keys = (1..=permits)
        .map(|number| Key::try_from(format!("{name}#{number}")))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Error::InvalidInput(format!("{name}#{permits}: {error}")))?;
    keys.rotate_left(random as usize % permits);
    Ok(keys)
}

/// Acquires one of `keys`. `ask` acquires one key; its flag asks for an immediate try.
pub(crate) async fn any_permit<T, F: Future<Output = Result<T, Error>>>(
    keys: Vec<Key>,
    waits: bool,
    retries: bool,
    ask: impl Fn(Key, bool) -> F,
) -> Result<T, Error> {
    for key in &keys {
        match ask(key.clone(), true).await {
            Err(Error::Timeout) => {}
            Err(Error::Busy) if retries && waits => break,
            outcome => return outcome,
        }
    }
    if !waits {
        return Err(Error::Timeout);
    }
    let requests = keys.into_iter().map(|key| Box::pin(ask(key, false)));
    first_grant(requests.collect()).await
}

/// Returns the first grant and drops the other requests. If all fail, the error is definitive only
/// if all are, and [`Error::Timeout`] only if all are.
async fn first_grant<T>(
    mut requests: Vec<Pin<Box<impl Future<Output = Result<T, Error>>>>>,
) -> Result<T, Error> {
    let mut failure = Error::Timeout;
    while !requests.is_empty() {
        let (index, outcome) = poll_fn(|context| {
            for (index, request) in requests.iter_mut().enumerate() {
                if let Poll::Ready(outcome) = request.as_mut().poll(context) {
                    return Poll::Ready((index, outcome));
                }
            }
            Poll::Pending
        })
        .await;
        drop(requests.remove(index));
        match outcome {
            Ok(grant) => return Ok(grant),
            Err(Error::Timeout) => {}
            Err(error) if failure.is_definitive() => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}
