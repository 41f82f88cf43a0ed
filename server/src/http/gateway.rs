//! Sends a request to the leader, which may be this node or another, and retries when that is safe.
//!
//! Each try ends in one of three ways:
//!
//! 1. The leader replies, and the gateway returns the reply.
//! 2. A node refuses the request because it cannot serve. An acquire was then certainly not
//!    granted, so the gateway resends it with the rest of its wait.
//! 3. The outcome is unknown, for example because the connection to the leader broke. An acquire
//!    may then have been granted, so the gateway returns [`Failure::Unknown`], and the route
//!    decides what to do.
//!
//! Every request other than an acquire is *repeatable*: it is safe to resend in both case 2 and
//! case 3. Examples are renewals, watches and *withdrawals*, which end whatever a claim holds or
//! waits for.
//!
//! # A leader that goes silent
//!
//! A follower sends its requests through a *tunnel*, its connection to the leader. The tunnel to a
//! silent leader stays open for seconds, while the holder of a lock may urgently need to renew. So
//! a repeatable request abandons the tunnel as soon as this node learns of a new leader. If the
//! request's first try was slow, the request also gets extra time to reach the new leader.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use engine::coordinator::uses_release_lane;
use raft::Node;
use raft::node::TunnelError;
use support::task::boxed;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wire::{
    Attributes, Envelope, Level, Limit, Owner, Reason, Reply, Request, Wait, Withdraw, name,
};

use super::metrics::HttpMetrics;
use super::relay::{Caller, Follower};
use crate::driver::LocalSessions;

/// The owner id of every request. One is enough, because each request has its own session.
pub(super) const OWNER: Owner = Owner(1);

/// A request waits at least this long for a leader, so that most elections go unnoticed.
const LEADER_WAIT_MIN: Duration = Duration::from_secs(2);

/// How long a request waits for the cluster to switch to the format version that the request needs.
/// This wait helps on a new cluster or node, which learns of its leader just before it applies the
/// switch.
const SWITCH_WAIT: Duration = Duration::from_secs(2);

/// How long a try may go without a reply, beyond the request's own `wait`. After that, its outcome
/// counts as unknown.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a try may continue after the server has started to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between tries starts at the minimum, and doubles up to the maximum. A change of leader
/// interrupts the pause and resets it.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The maximum number of background withdrawals, and how long each waits for a leader. A grant that
/// is not withdrawn expires with its lease.
const WITHDRAWALS_MAX: usize = 1024;
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason why a request has no reply from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// No leader was reached, and nothing was changed.
    NoLeader,
    /// The cluster does not offer the protocol level of the request yet.
    NotUpgraded,
    /// The leader does not know the caller's token.
    Unauthorized,
    /// The request may have been carried out.
    Unknown,
}

/// The leader's reply, or the reason why there is none.
pub(super) type Outcome = Result<Reply, Failure>;

/// Sends this node's HTTP requests to the leader; see the [module](self).
pub(super) struct Gateway {
    /// The way to this node's own driver, used when this node leads or is in single mode.
    local: LocalSessions,
    /// The way to another node that leads. `None` in single mode.
    follower: Option<Follower>,
    /// One permit for each withdrawal that may run in the background.
    withdrawals: Arc<Semaphore>,
    metrics: Arc<HttpMetrics>,
    /// Closed when the server stops.
    stop: watch::Receiver<()>,
}

impl Gateway {
    pub(super) fn new(
        local: LocalSessions,
        node: Option<Arc<Node>>,
        metrics: Arc<HttpMetrics>,
        stop: watch::Receiver<()>,
    ) -> Self {
        Self {
            local,
            follower: node.map(Follower::new),
            withdrawals: Arc::new(Semaphore::new(WITHDRAWALS_MAX)),
            metrics,
            stop,
        }
    }

    /// Sends `request` to the leader, and returns the reply. The `waited_ms` of a grant counts from
    /// the start of this call.
    pub(super) async fn call(&self, caller: &Caller, mut request: Request) -> Outcome {
        let wait = wait_of(&mut request).map_or(Wait(0), |wait| *wait);
        self.call_with(caller, request.into(), wait).await.0
    }

    /// Like [`call`](Self::call), but with attributes on the request and the reply, which need
    /// protocol level 4.
    ///
    /// `wait` is how long to keep looking for a leader. A shorter time than [`LEADER_WAIT_MIN`] is
    /// raised to that minimum.
    pub(super) async fn call_with(
        &self,
        caller: &Caller,
        request: Envelope<Request>,
        wait: Wait,
    ) -> (Outcome, Attributes) {
        let patience = Duration::from_secs(wait.0.into()).max(LEADER_WAIT_MIN);
        match self.retry(caller, request, patience).await {
            Ok(reply) => (Ok(reply.message), reply.attributes),
            Err(failure) => (Err(failure), Attributes::default()),
        }
    }

    /// Returns true if grants have slots, which number the holders of a shared key from 0. That is
    /// so once the cluster has switched to protocol level 4, as far as this node knows.
    pub(super) fn has_slots(&self) -> bool {
        self.local.level() >= Level::Four
    }

    /// Returns true if this node is in contact with a leader, or leads with a quorum.
    pub(super) fn has_leader(&self) -> bool {
        self.follower.as_ref().is_none_or(Follower::has_leader)
    }

    /// Returns true if the server is stopping.
    pub(super) fn is_stopping(&self) -> bool {
        self.stop.has_changed().is_err()
    }

    /// Sleeps until `moment`. If the server stops first, fails with `NoLeader`, which tells the
    /// HTTP caller to try another node.
    pub(super) async fn sleep_until(&self, moment: Instant) -> Result<(), Failure> {
        let mut stop = self.stop.clone();
        tokio::select! {
            () = sleep_until(moment) => Ok(()),
            _ = stop.changed() => Err(Failure::NoLeader),
        }
    }

    /// Sends a withdrawal without waiting for it.
    pub(super) fn withdraw_in_background(self: &Arc<Self>, caller: &Arc<Caller>, what: Withdraw) {
        let permit = Arc::clone(&self.withdrawals).try_acquire_owned();
        // Give up if too many withdrawals are pending, or if the runtime is shutting down. The
        // grant then expires with its lease.
        let (Ok(permit), Ok(runtime)) = (permit, Handle::try_current()) else {
            return;
        };
        let (gateway, caller) = (Arc::clone(self), Arc::clone(caller));
        runtime.spawn(boxed(async move {
            let _permit = permit;
            let request = Request::Withdraw(what).into();
            // If the withdrawal fails, the grant expires with its lease.
            let _ = gateway.retry(&caller, request, WITHDRAWAL_TIMEOUT).await;
        }));
    }

    /// Retries until the leader replies. `patience` is how long to keep trying. No new try starts
    /// after it has run out, but one that is in progress may continue.
    async fn retry(
        &self,
        caller: &Caller,
        request: Envelope<Request>,
        mut patience: Duration,
    ) -> Result<Envelope<Reply>, Failure> {
        let (started, mut pause) = (Instant::now(), PAUSE_MIN);
        // True for renewals, releases and the like. An acquire is not among them.
        let changes_a_grant = uses_release_lane(&request.message);
        // `may_have_run` becomes true once a failed try may have changed a grant. `switch_due` is
        // the elapsed time at which to stop waiting for a newer format version.
        let (mut may_have_run, mut switch_due) = (false, None);
        // `limit` is the deadline of the whole call, including a try that is in progress.
        let (mut is_first, limit) = (true, started + patience + ANSWER_TIMEOUT);
        loop {
            let delay = started.elapsed();
            let tried = self.try_in_time(caller, delayed(&request, delay), limit);
            let failure = match tried.await {
                Ok(reply) => match reply.message {
                    Reply::Error(Reason::AuthFailed) => return Err(Failure::Unauthorized),
                    // The leader does not offer the protocol level of this request yet.
                    Reply::Error(Reason::BadOp) => Failure::NotUpgraded,
                    Reply::Moved(_) | Reply::Error(_) => {
                        // The node refused because it is not serving as the leader. If it has just
                        // stepped down, it may already have proposed this renewal or release, and
                        // the next leader may commit that proposal.
                        may_have_run |= changes_a_grant;
                        Failure::NoLeader
                    }
                    _ => return Ok(counted_from_call(reply, delay)),
                },
                Err(Failure::Unknown) if !is_repeatable(&request) => {
                    return Err(Failure::Unknown);
                }
                Err(Failure::Unknown) => {
                    // The request is repeatable, so retry as if no leader had been found.
                    may_have_run |= changes_a_grant;
                    Failure::NoLeader
                }
                Err(failure) => failure,
            };
            let elapsed = started.elapsed();
            // A silent leader may have used up all the patience in the first try. So extend the
            // patience by enough to look for the next leader for `LEADER_WAIT_MIN`. The extension
            // ends at most `ANSWER_TIMEOUT` after the start of the call.
            if take(&mut is_first) && is_repeatable(&request) {
                patience = patience.max(ANSWER_TIMEOUT.min(elapsed + LEADER_WAIT_MIN));
            }
            let until = match failure {
                Failure::NotUpgraded => *switch_due.get_or_insert(elapsed + SWITCH_WAIT),
                _ => patience,
            };
            let left = until.saturating_sub(elapsed);
            if left.is_zero() || self.is_stopping() {
                // Do not report that nothing was changed if an earlier try may have taken effect.
                return Err(if may_have_run {
                    Failure::Unknown
                } else {
                    failure
                });
            }
            pause = match timeout(pause.min(left), self.leader_changed()).await {
                // A new leader refuses requests until it has applied its first entry, so retry
                // soon.
                Ok(()) => PAUSE_MIN,
                Err(_) => PAUSE_MAX.min(pause * 2),
            };
        }
    }

    /// Makes one try. Its outcome is unknown if there is no reply by the deadline `limit`, within
    /// [`ANSWER_TIMEOUT`] after the request's wait, or within [`STOP_TIMEOUT`] after the server has
    /// started to stop.
    async fn try_in_time(
        &self,
        caller: &Caller,
        mut request: Envelope<Request>,
        limit: Instant,
    ) -> Result<Envelope<Reply>, Failure> {
        let wait = wait_of(&mut request.message).map_or(0, |wait| wait.nanos());
        let wait = Duration::from_nanos(wait);
        let limit = limit.min(Instant::now() + wait + ANSWER_TIMEOUT);
        let stopped = async {
            let _ = self.stop.clone().changed().await;
            sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            outcome = self.try_once(caller, request) => outcome,
            () = sleep_until(limit) => Err(Failure::Unknown),
            () = stopped => Err(Failure::Unknown),
        }
    }

    /// Sends the request once: through the tunnel if another node leads, and otherwise to this
    /// node's own driver.
    async fn try_once(
        &self,
        caller: &Caller,
        request: Envelope<Request>,
    ) -> Result<Envelope<Reply>, Failure> {
        let reply = match &self.follower {
            Some(follower) if !follower.leads() => {
                let link = follower.link().await.map_err(|error| match error {
                    TunnelError::OldFormat => Failure::NotUpgraded,
                    TunnelError::Unreachable => Failure::NoLeader,
                })?;
                // Do not send a request of a protocol level that the cluster does not offer yet.
                // The leader may run an older release that cannot decode the request. It would then
                // close the tunnel, and so fail all other requests in it. Level 2 is always safe,
                // because every release that has tunnels knows that level.
                if request.level() > self.local.level().max(Level::Two) {
                    return Err(Failure::NotUpgraded);
                }
                let request = self.asking_for_slot(request);
                let relayed = async {
                    self.metrics.relayed.add_one();
                    // Watches take a separate path, on which identical ones share a request.
                    if let Request::Watch(watch) = &request.message {
                        return Ok(link.watch(caller, watch).await.map(Envelope::from));
                    }
                    // `send` fails only if the request was certainly not sent.
                    let call = link.send(caller, &request).ok_or(Failure::NoLeader)?;
                    Ok(call.reply().await)
                };
                tokio::select! {
                    biased;
                    reply = relayed => reply?,
                    // Another node has become the leader. Give up this try, with an unknown
                    // outcome, so that `retry` sends the request there.
                    () = follower.outdated(&link), if is_repeatable(&request) => None,
                }
            }
            _ => {
                let request = self.asking_for_slot(request);
                self.local.call(caller.proven(), request).await
            }
        };
        reply.ok_or(Failure::Unknown)
    }

    /// Adds the attribute `details`, which asks the leader to report the grant's slot.
    ///
    /// Two kinds of acquire do not need it. An ordinary exclusive lock always has slot 0. And if a
    /// request already has any other attribute, the leader reports the slot anyway.
    ///
    /// This is decided for each try, because a node that has just started learns its protocol level
    /// only when it finds its leader.
    fn asking_for_slot(&self, mut request: Envelope<Request>) -> Envelope<Request> {
        let has_slot = match &request.message {
            Request::Claim(acquire) => acquire.limit != Limit::EXCLUSIVE,
            other => matches!(other, Request::Stick(_)),
        };
        if has_slot && request.attributes.is_empty() && self.has_slots() {
            request.attributes = request.attributes.with(name::DETAILS, "");
        }
        request
    }

    /// Waits until this node's view of the leadership changes. In single mode it never does.
    async fn leader_changed(&self) {
        match &self.follower {
            Some(follower) => follower.status_changed().await,
            None => std::future::pending().await,
        }
    }
}

/// Guards a grant that has not reached the caller yet.
///
/// If the caller disconnects, the request's future is dropped, and this guard with it. The guard
/// then sends `withdrawal` in the background, so that the key is not blocked until the lease
/// expires. Set `withdrawal` to `None` once the grant needs no such cleanup.
pub(super) struct Undelivered<'a> {
    pub(super) gateway: &'a Arc<Gateway>,
    pub(super) caller: &'a Arc<Caller>,
    pub(super) withdrawal: Option<Withdraw>,
}

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        if let Some(withdrawal) = self.withdrawal.take() {
            self.gateway.withdraw_in_background(self.caller, withdrawal);
        }
    }
}

/// Returns true if `request` is safe to resend after an unknown outcome. Only the two kinds of
/// acquire are not: `Claim`, and `Named`, which queues for a lock under a holder name.
fn is_repeatable(request: &Envelope<Request>) -> bool {
    !matches!(request.message, Request::Claim(_) | Request::Named(_))
}

fn wait_of(request: &mut Request) -> Option<&mut Wait> {
    match request {
        Request::Claim(acquire) => Some(&mut acquire.wait),
        Request::Named(named) => Some(&mut named.acquire.wait),
        Request::Watch(watch) => Some(&mut watch.wait),
        _ => None,
    }
}

/// Returns a copy of `request` whose wait is reduced by `delay`.
fn delayed(request: &Envelope<Request>, delay: Duration) -> Envelope<Request> {
    let mut request = request.clone();
    if let Some(wait) = wait_of(&mut request.message) {
        *wait = wait_after(*wait, delay);
    }
    request
}

/// Returns what is left of `wait` after `delay`, rounded up.
pub(super) fn wait_after(Wait(seconds): Wait, delay: Duration) -> Wait {
    Wait(seconds.saturating_sub(delay.as_secs().try_into().unwrap_or(u8::MAX)))
}

/// Converts `delay` to the milliseconds that can safely be added to the lease in a response.
///
/// A caller counts its lease from when it sent its request, so the response includes the time that
/// passed before the grant. If that time were overstated, the caller would keep working after its
/// lease had expired. So this subtracts 0.1 % for clocks that run at different rates, as the leader
/// does, and returns 0 on overflow.
pub(super) fn sure_millis(delay: Duration) -> u32 {
    u32::try_from((delay - delay / 1000).as_millis()).unwrap_or(0)
}

/// Adds the time before the successful try to the `waited_ms` of a grant.
fn counted_from_call(mut reply: Envelope<Reply>, delay: Duration) -> Envelope<Reply> {
    if let Reply::Claimed { waited_ms, .. } = &mut reply.message {
        *waited_ms = waited_ms.saturating_add(sure_millis(delay));
    }
    reply
}
