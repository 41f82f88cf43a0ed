//! Keeps a restored or recovered node from granting locks beside another cluster.
//!
//! Handles: `snapshot restore` or `recover` is run on several nodes, or while the old cluster still
//! has a quorum. Each run begins a cluster of its own. Clients that know all addresses would get
//! the same key, under the same token, from each of them.
//!
//! So the node that begins a cluster is elected as usual, but begins no leader epoch until it has
//! asked the nodes of `CLUSTER_PEERS`. A *rival* is another cluster that has a leader there.
//!
//! - *Two new clusters check at once.* Each asks only after it has a leader itself, and says so
//!   while it is held back. So at least one of the two sees the other.
//! - *A rival that grants after this node has started, and is gone before it is asked.* The
//!   quarantine counts from the end of the first check.
//! - *A rival that appears during the quarantine.* The checks continue until just before its end.
//! - *A rival that restarts, or is stopped while its leases run.* The node waits for a whole
//!   quarantine after the last sighting, and at least [`SILENCE_TIMEOUTS`] election timeouts. The
//!   sighting is durable, so a restart of both does not shorten that.
//! - *An outage by this mechanism.* The check ends for good, durably, before the first grant. So a
//!   cluster that serves is never stopped. A lone old node has no leader and is no rival.
//!
//! Not detected: a rival that is down, unreachable, outside `CLUSTER_PEERS` or under another
//! secret during all checks, and one that regains its quorum after them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::node::error::Error;
use crate::node::peers::survey::{self, Sighting};
use crate::node::shared::context::NodeContext;
use crate::node::shared::durable_values::DurableValues;
use crate::node::shared::notices::Topic;
use crate::transport::Dialer;

/// Time between two checks.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The checks end when the quarantine has less time left. Another one, with its two requests to a
/// silent peer, might not finish before the first grant.
const QUARANTINE_MARGIN: Duration = Duration::from_secs(5);

/// The election timeouts for which a rival must have had no leader: enough for its restart.
const SILENCE_TIMEOUTS: u32 = 10;

/// The stored note that a new cluster has not passed its check yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingCheck {
    /// The quarantine with which the cluster began.
    quarantine_seconds: u8,
    has_seen_rival: bool,
}

impl PendingCheck {
    /// The name among the stored values.
    pub(crate) const STORED_AS: &str = "rivals";

    pub(crate) fn new(quarantine: Duration) -> Self {
        Self {
            quarantine_seconds: quarantine.as_secs().try_into().unwrap_or(u8::MAX),
            has_seen_rival: false,
        }
    }

    pub(crate) fn encode(self) -> [u8; 2] {
        [self.quarantine_seconds, self.has_seen_rival.into()]
    }

    /// Returns the check that this node still has to pass, if there is one.
    pub(crate) fn load(values: &DurableValues) -> Result<Option<Self>, Error> {
        match values.get(Self::STORED_AS)?.as_deref() {
            None => Ok(None),
            Some(&[quarantine_seconds, has_seen_rival]) => Ok(Some(Self {
                quarantine_seconds,
                has_seen_rival: has_seen_rival != 0,
            })),
            Some(_) => Err(Error::StorageFailed(
                "the stored check for other clusters is corrupt".into(),
            )),
        }
    }
}

/// Lets this node, which the caller holds back, serve while there is no rival. Returns only if the
/// node must stop.
pub(crate) async fn watch(
    context: Arc<NodeContext>,
    anonymous: Dialer,
    check: PendingCheck,
) -> Option<Error> {
    match pass(&context, &anonymous, check).await {
        Ok(()) => pending().await,
        Err(error) => Some(error),
    }
}

async fn pass(
    context: &NodeContext,
    anonymous: &Dialer,
    mut check: PendingCheck,
) -> Result<(), Error> {
    let quarantine = Duration::from_secs(check.quarantine_seconds.into());
    let silence = quarantine.max(context.election_timeout * SILENCE_TIMEOUTS);
    let mut last_seen = check.has_seen_rival.then(Instant::now);
    let (mut is_first, mut is_there) = (true, false);
    let mut status = context.leadership.status();
    // Else a slow name server would make every rival look unreachable.
    let peers = context.other_peers().into_iter();
    let lookups: Vec<_> = peers
        .map(|peer| anonymous.await_lookup(&peer.raft))
        .collect();
    join_all(lookups).await;
    loop {
        // An error means that the node is gone.
        let _ = status.wait_for(|status| status.leader.is_some()).await;
        let mut rivals = survey::clusters(anonymous, context.other_peers()).await;
        if std::mem::take(&mut is_first) {
            let resumed = context
                .raft
                .with_state_machine(|machine| Box::pin(async { machine.resume_quarantine() }));
            // An error means that Raft has stopped, and then nothing is granted.
            let _ = resumed.await;
        }
        let own = context.identity.cluster_id();
        rivals.retain(|seen| seen.has_leader && Some(seen.cluster) != own);
        // A rival that the previous check saw may have granted until just now.
        let was_there = std::mem::replace(&mut is_there, !rivals.is_empty());
        if is_there || was_there {
            last_seen = Some(Instant::now());
        }
        let wait = last_seen.and_then(|at| silence.checked_sub(at.elapsed()));
        // Without an answer Raft has stopped, which is reported elsewhere.
        let quarantine_left = context.quarantine_left().await.unwrap_or(Duration::MAX);
        let has_passed = wait.is_none() && quarantine_left <= QUARANTINE_MARGIN;
        if has_passed {
            // Before the first grant, so that a cluster that has served never checks again.
            let values = &context.values;
            values
                .write(|storage| Ok(storage.remove(PendingCheck::STORED_AS)?))
                .await?;
        }
        context.leadership.hold(wait.is_some());
        if wait.is_some() && !check.has_seen_rival {
            check.has_seen_rival = true;
            let values = &context.values;
            values
                .write(move |storage| Ok(storage.put(PendingCheck::STORED_AS, &check.encode())?))
                .await?;
        }
        let text = wait.map(|wait| notice(&rivals, wait));
        context.notices.set(Topic::OtherCluster, text);
        if has_passed {
            return Ok(());
        }
        sleep(CHECK_PERIOD).await;
    }
}

fn notice(rivals: &[Sighting<'_>], wait: Duration) -> String {
    let seconds = wait.as_secs_f64().ceil();
    if rivals.is_empty() {
        return format!(
            "another cluster had a leader at an address in CLUSTER_PEERS. Unless it returns, this \
             node serves in {seconds} s"
        );
    }
    let addresses: Vec<_> = rivals.iter().map(|seen| &*seen.peer.client).collect();
    format!(
        "this restored or recovered node grants nothing, because another cluster has a leader at \
         {}. Keep one cluster: the one that serves, if there is one. Stop the nodes of the others, \
         empty their data directories, start them, and run `ticketing members add` for each",
        addresses.join(", ")
    )
}
