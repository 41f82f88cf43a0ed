//! The nodes of a run, with a service manager that restarts them and an operator who follows the
//! advice of a node that refuses an old copy of its data. Other damage is left to the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checker::history::{Damage, EventKind, NodeStatus, Recorder};
use fastrand::Rng;
use raft::node::Overview;
use storage::REBUILD_ADVICE;
use support::format_version::VERSION_MAX;

use crate::context::{HostId, now_ms};
use crate::lost_state::LostState;
use crate::network::Network;
use crate::node::{NodeHost, leads, peer};
use crate::settings::Settings;

/// The pause before a server that failed is started again, in milliseconds.
const RESTART_MS: u64 = 500;

/// The token counter of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenCounter {
    /// The greatest value that one of its nodes has shown.
    pub(crate) tokens: u64,
    /// When that value was first seen, in milliseconds.
    pub(crate) moved_at: u64,
}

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
    /// The token counter of each cluster that there was, by its id.
    pub(crate) counters: BTreeMap<u128, TokenCounter>,
    /// The clusters that an operator began with `recover` or `snapshot restore`.
    pub(crate) recovered: BTreeSet<u128>,
    /// The clusters that an operator has given up. Their nodes may refuse to run.
    pub(crate) abandoned: BTreeSet<u128>,
    /// The times in which an operator's command had made a cluster forget grants and releases.
    pub(crate) lost_states: Vec<LostState>,
    /// True while clients are kept away or have been told to stop: no grant is expected then.
    pub(crate) is_idle: bool,
    /// True while a fault uses the host of clients that vanishes.
    pub(crate) has_doomed_host: bool,
    /// The first expectation of a fault that was not met.
    pub(crate) failure: Option<String>,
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
            counters: BTreeMap::new(),
            recovered: BTreeSet::new(),
            abandoned: BTreeSet::new(),
            lost_states: Vec::new(),
            is_idle: false,
            has_doomed_host: false,
            failure: None,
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
        host.was_removed |= is_refused && host.may_be_removed;
        // A panic fails the run all the same.
        let is_abandoned = host
            .cluster_id
            .is_some_and(|id| self.abandoned.contains(&id));
        // A learner that has joined one of several new clusters finds most of its peers in others.
        let is_outnumbered = how.contains("most nodes in CLUSTER_PEERS belong to another cluster")
            && self
                .lost_states
                .last()
                .is_some_and(|lost| lost.time.end == u64::MAX);
        if host.was_removed || host.is_clone || is_abandoned || is_outnumbered {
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
            if let Some(id) = seen.cluster_id {
                let now = TokenCounter {
                    tokens: seen.progress.table.tokens_granted,
                    moved_at: now_ms(),
                };
                let counter = self.counters.entry(id).or_insert(now);
                if now.tokens > counter.tokens {
                    *counter = now;
                }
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

    /// Returns the greatest token of the clusters that were not given up.
    pub(crate) fn greatest_token(&self) -> u64 {
        let counters = self.counters.iter();
        let kept = counters.filter(|(id, _)| !self.abandoned.contains(id));
        kept.map(|(_, counter)| counter.tokens).max().unwrap_or(0)
    }

    /// Returns for how many milliseconds the cluster of a running node has granted nothing.
    pub(crate) fn ms_without_grant(&self, host: &NodeHost) -> Option<u64> {
        let counter = self.counters.get(&host.seen.as_ref()?.cluster_id?)?;
        Some(now_ms() - counter.moved_at)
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
        cluster: format!("{:032x}", seen.cluster_id?),
        term: seen.term,
        role: format!("{:?}", seen.role).to_lowercase(),
        names_itself: leads(seen),
        applied: seen.progress.last_applied?.index(),
        snapshot: seen.snapshot,
        state_hash: format!("{:016x}", seen.progress.table.state_hash),
        format_version: seen.version_written,
    })
}
