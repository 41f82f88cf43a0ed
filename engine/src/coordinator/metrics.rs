//! The coordinator's metrics, as plain numbers. Nothing is counted by key.
//!
//! A *gate* is one of the server's three overall limits: on acquires in flight, on waiters, and on
//! active keys. It is *closed* while it refuses acquires.
//!
//! A *withdrawal* ends a grant by its claim. With a token, it is an ordinary release by a client of
//! level 2 or later. Without a token, it cancels an acquire.

use support::metrics::Histogram;

/// The histogram buckets for waits and holds, in nanoseconds: from 1 ms to a week. Both can outlast
/// any single lease.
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

/// Counters and histograms, summed over all leader epochs since the process started.
#[derive(Clone, Debug)]
pub struct CoordinatorMetrics {
    /// Grants whose lease expired, not counting the records of runs.
    pub expired: u64,
    /// Those expired grants that this leader had renewed: the holder died, was cut off, or had to
    /// stop.
    pub expired_renewed: u64,
    /// Grants that could not be delivered, and that the coordinator released itself.
    pub given_back: u64,
    /// Grants that an operator released by force.
    pub forced: u64,
    /// Renewals of a grant that was current.
    pub renewed: u64,
    /// Renewals of a grant that had ended, or that the identity may not make.
    pub renewals_refused: u64,
    /// Grants that ended because their client cancelled its acquire (a withdrawal without a token).
    pub withdrawn: u64,
    /// Releases by claim or by holder name that ended a grant. This includes a job's grant that the
    /// finish of a run releases, and a grant that is released instead of becoming sticky.
    pub claims_released: u64,
    /// Releases by claim or by holder name that ended nothing, or that the identity may not make.
    pub claims_not_current: u64,
    /// Waiters that were refused because their client had stopped sending signs of life.
    pub silent: u64,
    /// Grants that were replaced because the client retried the same acquire.
    pub replaced: u64,
    /// Acquires with a claim that were refused, whether for a limit, a missing right, a quarantine
    /// or another cause. Four causes do not count: a duplicate attempt, a superseded or cancelled
    /// one, a silent client, and a holder name that already has the key.
    pub claims_busy: u64,
    /// Acquires that met a limit while a gate was closed, by gate.
    pub busy: BusyByGate,
    /// The time from an acquire's arrival to its grant, in nanoseconds.
    pub waits: Histogram,
    /// From a grant to its release or the end of its lease, in nanoseconds.
    pub holds: Histogram,
}

/// Counts of acquires that were refused as busy. Unlike a gauge, they also reveal a gate that was
/// closed only briefly.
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
    /// Records the wait of an acquire that is granted at `now`.
    pub(super) fn waited(&mut self, arrived: u64, now: u64) {
        self.waits.observe(now.saturating_sub(arrived));
    }

    /// Counts an acquire that a limit has refused. It is counted for every gate that is closed,
    /// whether or not that gate caused the refusal.
    pub(super) fn turned_away(&mut self, closed: ClosedGates) {
        self.busy.acquires += u64::from(closed.acquires);
        self.busy.waiters += u64::from(closed.waiters);
        self.busy.keys += u64::from(closed.keys);
    }

    /// Records how long a grant was held. `since` is `None` if this epoch did not see it begin.
    pub(super) fn held(&mut self, since: Option<u64>, now: u64) {
        if let Some(since) = since {
            self.holds.observe(now.saturating_sub(since));
        }
    }
}

/// The size of everything that the coordinator keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoordinatorGauges {
    /// Sessions that the coordinator has not closed or finished yet.
    pub sessions: usize,
    /// Acquires that are counted as waiters.
    pub waiters: usize,
    /// Watches that wait for a change.
    pub watches: usize,
    /// Acquires that one of the next batches answers.
    pub acquires_in_flight: usize,
    /// Unanswered requests in the lane, such as releases and renewals.
    pub releases_in_flight: usize,
    /// Grants, as of the newest applied batch.
    pub active_keys: usize,
    /// Keys that have waiters while a grant that never expires holds them.
    pub endless_with_waiters: usize,
    /// Requests that wait for the next batch. A key whose next waiter can be proposed counts as
    /// one.
    pub pending: usize,
    /// Batches that were proposed and not applied yet.
    pub batches_in_flight: usize,
    /// The limits that currently refuse requests.
    pub closed: ClosedGates,
}

/// For each limit, true while it refuses requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClosedGates {
    /// Acquires in flight.
    pub acquires: bool,
    /// Waiters in all queues.
    pub waiters: bool,
    /// Active keys.
    pub keys: bool,
    /// The disk of this node; see [`Status::disk_low`](crate::Status::disk_low).
    pub disk: bool,
}
