//! The limits on the number of calls that one client has in flight, one for each kind of call.
//!
//! A call is first *admitted*: it takes a permit, also called its *place*, and holds that until it
//! ends. So no queue needs a bound of its own. The permits also show a closing client whether it
//! still has calls to wait for.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::Error;
use crate::clock::timeout_at;

/// One place under a limit. Dropping it frees the place.
pub(crate) type Permit = OwnedSemaphorePermit;

/// The default limit on acquires in flight, queued ones included.
pub(crate) const ACQUIRES_DEFAULT: usize = 1_024;

/// The highest limit on acquires that a user can set.
pub(crate) const ACQUIRES_MAX: usize = 16_384;

/// The limit on releases whose caller waits for the outcome.
pub(crate) const RELEASES_MAX: usize = 16_384;

/// The limit on releases and withdrawals in the background. Further grants expire with their
/// leases. A cluster can hold this many locks, so there is room even if one client drops all of
/// them at once. Each release takes about as much memory as the grant that it ends.
pub(crate) const BACKGROUND_RELEASES_MAX: usize = 65_536;

/// The number of renewals in flight: twice the locks that a cluster can hold, so none has to wait.
const RENEWALS_MAX: usize = 131_072;

/// The number of polls in flight for users' watches, and the number of tickets that watch their
/// own key. Together they are the server's limit for one session.
const WATCHES_MAX: usize = 768;
pub(crate) const TICKET_WATCHES_MAX: usize = 256;

/// The number of look-ups of holders in flight, including those whose caller is gone.
const LOOK_UPS_MAX: usize = RELEASES_MAX;

/// The free places under each limit.
pub(crate) struct CallLimits {
    acquires_max: usize,
    acquires: Arc<Semaphore>,
    releases: Arc<Semaphore>,
    background_releases: Arc<Semaphore>,
    renewals: Arc<Semaphore>,
    /// The renewals and finishes of running jobs, which closing does not end.
    for_jobs: Arc<Semaphore>,
    look_ups: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    ticket_watches: Arc<Semaphore>,
    /// The client's runtime, see [`timeout_at`].
    runtime: Handle,
    has_runtime_ended: AtomicBool,
}

impl CallLimits {
    pub(crate) fn new(acquires_max: usize, runtime: Handle) -> Self {
        Self {
            acquires_max,
            acquires: Arc::new(Semaphore::new(acquires_max)),
            releases: Arc::new(Semaphore::new(RELEASES_MAX)),
            background_releases: Arc::new(Semaphore::new(BACKGROUND_RELEASES_MAX)),
            renewals: Arc::new(Semaphore::new(RENEWALS_MAX)),
            for_jobs: Arc::new(Semaphore::new(RENEWALS_MAX)),
            look_ups: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            ticket_watches: Arc::new(Semaphore::new(TICKET_WATCHES_MAX)),
            runtime,
            has_runtime_ended: AtomicBool::new(false),
        }
    }

    /// Waits for a place for one more acquire.
    pub(crate) async fn admit_acquire(&self, deadline: Instant) -> Result<Permit, Error> {
        self.admit(&self.acquires, deadline).await
    }

    /// Waits for a place for one more release.
    pub(crate) async fn admit_release(&self, deadline: Instant) -> Result<Permit, Error> {
        self.admit(&self.releases, deadline).await
    }

    /// Returns a place for one more renewal, or for a request about a sticky lock or a run. It
    /// never waits.
    pub(crate) fn admit_renewal(&self) -> Result<Permit, Error> {
        self.admit_at_once(&self.renewals)
    }

    /// Returns a place for a renewal or the finish of a running job. It never waits, and it still
    /// succeeds while the client is closing.
    pub(crate) fn admit_for_job(&self) -> Result<Permit, Error> {
        self.admit_at_once(&self.for_jobs)
    }

    /// Returns whether `permit` came from [`Self::admit_for_job`].
    pub(crate) fn is_for_job(&self, permit: &Permit) -> bool {
        Arc::ptr_eq(permit.semaphore(), &self.for_jobs)
    }

    /// Waits for a place for one more look-up. Closing does not wait for it.
    pub(crate) async fn admit_look_up(&self, deadline: Instant) -> Result<Permit, Error> {
        self.admit(&self.look_ups, deadline).await
    }

    /// Waits for a place for one more poll of a watch.
    pub(crate) async fn admit_watch(&self, deadline: Instant) -> Result<Permit, Error> {
        self.admit(&self.watches, deadline).await
    }

    /// Waits until one more ticket may watch its key. Returns `None` if the client is closed.
    pub(crate) async fn admit_ticket_watch(&self) -> Option<Permit> {
        Arc::clone(&self.ticket_watches).acquire_owned().await.ok()
    }

    /// Waits for one of `places`. Fails with [`Error::ClientCapacity`] at the deadline.
    async fn admit(&self, places: &Arc<Semaphore>, deadline: Instant) -> Result<Permit, Error> {
        let permit = Arc::clone(places).acquire_owned();
        match timeout_at(&self.runtime, deadline, permit).await {
            Some(Ok(permit)) => Ok(permit),
            Some(Err(_)) => Err(self.closed_error()),
            None => Err(Error::ClientCapacity),
        }
    }

    fn admit_at_once(&self, places: &Arc<Semaphore>) -> Result<Permit, Error> {
        let permit = Arc::clone(places).try_acquire_owned();
        permit.map_err(|_| match places.is_closed() {
            true => self.closed_error(),
            false => Error::ClientCapacity,
        })
    }

    /// Returns a place for one more release or withdrawal in the background, if there is one.
    pub(crate) fn admit_background_release(&self) -> Option<Permit> {
        let places = Arc::clone(&self.background_releases);
        places.try_acquire_owned().ok()
    }

    /// Stops admitting acquires, renewals and watches, except for running jobs. Calls that are
    /// waiting for such a place fail with [`Error::Closed`].
    pub(crate) fn close_acquires(&self) {
        self.acquires.close();
        self.renewals.close();
        self.watches.close();
        self.ticket_watches.close();
    }

    /// Also stops admitting releases with a caller, and the requests of running jobs.
    pub(crate) fn close(&self) {
        self.close_acquires();
        self.for_jobs.close();
        self.releases.close();
    }

    /// Records that the client is about to close because its runtime has ended.
    pub(crate) fn runtime_ended(&self) {
        self.has_runtime_ended.store(true, Ordering::Release);
    }

    /// Returns the error of a call that a closed client refuses.
    pub(crate) fn closed_error(&self) -> Error {
        match self.has_runtime_ended.load(Ordering::Acquire) {
            true => Error::RuntimeEnded,
            false => Error::Closed,
        }
    }

    /// Returns whether any acquire, release, renewal or poll of a user's watch is in flight.
    pub(crate) fn has_calls(&self) -> bool {
        !self.is_idle()
            || self.renewals.available_permits() < RENEWALS_MAX
            || self.for_jobs.available_permits() < RENEWALS_MAX
            || self.watches.available_permits() < WATCHES_MAX
    }

    /// Returns true if no acquire, release or withdrawal is in flight. Closing waits for that.
    pub(crate) fn is_idle(&self) -> bool {
        self.acquires.available_permits() == self.acquires_max
            && self.releases.available_permits() == RELEASES_MAX
            && self.background_releases.available_permits() == BACKGROUND_RELEASES_MAX
    }
}
