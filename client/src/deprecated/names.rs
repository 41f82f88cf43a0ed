//! Earlier names of things that have one name in all clients now.

#![allow(deprecated, reason = "they refer to each other")]

use std::fmt::Display;
use std::time::Duration;

use crate::api::acquire::check_key;
use crate::legacy::semaphore;
use crate::{Acquire, AcquireError, BusyCause, Client, Error, Key, Leadership, TicketSet};

/// The maximum number of permits of [`Client::semaphore`].
#[deprecated(note = "`Acquire::permits` allows 1,024")]
pub const PERMITS_MAX: usize = semaphore::PERMITS_MAX;

/// The wait of a candidate's request: the longest one, so that it keeps its place in the queue.
const CAMPAIGN_WAIT: Duration = Duration::from_secs(255);

/// The earlier name of [`TicketSet`].
#[deprecated(note = "use `TicketSet`")]
pub type Tickets = TicketSet;

impl Client {
    /// Returns a request for one of the locks `name#1` to `name#permits`, so that at most `permits`
    /// holders work at a time: 1 to [`PERMITS_MAX`]. All users of a name must
    /// give the same number. The ticket's key tells which lock it is; a token fences only that one.
    ///
    /// While all are held, the request waits in the queue of each, and counts that often against
    /// the limits of client and server. It ends as with [`Acquire::await_answer`].
    /// New programs should prefer [`Acquire::permits`], which has one key and a fair queue.
    #[deprecated(note = "use `lock(key, budget).permits(n)`")]
    pub fn semaphore(
        &self,
        name: impl TryInto<Key, Error: Display>,
        permits: usize,
        budget: Duration,
    ) -> Acquire {
        let keys = check_key(name).map(|key| vec![key]);
        Acquire::new(self.0.clone(), keys, Some(permits), budget)
    }

    /// Does the same as [`elect`](Self::elect) without renewal, so it also works with an old
    /// server. Leadership lasts for one `lease`. The leader then stops and campaigns again, behind
    /// the candidates that wait.
    ///
    /// The wait has no time limit and outlasts failures of the servers. Drop the future to end it.
    ///
    /// # Errors
    ///
    /// Those of [`elect`](Self::elect).
    #[deprecated(note = "use `elect`")]
    pub async fn campaign(
        &self,
        key: impl TryInto<Key, Error: Display>,
        lease: Duration,
        notice: Duration,
    ) -> Result<Leadership, Error> {
        if notice >= lease {
            return Err(Error::InsufficientLease { granted: false });
        }
        let request = self.lock(key, notice).lease(lease).wait(CAMPAIGN_WAIT);
        Leadership::win(self.dispatcher(), request, notice).await
    }

    /// Returns why a server last refused one of this client's calls as [busy](Error::Busy). An
    /// old server gives no cause.
    #[deprecated(note = "use `Acquire::detailed`, whose error has the cause")]
    pub fn busy_cause(&self) -> Option<BusyCause> {
        *self.dispatcher().busy_cause()
    }
}

impl<Held> Acquire<Held> {
    /// Retries as [`retry`](Self::retry) does, and calls `notice` before each request that follows
    /// one without an answer.
    #[deprecated(note = "use `retry` or `on_retry`")]
    pub fn ask_again(self, notice: fn()) -> Self {
        self.on_retry(if_unanswered(notice))
    }
}

pub(super) fn if_unanswered(notice: fn()) -> impl Fn(&AcquireError) {
    move |failure| {
        if failure.error.is_unanswered() {
            notice();
        }
    }
}
