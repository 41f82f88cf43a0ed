//! Leader election among the users' processes: the holder of a key leads. A candidate is an acquire
//! that renews and waits without a time limit, and a [`Leadership`] wraps its ticket.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::Instant;
use wire::{Holder, Key, Token};

use crate::call::carrier::Carrier as _;
use crate::lease::held::LossPolicy;
use crate::{Acquire, Error, Loss, ReleaseOutcome, Ticket, Watch};

/// The lease of a term unless it is set. It is shorter than a lock's, because no one leads for that
/// long after a leader has crashed.
const ELECTION_LEASE: Duration = Duration::from_secs(10);

/// The shortest time between two requests of a candidate.
const CAMPAIGN_INTERVAL: Duration = Duration::from_secs(1);

/// A request to lead, made by [`Client::elect`](crate::Client::elect). Awaiting it waits for one
/// term, and returns the [`Leadership`]. It borrows nothing, and a clone asks for another term.
///
/// # Errors
///
/// - [`Error::InvalidInput`], [`Error::UnsupportedDuration`]: an argument is invalid.
/// - [`Error::InsufficientLease`]: the work budget is not shorter than the lease.
/// - [`Error::Forbidden`], [`Error::Auth`], [`Error::Protocol`], [`Error::UnknownReason`],
///   [`Error::Unsupported`], [`Error::Closed`], [`Error::RuntimeEnded`].
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before the request is awaited"]
pub struct Elect {
    acquire: Acquire,
    lease: Duration,
    work_budget: Option<Duration>,
}

impl Elect {
    pub(super) fn new(acquire: Acquire) -> Self {
        Self {
            acquire,
            lease: ELECTION_LEASE,
            work_budget: None,
        }
    }

    /// Sets how soon a leader that has crashed is replaced: 1 to 250 s. It is 10 s unless set. With
    /// a longer lease, a term survives a longer outage or pause.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets the work budget: the time that the leader has to stop if renewals fail. With a lease of
    /// 15 s and a budget of 3 s, [`Leadership::lost`] ends 12 s after the last renewal that
    /// succeeded. The budget must be shorter than the [lease](Self::lease), which is 10 s by
    /// default, so choose the two together.
    ///
    /// Unless set, the budget is a third of the lease, and a process that was paused into that last
    /// third tries a renewal before it gives up. See [`Ticket::is_lost`] for the exception.
    pub fn work_budget(mut self, budget: Duration) -> Self {
        self.work_budget = Some(budget);
        self
    }

    /// Checks the options, and waits until this candidate leads.
    async fn send(self) -> Result<Leadership, Error> {
        let budget = self.work_budget.unwrap_or_default();
        if budget >= self.lease {
            return Err(Error::InsufficientLease { granted: false });
        }
        let mut acquire = self.acquire.lease(self.lease);
        acquire.request.budget = budget;
        acquire.request.loss_policy = Some(match self.work_budget {
            None => LossPolicy::DefaultNotice(self.lease / 3),
            Some(budget) => LossPolicy::Notice(budget),
        });
        Leadership::win(acquire.renew().wait_forever()).await
    }
}

impl IntoFuture for Elect {
    type Output = Result<Leadership, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// The right to lead for one term. Dropping it resigns in the background.
///
/// Won by [`Client::elect`](crate::Client::elect), it renews itself and lasts until the leader
/// resigns, crashes, is cut off from the cluster or is released by force.
///
/// A leader that crashes has a successor when its lease expires, so a short lease makes that gap
/// short. Let each write carry [`Leadership::token`]: a leader that was paused or released by force
/// may learn of its loss only after the successor has begun.
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leadership {
    ticket: Ticket,
}

impl Leadership {
    /// Repeats `request` until it is granted, or fails in a way that waiting does not fix.
    ///
    /// Repeating it after an unknown outcome is safe: the failed call has no ticket, so nothing
    /// acts on a grant that it may have got.
    async fn win(request: Acquire) -> Result<Self, Error> {
        loop {
            let next = Instant::now() + CAMPAIGN_INTERVAL;
            match request.clone().await_answer().await {
                Ok(ticket) => {
                    // Resigning must fire the lost signal, because the work may run in another
                    // task.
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
            request.request.dispatcher.pause_until(next).await;
        }
    }

    /// Returns the key of the election.
    pub fn key(&self) -> &Key {
        self.ticket.key()
    }

    /// Returns the time for which this process surely still leads, see [`Ticket::remaining`].
    pub fn remaining(&self) -> Duration {
        self.ticket.remaining()
    }

    /// Returns the fencing token, which is greater than those of all earlier leaders.
    pub fn token(&self) -> Token {
        self.ticket.token()
    }

    /// Returns whether the leader must stop, as [`Ticket::is_lost`] does for a lock. By default,
    /// the check fails once 6.7 s have passed since the last renewal, or when a renewal was
    /// refused. A lost term stays lost.
    pub fn is_lost(&self) -> bool {
        self.loss().is_some()
    }

    /// Returns why the leader must stop, or `None` while it leads.
    pub fn loss(&self) -> Option<Loss> {
        self.ticket.loss()
    }

    /// Returns a future that ends when the leader must stop, and gives the reason. The future also
    /// ends, with [`Loss::Resigned`], when the leadership is resigned or dropped. It needs no
    /// server, and can move to another task.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + use<> {
        self.ticket.lost()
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
    /// means that no one leads at the moment, as between two terms. It is not the end of the
    /// leaders, so keep calling.
    ///
    /// # Errors
    ///
    /// Those of [`Watch::next`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_client::*;
    /// # async fn follow(client: Client) -> Result<(), Error> {
    /// let mut leaders = client.leaders("scheduler");
    /// loop {
    ///     match leaders.next().await? {
    ///         Some(leader) => println!("sending requests to {}", leader.label),
    ///         None => println!("waiting for the next leader"),
    ///     }
    /// }
    /// # }
    /// # #[cfg(not(feature = "testing"))] fn main() {}
    /// # #[cfg(feature = "testing")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Error> {
    /// # let (client, second) = (testing::Server::new().client()?, std::time::Duration::new(1, 0));
    /// # let term = client.elect("scheduler", "a").await?;
    /// # let follower = tokio::spawn(follow(client));
    /// # tokio::time::sleep(second).await;
    /// # term.resign().await?;
    /// # tokio::time::sleep(second).await;
    /// # assert!(!follower.is_finished(), "the loop ended at a gap between leaders");
    /// # Ok(()) }
    /// ```
    pub async fn next(&mut self) -> Result<Option<Holder>, Error> {
        Ok(self.0.next().await?.into_iter().next())
    }
}
