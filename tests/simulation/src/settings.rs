//! All that a seed decides before a cluster starts.

use std::ops::Range;

use callers::{Workload, once};
use fastrand::Rng;
use support::format_version::VERSION_MIN;

use crate::network::Latency;

/// Hosts with clients, unless a run has periods.
const CLIENT_HOSTS: usize = 2;

/// Hosts for nodes that are added to the cluster.
pub(crate) const SPARE_HOSTS: usize = 2;

/// For how long faults happen in a short run, in milliseconds.
const BRIEF_MS: u64 = 8_000;

/// The workloads that seeds draw from. A register would not outlive its process, and a crowd would
/// only take time.
pub(crate) const WORKLOADS: [Workload; 18] = [
    Workload::Mutex,
    Workload::Uncontended,
    Workload::Expiry,
    Workload::Queues,
    Workload::TryLock,
    Workload::StaleTokens,
    Workload::Reconnects,
    Workload::Cancellations,
    Workload::Renewals,
    Workload::Claims,
    Workload::Shared,
    Workload::Http,
    Workload::Holders,
    Workload::Sticky,
    Workload::Once,
    Workload::Pools,
    Workload::Jobs,
    Workload::Finishes,
];

/// Odd seeds draw from only this many, so that a pinned one keeps its workloads.
const WORKLOADS_OF_ODD_SEEDS: usize = 15;

/// Even seeds likewise.
const WORKLOADS_OF_EVEN_SEEDS: usize = 17;

/// Every so many seeds, one has [outages and wrong clocks](Settings::has_finishes).
const FINISHES_ONE_IN: u64 = 10;

/// The settings of one run.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) seed: u64,
    /// How many nodes the cluster has.
    pub(crate) nodes: usize,
    pub(crate) latency: Latency,
    /// Log entries between two snapshots.
    pub(crate) snapshot_entries: u64,
    /// For how long faults happen, in milliseconds.
    pub(crate) faults_ms: u64,
    /// The pause from one fault to the next, in milliseconds.
    pub(crate) fault_pause_ms: Range<u64>,
    /// How long a fault lasts, in milliseconds.
    pub(crate) fault_ms: Range<u64>,
    /// Faults that may be on at the same time.
    pub(crate) faults_at_once: usize,
    /// The pause from one thing that happens to a client's process to the next, in milliseconds.
    pub(crate) client_pause_ms: Range<u64>,
    /// True if they begin with the cluster itself.
    pub(crate) faults_from_start: bool,
    /// True if empty nodes wait for an operator, as they do by default.
    pub(crate) awaits_bootstrap: bool,
    /// The names of the faults that happen. Without any, the seed draws them.
    pub(crate) faults: Vec<String>,
    /// The workloads that each process of clients draws from.
    pub(crate) workloads: Vec<Workload>,
    /// If set, each host of clients runs the jobs of `once` for so many periods, and nothing else.
    pub(crate) periods: Option<u64>,
    /// For how long clients go on after all faults, in milliseconds.
    pub(crate) calm_ms: u64,
    /// The most by which the clock of a node is slow, in thousandths. None is fast: leases would
    /// end early by that much, which the product does not promise to prevent.
    pub(crate) clock_slow_permille_max: u64,
    pub(crate) waiters_per_key_max: usize,
    /// The greatest format version that the build before an update reads.
    pub(crate) older_version: u8,
}

impl Settings {
    /// Returns the number of hosts that nodes can run on.
    pub(crate) fn node_hosts(&self) -> usize {
        self.nodes + SPARE_HOSTS
    }

    /// Returns the number of all hosts: those of nodes, those of clients, one that vanishes, and
    /// that of a stranger.
    pub(crate) fn hosts(&self) -> usize {
        self.node_hosts() + self.client_hosts() + 2
    }

    /// Returns the number of hosts with clients.
    pub(crate) fn client_hosts(&self) -> usize {
        self.periods
            .map_or(CLIENT_HOSTS, |_| once::CLOCKS_BEHIND_MS.len())
    }

    /// Returns true if the run has the workload `finishes`. Its faults then include long outages,
    /// and its hosts have wrong wall clocks, which the checker `jobs` could not judge.
    pub(crate) fn has_finishes(&self) -> bool {
        self.workloads.contains(&Workload::Finishes)
    }

    /// Makes it a run of jobs, with faults during all periods and time to work between them.
    pub(crate) fn with_periods(self, periods: u64) -> Self {
        Self {
            periods: Some(periods),
            workloads: vec![Workload::Once],
            faults_ms: periods * once::PERIOD_MS,
            fault_pause_ms: 1..15_000,
            fault_ms: 1..4_000,
            client_pause_ms: 100..4_000,
            calm_ms: 0,
            ..self
        }
    }

    /// Makes the run short, for tests that are run all the time.
    pub(crate) fn brief(self) -> Self {
        let faults_ms = self.faults_ms.min(BRIEF_MS);
        Self {
            faults_ms,
            calm_ms: 0,
            ..self
        }
    }

    /// Returns the settings of a scenario: a fast network, fast disks and true clocks.
    pub(crate) fn undisturbed(seed: u64, nodes: usize) -> Self {
        let drawn = Self::draw(seed);
        let latency = Latency {
            usual_ms: 1..3,
            late_permille: 0,
            disk_ms: 0..3,
            duplicate_permille: 0,
            ..drawn.latency
        };
        Self {
            nodes,
            latency,
            clock_slow_permille_max: 0,
            ..drawn
        }
    }

    /// Draws the settings of a seed.
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let slowest = random.u64(2..12);
        let latency = Latency {
            usual_ms: 1..slowest,
            late_ms: 20..random.u64(30..250),
            late_permille: random.u32(0..10),
            disk_ms: 0..random.u64(1..8),
            split_permille: [0, 10, 300][random.usize(..3)],
            // From a generator of its own, so that older seeds keep their other settings.
            duplicate_permille: [0, 0, 100][Rng::with_seed(!seed).usize(..3)],
        };
        let nodes = [3, 3, 3, 3, 3, 3, 5, 5, 1, 2, 4, 7][random.usize(..12)];
        Self {
            seed,
            nodes,
            faults: Vec::new(),
            workloads: match seed % 2 {
                _ if seed.is_multiple_of(FINISHES_ONE_IN) => {
                    vec![Workload::Finishes, Workload::Finishes, Workload::Once]
                }
                0 => WORKLOADS[..WORKLOADS_OF_EVEN_SEEDS].to_vec(),
                _ => WORKLOADS[..WORKLOADS_OF_ODD_SEEDS].to_vec(),
            },
            periods: None,
            awaits_bootstrap: false,
            older_version: VERSION_MIN,
            calm_ms: [0, 0, 10_000, 30_000][random.usize(..4)],
            clock_slow_permille_max: [0, 0, 1, 10][random.usize(..4)],
            waiters_per_key_max: [1, 2, 2048, 2048, 2048][random.usize(..5)],
            latency,
            snapshot_entries: [16, 40, 150, 600][random.usize(..4)],
            faults_ms: random.u64(15_000..60_000),
            fault_pause_ms: 1..[300, 1_000, 3_000, 10_000][random.usize(..4)],
            fault_ms: 1..[300, 1_500, 5_000, 15_000][random.usize(..4)],
            faults_at_once: random.usize(1..4),
            client_pause_ms: 100..random.u64(2_000..60_000),
            faults_from_start: random.u8(0..3) == 0,
        }
    }
}
