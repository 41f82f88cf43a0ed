//! The coordinator's metrics, as plain numbers. Nothing is counted by key.

use support::metrics::Histogram;

/// Bounds of waits and holds, in nanoseconds: 1 ms to a week. Both can outlast any single lease.
const SPAN_NANOS: &[u64] = &[
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
    60_000_000_000,
    120_000_000_000,
    250_000_000_000,
    600_000_000_000,
    1_800_000_000_000,
    3_600_000_000_000,
    21_600_000_000_000,
    86_400_000_000_000,
    604_800_000_000_000,
];

/// Counters and histograms since the process started, of the time in which it served.
#[derive(Clone, Debug)]
pub struct CoordinatorMetrics {
    /// Leases that ended by themselves.
    pub expired: u64,
    /// Those of them that this leader had renewed: the holder died, was cut off, or had to stop.
    pub expired_renewed: u64,
    /// Grants that no client could be told of, and that the coordinator releases itself.
    pub given_back: u64,
    /// Grants that an operator released by force.
    pub forced: u64,
    /// Renewals of a grant that was current.
    pub renewed: u64,
    /// Renewals of a grant that had ended, or that the identity may not make.
    pub renewals_refused: u64,
    /// Grants that a withdrawal without a token ended.
    pub withdrawn: u64,
    /// Withdrawals with a token that ended their grant. They are releases.
    pub claims_released: u64,
    /// Withdrawals with a token that ended nothing.
    pub claims_not_current: u64,
    /// Waiters that were dropped because their session was silent.
    pub silent: u64,
    /// Grants that a higher attempt of their claim replaced.
    pub replaced: u64,
    /// Acquires of level 2 that were refused for a cause that is a `B` at level 1.
    pub claims_busy: u64,
    /// Acquires that met a limit while a gate was closed, by gate.
    pub busy: BusyByGate,
    /// From an acquire's arrival to its grant, in nanoseconds; only of those that were granted.
    pub waits: Histogram,
    /// From a grant to its release or the end of its lease, in nanoseconds.
    pub holds: Histogram,
}

/// Counts of acquires that got `B`. They also show a gate that was closed for a moment only.
#[derive(Clone, Copy, Debug, Default)]
pub struct BusyByGate {
    /// While the gate for acquires in flight was closed.
    pub acquires: u64,
    /// While the gate for waiters was closed.
    pub waiters: u64,
    /// While the gate for active keys was closed.
    pub keys: u64,
}

impl Default for CoordinatorMetrics {
    fn default() -> Self {
        Self {
            expired: 0,
            expired_renewed: 0,
            given_back: 0,
            forced: 0,
            renewed: 0,
            renewals_refused: 0,
            withdrawn: 0,
            claims_released: 0,
            claims_not_current: 0,
            silent: 0,
            replaced: 0,
            claims_busy: 0,
            busy: BusyByGate::default(),
            waits: Histogram::new(SPAN_NANOS),
            holds: Histogram::new(SPAN_NANOS),
        }
    }
}

impl CoordinatorMetrics {
    /// Counts an acquire that `arrived` then and is granted `now`.
    pub(super) fn waited(&mut self, arrived: u64, now: u64) {
        self.waits.observe(now.saturating_sub(arrived));
    }

    /// Counts an acquire that has met a limit.
    pub(super) fn turned_away(&mut self, closed: ClosedGates) {
        self.busy.acquires += u64::from(closed.acquires);
        self.busy.waiters += u64::from(closed.waiters);
        self.busy.keys += u64::from(closed.keys);
    }

    /// Counts a grant that has ended. One from before this epoch has no known beginning.
    pub(super) fn held(&mut self, since: Option<u64>, now: u64) {
        if let Some(since) = since {
            self.holds.observe(now.saturating_sub(since));
        }
    }
}

/// The size of everything that the coordinator keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoordinatorGauges {
    /// Sessions that are open, or not yet told to finish.
    pub sessions: usize,
    /// Acquires that are counted as waiters.
    pub waiters: usize,
    /// Watches that wait for a change.
    pub watches: usize,
    /// Acquires that one of the next batches answers.
    pub acquires_in_flight: usize,
    /// Releases, renewals and withdrawals of sessions that are not settled.
    pub releases_in_flight: usize,
    /// Grants, as of the newest applied batch.
    pub active_keys: usize,
    /// Keys that have a grant without an end, and waiters.
    pub endless_with_waiters: usize,
    /// Commands that wait for the next batch.
    pub pending: usize,
    /// Batches that were taken and not applied.
    pub batches_in_flight: usize,
    /// The limits at which requests are turned away now.
    pub closed: ClosedGates,
}

/// The limits that were reached, each until there is room again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClosedGates {
    /// Acquires in flight.
    pub acquires: bool,
    /// Waiters in all.
    pub waiters: bool,
    /// Active keys.
    pub keys: bool,
    /// The disk of this node.
    pub disk: bool,
}
