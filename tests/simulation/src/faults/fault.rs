//! One fault while it is on: its access to the cluster, its time, and its lines in the history.

use std::cell::{Cell, RefCell, RefMut};
use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::task::Poll;

use callers::{ClientSetup, Visit};
use checker::history::{EventKind, FaultBegan, FaultEnded};
use fastrand::Rng;
use raft::node::ELECTION_TIMEOUT_MS;

use crate::cluster::Cluster;
use crate::context::{HostId, now_ms};
use crate::network::Network;
use crate::node::{NodeHost, peer};

/// How long a connected majority may take to elect a leader and grant, in milliseconds. It is three
/// times what is promised, because any election can end in a split vote.
const GRANT_MS_MAX: u64 = 15 * ELECTION_TIMEOUT_MS;

/// A fault. It must [`hit`](Self::hit) or [`aim`](Self::aim) once before it does any harm, and ends
/// when it is dropped.
pub(super) struct Fault {
    number: u64,
    kind: &'static str,
    has_begun: Cell<bool>,
    cluster: Rc<RefCell<Cluster>>,
    pub(super) network: Network,
    pub(super) clients: ClientSetup,
    /// The number of initial members.
    pub(super) size: usize,
    pub(super) duration_ms: u64,
    pub(super) random: Rng,
}

impl Fault {
    pub(super) fn new(
        number: u64,
        kind: &'static str,
        duration_ms: u64,
        cluster: Rc<RefCell<Cluster>>,
        clients: ClientSetup,
        random: Rng,
    ) -> Self {
        let (network, size) = (cluster.borrow().network.clone(), cluster.borrow().size);
        Self {
            number,
            kind,
            has_begun: Cell::new(false),
            cluster,
            network,
            clients,
            size,
            duration_ms,
            random,
        }
    }

    pub(super) fn cluster(&self) -> RefMut<'_, Cluster> {
        self.cluster.borrow_mut()
    }

    pub(super) fn node(&self, node: usize) -> RefMut<'_, NodeHost> {
        RefMut::map(self.cluster(), |cluster| &mut cluster.nodes[node])
    }

    /// Returns the clients that this fault brings along.
    pub(super) fn visit(&mut self) -> Visit {
        Visit::new(self.number, self.random.u64(..))
    }

    /// Records that the fault begins at these nodes.
    pub(super) fn hit(&self, targets: &[usize]) {
        self.has_begun.set(true);
        let (fault, kind) = (self.number, self.kind);
        tracing::info!(fault, kind, ?targets, "a fault begins");
        let cluster = self.cluster();
        cluster.recorder.write(EventKind::Began(FaultBegan {
            fault,
            kind: kind.to_owned(),
            aim: String::new(),
            targets: targets
                .iter()
                .map(|node| peer(HostId(*node)).client)
                .collect(),
            leader: cluster.leader.map(|host| peer(host).client),
        }));
    }

    /// Hits all initial members, and returns them.
    pub(super) fn hit_all(&self) -> Vec<usize> {
        let all: Vec<usize> = (0..self.size).collect();
        self.hit(&all);
        all
    }

    /// Hits one node, mostly the one that leads, and returns it.
    pub(super) fn aim(&mut self) -> usize {
        let leader = self.cluster().leader;
        let leader = leader.filter(|_| self.random.bool());
        let node = leader.map_or_else(|| self.random.usize(..self.size), |host| host.0);
        self.hit(&[node]);
        node
    }

    /// Waits for a state of the cluster. The run fails if it never comes.
    pub(super) async fn until(&self, holds: impl Fn(&Cluster) -> bool) {
        // It needs no waker: the run polls at each step.
        poll_fn(|_| {
            if holds(&self.cluster()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Waits for a state of the cluster. The run fails unless it comes within so many milliseconds.
    pub(super) async fn expect(&self, what: &str, ms_max: u64, holds: impl Fn(&Cluster) -> bool) {
        let began = now_ms();
        self.until(|cluster| holds(cluster) || now_ms() >= began + ms_max)
            .await;
        if holds(&self.cluster()) {
            tracing::info!(what, ms = now_ms() - began, "came in time");
        } else {
            self.fail(&format!("{what} did not come within {ms_max} ms"))
                .await;
        }
    }

    /// Waits for a grant that a majority of the nodes has to make although others have just failed.
    pub(super) async fn expect_grant(&self) {
        // Grants that were in flight do not count.
        self.sleep(ELECTION_TIMEOUT_MS).await;
        let before = self.cluster().greatest_token();
        let has_granted = |cluster: &Cluster| cluster.greatest_token() > before;
        self.expect("a grant", GRANT_MS_MAX, has_granted).await;
    }

    /// Ends the run with a violation.
    pub(super) async fn fail(&self, why: &str) {
        self.cluster().failure = Some(format!("{}: {why}", self.kind));
        pending().await
    }

    /// Waits for a random time of less than so many milliseconds.
    pub(super) async fn hesitate(&mut self, ms_max: u64) {
        let ms = self.random.u64(..ms_max);
        self.sleep(ms).await;
    }

    /// Waits until the initial members are the voters again.
    pub(super) async fn until_whole(&self) {
        self.until(|cluster| cluster.has_voters(cluster.size)).await;
    }

    pub(super) async fn sleep(&self, ms: u64) {
        let end = now_ms() + ms;
        self.until(|_| now_ms() >= end).await;
    }

    /// Waits for the duration of the fault.
    pub(super) async fn last(&self) {
        self.sleep(self.duration_ms).await;
    }

    /// Lets none of these nodes start until `time` is over.
    pub(super) async fn keep_down(&self, nodes: &[usize], time: impl Future) {
        nodes
            .iter()
            .for_each(|node| self.node(*node).kept_down += 1);
        time.await;
        nodes
            .iter()
            .for_each(|node| self.node(*node).kept_down -= 1);
    }

    /// Lets no packet through in these directions until `time` is over.
    pub(super) async fn cut(&self, links: &[(HostId, HostId)], time: impl Future) {
        links
            .iter()
            .for_each(|(from, to)| self.network.cut(*from, *to));
        time.await;
        links
            .iter()
            .for_each(|(from, to)| self.network.mend(*from, *to));
    }
}

impl Drop for Fault {
    fn drop(&mut self) {
        if !self.has_begun.get() {
            return;
        }
        tracing::info!(fault = self.number, "a fault has ended");
        self.cluster().recorder.write(EventKind::Ended(FaultEnded {
            fault: self.number,
            evidence: 1,
            counted: String::new(),
        }));
    }
}

/// Returns both directions between each host of `group` and each of `others` that is not in it.
pub(super) fn between(
    group: &[usize],
    others: impl Iterator<Item = usize>,
) -> Vec<(HostId, HostId)> {
    let others = others.filter(|other| !group.contains(other));
    let pairs = others.flat_map(|other| group.iter().map(move |one| (HostId(*one), HostId(other))));
    pairs
        .flat_map(|(one, other)| [(one, other), (other, one)])
        .collect()
}
