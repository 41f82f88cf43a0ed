//! Leader election among the users' processes: the holder of a key leads.

use std::time::Duration;

use tokio::time::Instant;
use wire::{Holder, Token};

use crate::call::carrier::Carrier as _;
use crate::connection::dispatcher::Dispatcher;
use crate::{Acquire, Error, Loss, ReleaseOutcome, Ticket, Watch};

/// The shortest time between two requests of a candidate.
const CAMPAIGN_INTERVAL: Duration = Duration::from_secs(1);

/// The right to lead. Dropping it resigns in the background.
///
/// Won by [`Client::elect`](crate::Client::elect), it renews itself and lasts until the leader
/// resigns, crashes, is cut off from the cluster or is released by force.
///
/// A leader that crashes has a successor when its lease expires, so a short lease makes that gap
/// short. Let each write carry [`Leadership::token`]: a leader that was paused or released by force
/// may learn of that late.
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leadership {
    ticket: Ticket,
}

impl Leadership {
    /// Repeats `request` until it is granted, or fails in a way that waiting does not mend.
    ///
    /// After an unknown outcome this is as safe as [`Acquire::retry`], for the same reason.
    pub(crate) async fn win(dispatcher: &Dispatcher, request: Acquire) -> Result<Self, Error> {
        loop {
            let next = Instant::now() + CAMPAIGN_INTERVAL;
            match request.clone().await_answer().await {
                Ok(ticket) => {
                    // The work may run in another task than the one that resigns.
                    ticket.held.signal_release();
                    return Ok(Self { ticket });
                }
                Err(
                    Error::Timeout
                    | Error::Busy
                    | Error::Indeterminate
                    | Error::InsufficientLease { granted: true }
                    | Error::NotConnected
                    | Error::NoLeader
                    | Error::ClientCapacity,
                ) => {}
                Err(error) => return Err(error),
            }
            dispatcher.pause_until(next).await;
        }
    }

    /// Returns the fencing token, which is greater than those of all earlier leaders.
    pub fn token(&self) -> Token {
        self.ticket.token()
    }

    /// Returns whether the leader must stop: no more than the notice is left of its lease, or a
    /// renewal was refused. Once true, it stays true.
    pub fn is_lost(&self) -> bool {
        self.loss().is_some()
    }

    /// Returns why the leader must stop, or `None` while it leads.
    pub fn loss(&self) -> Option<Loss> {
        self.ticket.loss()
    }

    /// Returns a future that ends when [`is_lost`](Self::is_lost) becomes true, or when this
    /// resigns or is dropped. It needs no server for that, and can move to another task.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.ticket.lease_over()
    }

    /// Ends the futures of [`lost`](Self::lost), and then lets the next candidate lead at once.
    ///
    /// # Errors
    ///
    /// Those of [`Ticket::release`].
    pub async fn resign(self) -> Result<ReleaseOutcome, Error> {
        self.ticket.release().await
    }
}

/// The leaders of an election as they change, made by [`Client::leaders`](crate::Client::leaders).
/// It is advisory, like any [`Watch`].
#[derive(Debug)]
#[must_use = "nothing is sent before `next` is called"]
pub struct Leaders(pub(crate) Watch);

impl Leaders {
    /// See [`Watch::on_contact`].
    pub fn on_contact(mut self, listener: impl FnMut(bool) + Send + Sync + 'static) -> Self {
        self.0 = self.0.on_contact(listener);
        self
    }

    /// Returns the current leader at the first call, and afterwards waits for a change. `None`
    /// means that no one leads.
    ///
    /// # Errors
    ///
    /// Those of [`Watch::next`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(mut leaders: Leaders) -> Result<(), Error> {
    /// while let Some(leader) = leaders.next().await? {
    ///     println!("sending requests to {}", leader.label);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn next(&mut self) -> Result<Option<Holder>, Error> {
        Ok(self.0.next().await?.into_iter().next())
    }
}
