//! Takes a request to the leader, wherever that is, and retries what is safe to retry.
//!
//! A try is answered, or refused, or its outcome is unknown. After a refusal an acquire was surely
//! not granted, so it is sent again with what is left of its wait. After an unknown outcome it is
//! not: the caller decides. Renewals, withdrawals and watches can be repeated in either case.
//!
//! Handles: *a leader that goes silent.* Its tunnel stays open for seconds. So a request that can
//! be repeated leaves it as soon as this node knows the next leader, and the time that it lost
//! there does not count against its wait for a leader.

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

/// Each request has a session of its own, so one owner does for all.
pub(super) const OWNER: Owner = Owner(1);

/// A request waits at least this long for a leader, so that most elections go unnoticed.
const LEADER_WAIT_MIN: Duration = Duration::from_secs(2);

/// How long a request waits for the format switch that it needs. A new cluster or node learns its
/// leader just before it applies the switch.
const SWITCH_WAIT: Duration = Duration::from_secs(2);

/// How long after the end of its wait a try is given up as unknown.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a try may still take when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two tries doubles from the first to the second. A change of leader ends it,
/// and starts again from the first.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Most withdrawals in the background, and how long each looks for a leader. A grant that is not
/// withdrawn ends with its lease.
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

/// See the [module](self).
pub(super) struct Gateway {
    local: LocalSessions,
    /// `None` in single mode.
    follower: Option<Follower>,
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

    /// Returns the leader's reply. The `waited_ms` of a grant counts from this call.
    pub(super) async fn call(&self, caller: &Caller, mut request: Request) -> Outcome {
        let wait = wait_of(&mut request).map_or(Wait(0), |wait| *wait);
        self.call_with(caller, request.into(), wait).await.0
    }

    /// Like [`call`](Self::call), with attributes in both directions. It waits as long for a leader
    /// as a request with this `wait`. A request with attributes needs level 4.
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

    /// Returns true if the cluster has switched to level 4, as far as this node knows.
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

    /// Sleeps until `moment`. Fails if the server stops first, so that the caller tries another.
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
        // A request that is dropped with the runtime has nowhere to send it from.
        let (Ok(permit), Ok(runtime)) = (permit, Handle::try_current()) else {
            return;
        };
        let (gateway, caller) = (Arc::clone(self), Arc::clone(caller));
        runtime.spawn(boxed(async move {
            let _permit = permit;
            let request = Request::Withdraw(what).into();
            let _ = gateway.retry(&caller, request, WITHDRAWAL_TIMEOUT).await;
        }));
    }

    /// Tries until there is a reply, or no try may begin because `patience` has run out.
    async fn retry(
        &self,
        caller: &Caller,
        request: Envelope<Request>,
        mut patience: Duration,
    ) -> Result<Envelope<Reply>, Failure> {
        let (started, mut pause) = (Instant::now(), PAUSE_MIN);
        let changes_a_grant = uses_release_lane(&request.message);
        let (mut may_have_run, mut switch_due) = (false, None);
        let (mut is_first, limit) = (true, started + patience + ANSWER_TIMEOUT);
        loop {
            let delay = started.elapsed();
            let tried = self.try_in_time(caller, delayed(&request, delay), limit);
            let failure = match tried.await {
                Ok(reply) => match reply.message {
                    Reply::Error(Reason::AuthFailed) => return Err(Failure::Unauthorized),
                    Reply::Error(Reason::BadOp) => Failure::NotUpgraded,
                    Reply::Moved(_) | Reply::Error(_) => {
                        // A leader that steps down also refuses the renewals that it has proposed.
                        may_have_run |= changes_a_grant;
                        Failure::NoLeader
                    }
                    _ => return Ok(counted_from_call(reply, delay)),
                },
                Err(Failure::Unknown) if !is_repeatable(&request) => {
                    return Err(Failure::Unknown);
                }
                Err(Failure::Unknown) => {
                    may_have_run |= changes_a_grant;
                    Failure::NoLeader
                }
                Err(failure) => failure,
            };
            let elapsed = started.elapsed();
            if take(&mut is_first) && is_repeatable(&request) {
                patience = patience.max(ANSWER_TIMEOUT.min(elapsed + LEADER_WAIT_MIN));
            }
            let until = match failure {
                Failure::NotUpgraded => *switch_due.get_or_insert(elapsed + SWITCH_WAIT),
                _ => patience,
            };
            let left = until.saturating_sub(elapsed);
            if left.is_zero() || self.is_stopping() {
                return Err(if may_have_run {
                    Failure::Unknown
                } else {
                    failure
                });
            }
            pause = match timeout(pause.min(left), self.leader_changed()).await {
                // A new leader refuses for a moment, until it has applied its first entry.
                Ok(()) => PAUSE_MIN,
                Err(_) => PAUSE_MAX.min(pause * 2),
            };
        }
    }

    /// Makes one try, which ends by `limit` at the latest.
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
                // Before the switch, the leader may not know the frame. It would close the tunnel,
                // which others wait in.
                if request.level() > self.local.level().max(Level::Two) {
                    return Err(Failure::NotUpgraded);
                }
                let request = self.asking_for_slot(request);
                let relayed = async {
                    self.metrics.relayed.add_one();
                    if let Request::Watch(watch) = &request.message {
                        return Ok(link.watch(caller, watch).await.map(Envelope::from));
                    }
                    let call = link.send(caller, &request).ok_or(Failure::NoLeader)?;
                    Ok(call.reply().await)
                };
                tokio::select! {
                    biased;
                    reply = relayed => reply?,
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

    /// Adds `details` if the reply can have a slot other than 0. Each try decides anew, because a
    /// node that has just started learns its level together with its leader.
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

    async fn leader_changed(&self) {
        match &self.follower {
            Some(follower) => follower.status_changed().await,
            None => std::future::pending().await,
        }
    }
}

/// A grant that the caller does not have yet. Dropping this sends its withdrawal, if it has one.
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

/// Returns true if `request` may be sent again after an unknown outcome.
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

/// Returns `request` with the wait that is left after `delay`.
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

/// Returns the milliseconds of `delay` that may be added to a lease. Like the leader's part, they
/// are 0.1 % short, for clocks that run at different rates.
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
