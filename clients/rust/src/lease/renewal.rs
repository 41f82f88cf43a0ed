//! Renewing a grant: once, or automatically for as long as its ticket lives.
//!
//! Only the server's reply extends a lease, and the extension counts from before the request was
//! written. So a task that is late or stuck can lose a lock, but can never make it look longer than
//! it is.
//!
//! An exclusive ticket that renews automatically also watches its key, to learn of a forced release
//! at once. The watch is only a hint: when the token is missing, a renewal decides. Shared tickets
//! do not watch: each would get the list of all holders at every change.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use wire::{Claim, Key, Lease, Token};

use crate::call::carrier::Carrier as _;
use crate::call::limits::Permit;
use crate::call::request::{RELEASE_TIMEOUT, Repeatable};
use crate::clock::LeaseValidity;
use crate::connection::dispatcher::Dispatcher;
use crate::connection::poller::KeyPoller;
use crate::lease::held::{HeldLease, TRY_TICKS};
use crate::{Error, logging};

/// The shortest time between two automatic renewals, and the pause after one that failed.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The age at which a ticket starts to watch its key. Most tickets are released before that.
const WATCH_AFTER: Duration = Duration::from_secs(1);

/// The fields of a grant that a renewal needs.
#[derive(Clone)]
pub(crate) struct RenewableGrant {
    pub(crate) key: Key,
    pub(crate) token: Token,
    pub(crate) claim: Claim,
    pub(crate) lease: Lease,
}

impl RenewableGrant {
    /// Sends one renewal, to whichever node leads, and returns the new lease. `notice` is the part
    /// of the lease that comes after the lost signal. If no renewal succeeds for a third of the
    /// time until that signal, the session replaces its connection. For that, the notice counts as
    /// at most half of the lease.
    pub(crate) async fn request(
        &self,
        dispatcher: &Dispatcher,
        lease: Lease,
        notice: Duration,
        timeout: Duration,
        permit: Permit,
    ) -> Result<LeaseValidity, Error> {
        let deadline = Instant::now() + timeout;
        let length = Duration::from_nanos(lease.nanos());
        let (reply, answer) = oneshot::channel();
        let request = Repeatable::Renew {
            token: self.token,
            claim: self.claim,
            lease,
            patience: (length - notice.min(length / 2)) / 3,
            reply,
        };
        dispatcher.submit_repeatable(self.key.clone(), request, deadline, Arc::new(permit));
        dispatcher.receive(answer, deadline).await
    }

    /// Renews `held` once, and returns the time that is left of it. A refusal is recorded as a
    /// loss.
    pub(crate) async fn renew(
        &self,
        dispatcher: &Dispatcher,
        held: &HeldLease,
        timeout: Duration,
    ) -> Result<Duration, Error> {
        if held.loss().is_some() {
            return Err(Error::LockLost);
        }
        held.begin_renewal();
        let lease = held.next_lease(self.lease);
        let permit = match held.has_running_job() {
            true => dispatcher.limits.admit_for_job()?,
            false => dispatcher.limits.admit_renewal()?,
        };
        match self
            .request(dispatcher, lease, held.notice(), timeout, permit)
            .await
        {
            Ok(renewed) => held.extend(renewed, lease),
            Err(error) => {
                if matches!(error, Error::LockLost | Error::Forbidden) {
                    held.renewal_refused();
                }
                return Err(error);
            }
        }
        // The lease may have been lost while the renewal was in flight, and a loss is permanent.
        let remaining = Some(held.remaining()).filter(|remaining| !remaining.is_zero());
        remaining.ok_or(Error::LockLost)
    }
}

/// The task that renews one ticket. Its drop stops the task.
pub(crate) struct Renewer(AbortHandle);

impl Renewer {
    /// Starts to renew `held` at this `interval`. The task of an exclusive lock also watches its
    /// key.
    pub(crate) fn spawn(
        dispatcher: Arc<Dispatcher>,
        grant: RenewableGrant,
        held: Arc<HeldLease>,
        interval: Duration,
        is_exclusive: bool,
    ) -> Self {
        let runtime = dispatcher.settings.runtime.clone();
        let tries = held.has_default_notice().then(|| Tries(Arc::clone(&held)));
        let task = runtime.spawn(async move {
            let counted = async {
                match &tries {
                    Some(tries) => Box::pin(tries.count(&dispatcher, grant.lease, interval)).await,
                    None => pending().await,
                }
            };
            // The futures are boxed, because every call of `run` spawns this task, and a large task
            // is slow to spawn.
            tokio::select! {
                biased;
                () = counted => {}
                () = Box::pin(keep_renewed(&dispatcher, &grant, &held, interval)) => {}
                () = Box::pin(watch_for_release(&dispatcher, &grant, &held)), if is_exclusive => {}
            }
        });
        Self(task.abort_handle())
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Counts the ticks for which a renewal has been due without success. A default notice (the early
/// lost signal of a job or election without a stated work budget) applies only after [`TRY_TICKS`]
/// of them, so a process that wakes from a stall can still renew.
struct Tries(Arc<HeldLease>);

impl Tries {
    /// Counts until the lease is lost. All ticks together last half an `interval`, and the notice
    /// begins two intervals after a renewal is due. So the count delays no signal unless the
    /// process stalls. After a stall it takes at most half of the time that is left, and the holder
    /// has the rest to stop.
    async fn count(&self, dispatcher: &Dispatcher, lease: Lease, interval: Duration) {
        let rest = Duration::from_nanos(lease.nanos()).saturating_sub(interval);
        while self.0.renewal_due(rest, &dispatcher.settings.runtime).await {
            let renewed = self.0.renewed_after(self.0.renewals());
            let tick = interval.min(self.0.remaining()) / (2 * TRY_TICKS);
            if timeout(tick, renewed).await.is_err() {
                self.0.add_tried_ticks(1);
            }
        }
    }
}

impl Drop for Tries {
    /// Lets the default notice apply. No renewal will follow, because the client is closed or its
    /// runtime has ended.
    fn drop(&mut self) {
        self.0.add_tried_ticks(TRY_TICKS);
    }
}

/// Returns the time between renewals: a third of the time until only `reserve` is left, so that
/// two of them can fail.
pub(crate) fn interval(lease: Duration, reserve: Duration) -> Duration {
    (lease.saturating_sub(reserve) / 3).max(INTERVAL_MIN)
}

/// Renews until the lease is lost or the client is closed.
async fn keep_renewed(
    dispatcher: &Dispatcher,
    grant: &RenewableGrant,
    held: &HeldLease,
    interval: Duration,
) {
    let lease = Duration::from_nanos(grant.lease.nanos());
    let rest = lease.saturating_sub(interval);
    while held.renewal_due(rest, &dispatcher.settings.runtime).await {
        // Boxed, because most tickets are released before they get this far.
        match Box::pin(grant.renew(dispatcher, held, held.until_loss().min(lease))).await {
            Ok(_) => {}
            // A closing client still renews the lock of a running job.
            Err(Error::Closed) if dispatcher.is_closed() || !held.has_running_job() => return,
            Err(error) => {
                logging::debug!(key = ?grant.key, %error, "renewal failed");
                sleep(INTERVAL_MIN).await;
            }
        }
    }
}

/// Renews at once whenever the token is missing among the key's holders. Never returns: without a
/// watch, the next regular renewal finds out.
async fn watch_for_release(dispatcher: &Dispatcher, grant: &RenewableGrant, held: &HeldLease) {
    sleep(WATCH_AFTER).await;
    if let Some(permit) = dispatcher.limits.admit_ticket_watch().await {
        // Boxed, because most tickets are released before they get this far.
        Box::pin(async {
            let mut poller = KeyPoller::of_ticket(grant.key.clone(), permit);
            while let Ok(holders) = poller.next(dispatcher, None).await {
                if holders.iter().all(|holder| holder.token != grant.token) {
                    // A refusal is recorded in `held`, and any other error proves nothing.
                    let _ = grant.renew(dispatcher, held, RELEASE_TIMEOUT).await;
                }
            }
        })
        .await;
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_come_at_a_third_of_the_time_that_the_reserve_leaves() {
        for (reserve_s, expected_ms) in [(0, 10_000), (9, 7000), (27, 1000), (30, 100)] {
            let interval = interval(Duration::from_secs(30), Duration::from_secs(reserve_s));
            assert_eq!(interval, Duration::from_millis(expected_ms));
        }
    }
}
