//! One fault while it is on: its access to the cluster, its time, and its lines in the history.

use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use checker::history::{EventKind, FaultBegan, FaultEnded};
use fastrand::Rng;

use crate::cluster::Cluster;
use crate::context::{HostId, now_ms};
use crate::network::Network;
use crate::node::{NodeHost, peer};

/// A fault. It must [`hit`](Self::hit) or [`aim`](Self::aim) once, and ends when it is dropped.
pub(super) struct Fault {
    number: u64,
    kind: &'static str,
    cluster: Rc<RefCell<Cluster>>,
    pub(super) network: Network,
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
        random: Rng,
    ) -> Self {
        let (network, size) = (cluster.borrow().network.clone(), cluster.borrow().size);
        Self {
            number,
            kind,
            cluster,
            network,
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

    /// Records that the fault begins at these nodes.
    pub(super) fn hit(&self, targets: &[usize]) {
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
