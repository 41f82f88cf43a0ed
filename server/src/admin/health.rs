//! The conditions of readiness, judged from a [report](super::report).
//!
//! A node is ready when *another* node can be taken down safely as far as this one is concerned,
//! and when it can serve clients or tell them where to go: it knows the leader, it has a vote, and
//! it has applied what the cluster has committed. A follower can be ready. A leader is ready only
//! while it may serve: one that has lost its quorum is not.
//!
//! Ready also means that locks can be granted. So no node is ready during a quarantine, beside
//! another cluster, or while it makes no progress.
//!
//! A learner is not ready: it does not count for a quorum, and an update that replaces node after
//! node must not go on before the replaced one counts again.

use raft::node::Role;

use super::report::{NodeReport, RaftReport};

/// One condition of readiness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Check {
    /// The name of the condition.
    pub(super) name: &'static str,
    /// True if the condition holds.
    pub(super) passed: bool,
    /// The state that was found, for people.
    pub(super) note: String,
}

impl Check {
    fn new(name: &'static str, passed: bool, note: impl Into<String>) -> Self {
        Self {
            name,
            passed,
            note: note.into(),
        }
    }
}

/// Checks every condition of readiness. The node is ready when all of them hold.
pub(super) fn readiness(report: &NodeReport) -> Vec<Check> {
    let mut checks = vec![serving(report)];
    if let Some(raft) = &report.raft {
        let active = report.active();
        let consensus = if raft.responds {
            "Raft answers"
        } else {
            "Raft does not answer"
        };
        checks.extend([
            Check::new("consensus", raft.responds, consensus),
            // Before `member`, because a notice names the cause.
            granting(report),
            member(raft),
            disk(raft),
            leader(raft, active),
            caught_up(raft),
        ]);
    }
    checks
}

/// Returns true if all of `checks` passed.
pub(super) fn is_ready(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.passed)
}

fn serving(report: &NodeReport) -> Check {
    let (passed, note) = match (&report.driver, report.stopping) {
        (_, true) => (false, "the process is stopping"),
        (None, false) => (false, "the coordinator does not answer"),
        (Some(_), false) => (true, "the coordinator answers"),
    };
    Check::new("serving", passed, note)
}

fn member(raft: &RaftReport) -> Check {
    let overview = &raft.overview;
    let own = |member: &&raft::node::Member| member.id == overview.node_id;
    let note = if overview.is_voter {
        "a voter"
    } else if overview.members.iter().any(|member| own(&member)) {
        "a learner, without a vote"
    } else {
        "not a member yet"
    };
    Check::new("member", overview.is_voter, note)
}

fn granting(report: &NodeReport) -> Check {
    let notices = report.notices.iter();
    let obstacles = notices.filter(|notice| notice.topic.prevents_grants());
    // The last one: the quarantine comes first, and is the only one that ends by itself.
    match obstacles
        .filter_map(|notice| notice.text.as_ref())
        .next_back()
    {
        Some(text) => Check::new("granting", false, text),
        None => Check::new("granting", true, "no notice prevents grants"),
    }
}

fn leader(raft: &RaftReport, active: bool) -> Check {
    let cut_off = "this node leads, but can't serve: it has not heard from a quorum";
    let (passed, note) = match &raft.overview.heard_leader {
        None if raft.overview.role == Role::Leader => (false, cut_off.to_owned()),
        None => (false, "no leader is known".to_owned()),
        Some(leader) if leader.id != raft.overview.node_id => {
            (true, format!("{} leads", leader.client))
        }
        Some(_) if active => (true, "this node leads".to_owned()),
        Some(_) => (false, "this node leads, but does not serve yet".to_owned()),
    };
    Check::new("leader", passed, note)
}

fn caught_up(raft: &RaftReport) -> Check {
    let overview = &raft.overview;
    let index = |index: Option<u64>| index.map_or("nothing".to_owned(), |index| index.to_string());
    let applied = overview.progress.last_applied.map(|id| id.index());
    let note = format!(
        "applied {}, committed {}",
        index(applied),
        index(overview.committed)
    );
    Check::new("caught_up", overview.caught_up, note)
}

fn disk(raft: &RaftReport) -> Check {
    let space = raft.metrics.disk_space;
    let note = format!(
        "{} MiB free, {} MiB set aside, {} MiB missing from that",
        space.free >> 20,
        space.reserve >> 20,
        space.reserve_missing >> 20
    );
    Check::new("disk", !space.is_low, note)
}

#[cfg(test)]
mod tests {
    use engine::coordinator::{CoordinatorGauges, CoordinatorMetrics};
    use engine::lock_table::Summary;
    use raft::Leader;
    use raft::node::{DiskSpace, Metrics, Notice, Overview, Topic};
    use raft::state_machine::Progress;
    use support::metrics::{Histogram, IO_BOUNDS_NANOS};

    use super::*;
    use crate::driver::{DriverReport, ReplyMetrics};

    const OWN: u64 = 1;

    fn driver(active: bool) -> DriverReport {
        DriverReport {
            level: Default::default(),
            active,
            gauges: CoordinatorGauges::default(),
            coordinator: CoordinatorMetrics::default(),
            replies: ReplyMetrics::default(),
            table: Summary::default(),
            identities: Vec::new(),
        }
    }

    fn metrics() -> Metrics {
        let none = || Histogram::new(IO_BOUNDS_NANOS);
        Metrics {
            proposals_pending: 0,
            proposals_applied: 0,
            proposals_failed: 0,
            log_appends: none(),
            log_syncs: none(),
            log_bytes: 0,
            disk_space: DiskSpace::default(),
            peer_round_trips: none(),
            peer_dials_with_tls: 0,
            peer_dials_without_tls: 0,
            peer_dials_failed: 0,
            peer_calls_failed: 0,
            peers_pushed_out: 0,
            state_mismatches: 0,
            snapshot_builds: none(),
            snapshots_received: 0,
            snapshot_bytes: 0,
        }
    }

    /// A follower of node 2 that has everything.
    fn follower() -> NodeReport {
        let overview = Overview {
            node_id: OWN,
            cluster_id: Some(7),
            version_written: 1,
            role: Role::Follower,
            term: 3,
            leader: Some(2),
            last_log: Some(9),
            progress: Progress::default(),
            snapshot: None,
            purged: None,
            members: Vec::new(),
            committed: Some(9),
            heard_leader: Some(Leader {
                id: 2,
                client: "b:1".to_owned(),
            }),
            is_voter: true,
            caught_up: true,
            leader_changes: 1,
        };
        NodeReport {
            driver: Some(driver(false)),
            raft: Some(RaftReport {
                responds: true,
                overview,
                metrics: metrics(),
            }),
            notices: Vec::new(),
            file_notices: Vec::new(),
            address: "a:1".to_owned(),
            connections: 0,
            connections_max: 1,
            identities_hash: None,
            admin_evicted: 0,
            stopping: false,
        }
    }

    /// Returns the conditions that do not hold for a follower after this change.
    fn failing(change: impl FnOnce(&mut NodeReport, &mut RaftReport)) -> Vec<&'static str> {
        let mut report = follower();
        let mut raft = report.raft.take().expect("a node of a cluster");
        change(&mut report, &mut raft);
        report.raft = Some(raft);
        let checks = readiness(&report);
        assert_eq!(checks.len(), 7);
        let failed = checks.iter().filter(|check| !check.passed);
        let failed: Vec<_> = failed.map(|check| check.name).collect();
        assert_eq!(is_ready(&checks), failed.is_empty());
        failed
    }

    #[test]
    fn a_follower_is_ready_and_each_condition_counts() {
        assert_eq!(failing(|_, _| {}), [""; 0]);
        assert_eq!(failing(|report, _| report.driver = None), ["serving"]);
        assert_eq!(failing(|report, _| report.stopping = true), ["serving"]);
        assert_eq!(failing(|_, raft| raft.responds = false), ["consensus"]);
        assert_eq!(
            failing(|_, raft| raft.overview.is_voter = false),
            ["member"]
        );
        assert_eq!(
            failing(|_, raft| raft.overview.heard_leader = None),
            ["leader"]
        );
        assert_eq!(
            failing(|_, raft| raft.overview.caught_up = false),
            ["caught_up"]
        );
        assert_eq!(
            failing(|_, raft| raft.metrics.disk_space.is_low = true),
            ["disk"]
        );
    }

    #[test]
    fn a_node_that_can_grant_nothing_is_not_ready() {
        let with = |topic| {
            failing(|report, _| {
                let text = Some("why".to_owned());
                report.notices.push(Notice {
                    topic,
                    text,
                    keys: String::new(),
                    count: 1,
                });
            })
        };
        for topic in [Topic::Quarantine, Topic::OtherCluster, Topic::Stalled] {
            assert_eq!(with(topic), ["granting"]);
        }
        for topic in [
            Topic::Replacement,
            Topic::Versions,
            Topic::Damage,
            Topic::Replication,
            Topic::StickyPlaces,
            Topic::OrphanedLocks,
        ] {
            assert_eq!(with(topic), [""; 0]);
        }
    }

    #[test]
    fn a_leader_is_ready_only_while_it_may_serve() {
        let leads = |active: bool| {
            move |report: &mut NodeReport, raft: &mut RaftReport| {
                report.driver = Some(driver(active));
                raft.overview.heard_leader = Some(Leader {
                    id: OWN,
                    client: "a:1".to_owned(),
                });
            }
        };
        assert_eq!(failing(leads(true)), [""; 0]);
        assert_eq!(failing(leads(false)), ["leader"]);
    }

    #[test]
    fn in_single_mode_only_the_coordinator_counts() {
        let mut report = follower();
        report.raft = None;
        assert!(is_ready(&readiness(&report)));
        report.driver = None;
        assert!(!is_ready(&readiness(&report)));
    }
}
