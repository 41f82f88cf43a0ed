//! The nodes of a run, with a service manager that restarts them and an operator who follows the
//! advice of a node that refuses an old copy of its data. Other damage is left to the node.

use std::collections::BTreeSet;
use std::sync::Arc;

use checker::history::{Damage, EventKind, NodeStatus, Recorder};
use fastrand::Rng;
use raft::node::Overview;
use storage::REBUILD_ADVICE;
use support::format_version::VERSION_MAX;

use crate::context::{HostId, now_ms};
use crate::network::Network;
use crate::node::{NodeHost, leads, peer};
use crate::settings::Settings;

/// The pause before a server that failed is started again, in milliseconds.
const RESTART_MS: u64 = 500;

/// All nodes.
pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) recorder: Arc<Recorder>,
    /// The initial members, and behind them the spare hosts.
    pub(crate) nodes: Vec<NodeHost>,
    /// The number of initial members.
    pub(crate) size: usize,
    /// True while a fault has taken data away or changes the members.
    pub(crate) is_changing: bool,
    /// The node that leads, as far as is seen from inside.
    pub(crate) leader: Option<HostId>,
    /// The state that each node showed last.
    statuses: Vec<Option<NodeStatus>>,
}

impl Cluster {
    pub(crate) fn new(
        settings: &Settings,
        network: Network,
        recorder: Arc<Recorder>,
        random: &mut Rng,
    ) -> Self {
        let host = |node| NodeHost::new(HostId(node), settings, network.clone(), random.fork());
        Self {
            nodes: (0..settings.node_hosts()).map(host).collect(),
            size: settings.nodes,
            is_changing: false,
            network,
            recorder,
            statuses: vec![None; settings.node_hosts()],
            leader: None,
        }
    }

    /// Lets all nodes run for a millisecond, and starts those that no fault keeps down.
    pub(crate) fn step(&mut self) {
        for node in 0..self.nodes.len() {
            let host = &mut self.nodes[node];
            let is_due = host.kept_down == 0 && now_ms() >= host.restart_at;
            let stepped = if is_due && !host.is_running() {
                host.start()
            } else {
                host.step()
            };
            if let Err(how) = stepped {
                self.record_death(node, how);
            }
        }
    }

    fn record_death(&mut self, node: usize, how: String) {
        tracing::error!(node, how, "has ended by itself");
        let host = &mut self.nodes[node];
        host.restart_at = now_ms() + RESTART_MS;
        let is_refused = how.contains(REBUILD_ADVICE);
        let damage = match is_refused {
            true => host.damage,
            false => host.disk.has_failed().then_some(Damage::FailedDisk),
        };
        host.crash(storage::Crash::Kill);
        if is_refused && host.may_be_removed {
            return;
        }
        if host.is_downgraded && how.contains("start the newer build") {
            return host.install(VERSION_MAX);
        }
        let node = host.address();
        if let Some(damage) = damage {
            let (node, place) = (node.clone(), String::new());
            self.recorder.write(EventKind::Damaged {
                node,
                damage,
                place,
            });
            if damage == Damage::OldCopy {
                host.wipe();
            }
        }
        self.recorder.write(EventKind::Died { node, how });
    }

    /// Records what is new inside the nodes.
    pub(crate) fn look(&mut self) {
        let mut leader = None;
        for (host, last) in self.nodes.iter_mut().zip(&mut self.statuses) {
            host.look();
            let Some(seen) = &host.seen else { continue };
            if leads(seen) {
                leader = leader.max(Some((seen.term, host.id)));
            }
            let status = status(host, seen);
            if let Some(status) = status.filter(|status| last.as_ref() != Some(status)) {
                self.recorder.write(EventKind::Status(status.clone()));
                *last = Some(status);
            }
        }
        let leader = leader.map(|(_, host)| host);
        if leader != self.leader {
            self.leader = leader;
            let node = leader.map(|host| peer(host).client);
            tracing::info!(?node, "leads");
            self.recorder.write(EventKind::Leader { node });
        }
    }

    /// Records that all faults are over. The next look records every node anew.
    pub(crate) fn record_healing(&mut self) {
        self.recorder.write(EventKind::Healed);
        self.statuses.fill(None);
    }

    /// Returns what the first `count` nodes showed last, if all of them run.
    fn seen(&self, count: usize) -> Option<Vec<&Overview>> {
        self.nodes[..count]
            .iter()
            .map(|host| host.seen.as_ref())
            .collect()
    }

    /// Returns true if the first `count` nodes have caught up, and agree that they are the voters.
    pub(crate) fn has_voters(&self, count: usize) -> bool {
        self.seen(count).is_some_and(|all| {
            let ids: BTreeSet<u64> = all.iter().map(|seen| seen.node_id).collect();
            all.iter().all(|seen| {
                let voters = seen.members.iter().filter(|member| member.voter);
                seen.is_voter && seen.caught_up && voters.map(|voter| &voter.id).eq(&ids)
            })
        })
    }

    /// Returns true if all initial members run and have applied the same entries.
    pub(crate) fn is_equal(&self) -> bool {
        self.seen(self.size).is_some_and(|all| {
            let first = all[0].progress.last_applied;
            all.iter().all(|seen| seen.progress.last_applied == first)
        })
    }
}

fn status(host: &NodeHost, seen: &Overview) -> Option<NodeStatus> {
    Some(NodeStatus {
        node: host.address(),
        term: seen.term,
        role: format!("{:?}", seen.role).to_lowercase(),
        names_itself: leads(seen),
        applied: seen.progress.last_applied?.index(),
        snapshot: seen.snapshot,
        state_hash: format!("{:016x}", seen.progress.table.state_hash),
    })
}
