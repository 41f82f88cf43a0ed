//! Leader election among the users' processes: the holder of a key leads.

use std::time::Duration;

use tokio::time::Instant;
use wire::Token;

use crate::clock::timeout_at;
use crate::dispatcher::Dispatcher;
use crate::{Acquire, Error, ReleaseOutcome, Ticket};

/// The wait of a candidate's request: the longest one, so that it keeps its place in the queue.
const CAMPAIGN_WAIT: Duration = Duration::from_secs(255);

/// The shortest time between two requests of a candidate.
const CAMPAIGN_INTERVAL: Duration = Duration::from_secs(1);

/// The right to lead for one lease, won by [`Client::campaign`](crate::Client::campaign). Dropping
/// it resigns in the background.
///
/// **Leadership lasts at most 250 s**, because a lease can't be renewed. The leader then stops and
/// campaigns again, behind the candidates that wait. So the leader changes with each lease while
/// there are several. This suits work that another process can take over cheaply, such as a
/// scheduler. It does not suit a primary that should stay for days.
///
/// A leader that crashes has a successor when its lease ends, so a short lease makes that gap
/// short. A lost connection does not end leadership. A forced release by an operator does, and the
/// leader is not told: let each write carry [`Leadership::token`].
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leadership {
    ticket: Ticket,
    notice: Duration,
}

impl Leadership {
    /// Repeats `request` until it is granted, or fails in a way that waiting does not mend.
    ///
    /// After an unknown outcome this is as safe as [`Acquire::ask_again`], for the same reason.
    pub(crate) async fn win(
        dispatcher: &Dispatcher,
        request: Acquire,
        notice: Duration,
    ) -> Result<Self, Error> {
        loop {
            let next = Instant::now() + CAMPAIGN_INTERVAL;
            match request.clone().wait(CAMPAIGN_WAIT).await_answer().await {
                Ok(ticket) => return Ok(Self { ticket, notice }),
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
            timeout_at(&dispatcher.settings.runtime, next, dispatcher.closed()).await;
        }
    }

    /// Returns the fencing token, which is greater than those of all earlier leaders.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(leadership: Leadership) -> Result<(), Error> {
    /// println!("leading under token {}", leadership.token());
    /// # Ok(()) }
    /// ```
    pub fn token(&self) -> Token {
        self.ticket.token()
    }

    /// Returns whether the leader must stop: no more than the notice is left of its lease.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(leadership: Leadership) -> Result<(), Error> {
    /// while !leadership.is_lost() {
    ///     // One step of the work, which takes less than the notice.
    /// }
    /// # Ok(()) }
    /// ```
    pub fn is_lost(&self) -> bool {
        self.ticket.remaining() <= self.notice
    }

    /// Returns a future that ends when [`is_lost`](Self::is_lost) becomes true. It needs no server
    /// for that. Otherwise it is like [`Ticket::lease_over`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(leadership: Leadership) -> Result<(), Error> {
    /// # let lead = async {};
    /// tokio::select! {
    ///     biased;
    ///     () = leadership.lost() => eprintln!("stepping down"),
    ///     () = lead => {}
    /// }
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.ticket.lease_down_to(self.notice)
    }

    /// Lets the next candidate lead at once.
    ///
    /// # Errors
    ///
    /// Those of [`Ticket::release`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example(leadership: Leadership) -> Result<(), Error> {
    /// leadership.resign().await?;
    /// # Ok(()) }
    /// ```
    pub async fn resign(self) -> Result<ReleaseOutcome, Error> {
        self.ticket.release().await
    }
}
