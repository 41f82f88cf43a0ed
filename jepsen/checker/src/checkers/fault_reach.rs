//! The nodes that faults may disturb, at each time of a run.
//!
//! A promise of the whole service holds while a majority of the nodes is well and connected, and
//! that of one node while that node is. So a fault excuses only what it can reach: a follower that
//! is dead is no reason why no client is served. A kind of fault that is not named in [`reach`] may
//! disturb everything.

use std::collections::BTreeSet;

use crate::history::{History, MS, S};

/// How long after a fault a node is as before, in nanoseconds: it starts, connects and catches up,
/// and clients come back to it.
pub(super) const SETTLE_NS: u64 = 5 * S;

/// The fault that brings more HTTP waiters and watchers than a node has connections.
pub(super) const CROWD: &str = "crowd";

/// Begins the names of the faults that stop service for longer than a runner's lease.
pub(super) const OUTAGE: &str = "outage-";

/// How far the harm of a fault goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// Nothing that was promised depends on what is changed.
    Nothing,
    /// The nodes that are hit, and their links.
    Targets,
    /// All nodes, or others than those that are hit.
    Cluster,
}

/// Returns how far the harm of a kind of fault goes.
fn reach(kind: &str) -> Reach {
    match kind {
        // Strangers are no reason why a client or a peer waits, nor is a client that stands still.
        "clock-jump" | "clock-strobe" | "snapshots" | "strangers" | "client-paused"
        | "slow-reader" | "host-vanishes" | "host-freezes" => Reach::Nothing,
        "partition-halves"
        | "partition-alone"
        | "partition-one-way"
        | "delay"
        | "loss"
        | "duplicate"
        | "reorder"
        | "slow-link"
        | "kill"
        | "kill-at-call"
        | "deposed-leader"
        | "failed-call"
        | "pause-short"
        | "pause-long"
        | "suspend"
        | "terminate"
        | "planned-stop"
        | "slow-disk"
        | "stuck-disk"
        | "hung-disk"
        | "hung-log"
        | "full-disk"
        | "failed-disk"
        | "power-some"
        | "clients-cut-off"
        | "clients-one-way"
        | "connections-reset"
        | "connections-refused"
        | "rejecting-firewall"
        | "half-open"
        | "connection-dropped"
        | "dead-behind-proxy" => Reach::Targets,
        _ => Reach::Cluster,
    }
}

/// Returns true for faults that make answers late and change none: TCP puts right what they do to
/// packets.
pub(super) fn only_slows(kind: &str) -> bool {
    matches!(kind, "delay" | "duplicate" | "reorder")
}

/// Returns true for faults under which every packet of a client arrives or is refused at once.
fn loses_no_packets(kind: &str) -> bool {
    reach(kind) == Reach::Nothing
        || matches!(
            kind,
            CROWD
                | "clients-refused"
                | "token-rotation"
                | "kill"
                | "terminate"
                | "planned-stop"
                | "rolling-restart"
                | "pause-short"
                | "pause-long"
                | "suspend"
                | "transfer"
                | "slow-disk"
                | "stuck-disk"
        )
}

/// Returns true if a client may still wait at `at` for a packet that was lost on its way to or from
/// `node`. TCP doubles its pauses, so it may resend that as long after a fault as the fault lasted.
pub(super) fn may_have_lost_packets(history: &History, node: &str, at: u64) -> bool {
    history.faults.iter().any(|fault| {
        let (kind, targets) = (&fault.begin.kind, &fault.begin.targets);
        let resent = fault.ended.saturating_add(fault.ended - fault.began);
        (fault.began..resent.saturating_add(SETTLE_NS)).contains(&at)
            && !loses_no_packets(kind)
            && (reach(kind) == Reach::Cluster || targets.iter().any(|target| target == node))
    })
}

/// Returns true for the kinds of fault under which clients surely reach any leader that serves.
pub fn spares_clients(kind: &str) -> bool {
    kind.starts_with(OUTAGE)
        || matches!(
            kind,
            "kill"
                | "kill-at-call"
                | "terminate"
                | "planned-stop"
                | "rolling-restart"
                | "pause-short"
                | "pause-long"
                | "suspend"
                | "transfer"
                | "slow-disk"
                | "stuck-disk"
                | "power"
                | "power-some"
                | "clock-jump"
                | "clock-strobe"
                | "snapshots"
        )
}

/// Returns true if a fault may have kept a client from its leader between `from` and `to`.
pub(super) fn may_have_hindered_clients(history: &History, from: u64, to: u64) -> bool {
    history.faults.iter().any(|fault| {
        let resent = fault.ended.saturating_add(fault.ended - fault.began);
        let is_near = fault.began <= to && from <= resent.saturating_add(SETTLE_NS);
        is_near && !spares_clients(&fault.begin.kind)
    })
}

/// Returns true for faults that may leave a leader in office that clients don't reach.
fn hides_leader(kind: &str) -> bool {
    matches!(
        kind,
        "clients-cut-off"
            | "clients-one-way"
            | "connections-reset"
            | "connections-refused"
            | "rejecting-firewall"
            | "half-open"
            | "connection-dropped"
            | "slow-link"
    )
}

/// Returns how long after a fault a node may not vote yet, in nanoseconds. One whose data was
/// deleted waits until its old id has been silent for ten election timeouts.
fn rejoining_ns(kind: &str, election_ms: u64) -> u64 {
    match kind {
        "wipe" | "old-copy" | "changed-bit" => 10 * election_ms * MS,
        _ => 0,
    }
}

/// A time in which the same nodes are disturbed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Period<'a> {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) nodes: BTreeSet<&'a str>,
    /// False if more nodes are disturbed than a quorum can spare.
    pub(super) has_quorum: bool,
    /// True if one of them led when its fault began.
    pub(super) has_hit_leader: bool,
    /// True if there may be a leader that clients don't reach.
    pub(super) hides_leader: bool,
}

/// Returns the whole run as periods, in order of time. Only faults count whose kind is `relevant`.
pub(super) fn periods(history: &History, relevant: impl Fn(&str) -> bool) -> Vec<Period<'_>> {
    let faults: Vec<_> = history
        .faults
        .iter()
        .filter(|fault| relevant(&fault.begin.kind) && reach(&fault.begin.kind) != Reach::Nothing)
        .map(|fault| {
            let settled = SETTLE_NS + rejoining_ns(&fault.begin.kind, history.info.election_ms);
            (fault.began, fault.ended.saturating_add(settled), fault)
        })
        .collect();
    let times = faults.iter().flat_map(|(from, to, _)| [*from, *to]);
    let times: BTreeSet<u64> = times.chain([0, u64::MAX]).collect();
    let times: Vec<u64> = times.into_iter().collect();
    let spare = usize::from(history.info.nodes.saturating_sub(1) / 2);
    let mut begun = 0;
    let mut active = Vec::new();
    let mut periods = Vec::with_capacity(times.len());
    for pair in times.windows(2) {
        let (from, to) = (pair[0], pair[1]);
        // Faults come in order of their beginning.
        while let Some(fault) = faults.get(begun).filter(|(began, ..)| *began <= from) {
            active.push(fault);
            begun += 1;
        }
        active.retain(|(_, ended, _)| *ended > from);
        let targets = active.iter().flat_map(|(.., fault)| &fault.begin.targets);
        let nodes: BTreeSet<&str> = targets.map(String::as_str).collect();
        let mut kinds = active.iter().map(|(.., fault)| &fault.begin.kind);
        let is_any_general = kinds.any(|kind| reach(kind) == Reach::Cluster);
        let has_quorum = nodes.len() <= spare && !is_any_general;
        let has_hit_leader = active.iter().any(|(.., fault)| {
            let leader = fault.begin.leader.as_ref();
            leader.is_some_and(|leader| fault.begin.targets.contains(leader))
        });
        periods.push(Period {
            from,
            to,
            nodes,
            has_quorum,
            has_hit_leader,
            hides_leader: active
                .iter()
                .any(|(.., fault)| hides_leader(&fault.begin.kind)),
        });
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    /// Returns, at 12 s, the disturbed nodes and if there is a quorum.
    fn at_12_s(faults: &[(&str, &str)]) -> (usize, bool) {
        let mut build = HistoryBuilder::default();
        for (index, (kind, node)) in faults.iter().enumerate() {
            let began = 10_000 + index as u64;
            build = build.fault(kind, node, Some("a"), (began, 11_000), 1);
        }
        let history = build.history();
        let periods = periods(&history, |_| true);
        let now = periods.iter().find(|period| period.to > 12 * S).unwrap();
        (now.nodes.len(), now.has_quorum)
    }

    #[test]
    fn a_quorum_can_spare_one_of_three_nodes() {
        assert_eq!(at_12_s(&[("kill", "b")]), (1, true));
        assert_eq!(at_12_s(&[("kill", "b"), ("delay", "b")]), (1, true));
        assert_eq!(at_12_s(&[("kill", "b"), ("delay", "c")]), (2, false));
    }

    #[test]
    fn a_kind_that_is_not_known_may_disturb_everything() {
        assert_eq!(at_12_s(&[("flood", "b")]), (1, false));
        assert_eq!(at_12_s(&[("clock-jump", "b")]), (0, true));
    }

    #[test]
    fn a_node_is_well_again_some_time_after_its_fault() {
        let build = HistoryBuilder::default();
        let history = build.fault("kill", "b", None, (1, 2), 1).history();
        let periods = periods(&history, |_| true);
        let disturbed = periods.iter().filter(|period| !period.nodes.is_empty());
        let disturbed: Vec<u64> = disturbed.map(|period| period.to - period.from).collect();
        assert_eq!(disturbed, [crate::history::MS + SETTLE_NS]);
    }

    #[test]
    fn a_node_without_its_data_needs_ten_election_timeouts_more() {
        let history = HistoryBuilder::default()
            .fault("wipe", "b", None, (0, 1_000), 1)
            .history();
        assert_eq!(periods(&history, |_| true)[0].to, 16 * S);
    }
}
