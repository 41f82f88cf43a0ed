//! Several locks that are held together.
//!
//! Handles: two callers that each hold a key which the other one waits for. Every caller acquires
//! its keys in the order of their bytes, so waits cannot form a cycle. The earlier keys are renewed
//! while it waits for a later one, and all are released if that fails.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use wire::{Key, Token};

use crate::{Error, Loss, ReleaseOutcome, Ticket};

/// The maximum number of keys in [`Client::lock_all`](crate::Client::lock_all).
pub const KEYS_MAX: usize = 16;

/// The locks of one [`Client::lock_all`](crate::Client::lock_all). Dropping this releases them in
/// the background.
#[derive(Debug)]
#[must_use = "dropping the tickets releases the locks"]
pub struct TicketSet(Vec<Ticket>);

impl TicketSet {
    pub(crate) fn new(tickets: Vec<Ticket>) -> Self {
        Self(tickets)
    }

    /// Returns a future that ends when one of `tickets` is lost.
    pub(crate) fn first_loss(tickets: &[Ticket]) -> impl Future<Output = Loss> + Send + use<> {
        first(tickets.iter().map(Ticket::lost).map(Box::pin).collect())
    }

    /// Returns the tickets, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &Ticket> {
        self.0.iter()
    }

    /// Returns the fencing token of `key`, if it is one of these.
    pub fn token(&self, key: &str) -> Option<Token> {
        let ticket = self.iter().find(|ticket| ticket.key().as_str() == key);
        ticket.map(Ticket::token)
    }

    /// Returns the time for which all locks are surely still held.
    pub fn remaining(&self) -> Duration {
        self.iter().map(Ticket::remaining).min().unwrap_or_default()
    }

    /// Returns what is left of the [maximum hold](crate::Acquire::max_hold), if one was set.
    pub fn hold_remaining(&self) -> Option<Duration> {
        self.iter().filter_map(Ticket::hold_remaining).min()
    }

    /// Returns whether the locks renew automatically. For the command line, and no part of the
    /// public API.
    #[doc(hidden)]
    pub fn is_renewed(&self) -> bool {
        self.iter().all(Ticket::is_renewed)
    }

    /// Returns why a lock was lost, or `None` while all are held.
    pub fn loss(&self) -> Option<Loss> {
        self.iter().find_map(Ticket::loss)
    }

    /// Returns whether any of the locks is lost.
    pub fn is_lost(&self) -> bool {
        self.loss().is_some()
    }

    /// Returns a future that ends when any of the locks is lost, see [`Ticket::lost`].
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + use<> {
        Self::first_loss(&self.0)
    }

    /// Renews all locks and returns [`remaining`](Self::remaining).
    ///
    /// # Errors
    ///
    /// Those of [`Ticket::renew`].
    pub async fn renew(&self) -> Result<Duration, Error> {
        for renewed in all(self.iter().map(Ticket::renew).map(Box::pin).collect()).await {
            renewed?;
        }
        Ok(self.remaining())
    }

    /// Returns a future that ends when any of the locks is renewed, see [`Ticket::renewed`].
    pub fn renewed(&self) -> impl Future<Output = ()> + Send + use<> {
        first(self.iter().map(Ticket::renewed).map(Box::pin).collect())
    }

    /// Releases all locks at once. The outcome is [`ReleaseOutcome::NotCurrent`] if that of any
    /// lock is, and [`ReleaseOutcome::Released`] only if those of all are.
    ///
    /// # Errors
    ///
    /// Those of [`Ticket::release`].
    pub async fn release(self) -> Result<ReleaseOutcome, Error> {
        let releases = self.0.into_iter().map(Ticket::release).map(Box::pin);
        let weight = |outcome: &Result<ReleaseOutcome, Error>| match outcome {
            Ok(ReleaseOutcome::Released) => 0,
            Ok(ReleaseOutcome::Over) => 1,
            Err(_) => 2,
            Ok(ReleaseOutcome::NotCurrent) => 3,
        };
        let worst = all(releases.collect()).await.into_iter().max_by_key(weight);
        worst.unwrap_or(Ok(ReleaseOutcome::Released))
    }

    /// Leaves the locks held and returns their tokens, see [`Ticket::detach`].
    pub fn detach(self) -> Vec<(Key, Token)> {
        let detach = |ticket: Ticket| (ticket.key().clone(), ticket.detach());
        self.0.into_iter().map(detach).collect()
    }
}

impl From<Ticket> for TicketSet {
    fn from(ticket: Ticket) -> Self {
        Self(vec![ticket])
    }
}

impl IntoIterator for TicketSet {
    type Item = Ticket;
    type IntoIter = std::vec::IntoIter<Ticket>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a TicketSet {
    type Item = &'a Ticket;
    type IntoIter = std::slice::Iter<'a, Ticket>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// Returns the keys in the order of acquiring, without duplicates.
pub(crate) fn order_keys(
    keys: impl Iterator<Item = Result<Key, String>>,
) -> Result<Vec<Key>, String> {
    let mut keys = keys.collect::<Result<Vec<_>, _>>()?;
    keys.sort();
    keys.dedup();
    match keys.len() {
        1..=KEYS_MAX => Ok(keys),
        count => Err(format!(
            "1 to {KEYS_MAX} keys can be locked together, not {count}"
        )),
    }
}

/// Returns the output of the first future that ends.
async fn first<F: Future>(mut futures: Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        let mut polls = futures
            .iter_mut()
            .map(|future| future.as_mut().poll(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

/// Runs the futures together and returns their outputs, in no particular order.
async fn all<F: Future>(mut futures: Vec<Pin<Box<F>>>) -> Vec<F::Output> {
    let mut outputs = Vec::new();
    poll_fn(|context| {
        futures.retain_mut(|future| match future.as_mut().poll(context) {
            Poll::Ready(output) => {
                outputs.push(output);
                false
            }
            Poll::Pending => true,
        });
        match futures.is_empty() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    outputs
}
