//! Converts cluster time to the time of day, for display.
//!
//! A node applies a batch after it was stamped, so the wall clock then, less the stamp, is an upper
//! bound on the true offset between the two. Under one leader that offset is constant, apart from
//! drift, and the smallest bound is the best. So a batch that arrives late, or in bulk with others,
//! still gets its true time. An *anchor* holds the offset for a range of stamps.
//!
//! Handles:
//!
//! - *A new leader.* Cluster time may have stood still, so it starts a new anchor.
//! - *An outage during a run.* The same leader may leave it out, so a late batch is treated alike.
//! - *Replayed entries, a catch-up and snapshots.* An anchor is exact only if a fresh batch of its
//!   leader was seen. Other times are reported as "at or before". Cluster time never runs ahead of
//!   real time, so later offsets are upper bounds too, and the smallest is used.
//! - *Drift, and a wall clock that is set.* Both start a new anchor, so earlier times stay as they
//!   were shown.

use std::collections::VecDeque;

use engine::history::{AppliedBatch, Timing};
use engine::lock_table::Stamp;

use super::api::{Moment, NANOS_PER_MS};

const SECOND: i128 = 1_000_000_000;

/// At a usual drift, about half a year. Older times are reported as bounds.
const ANCHORS_MAX: usize = 2048;

/// An offset that differs from its anchor's by more than this starts a new one.
const DEVIATION_NANOS_MAX: i128 = SECOND / 10;

/// The offset may grow by one part in this many: twice the most that NTP slews a clock.
const DRIFT_TOLERANCE: i128 = 1_000;

/// A wall clock that gains or loses more than this against the monotonic one has been set.
const STEP_NANOS_MIN: i128 = SECOND;

/// How long after its creation an anchor is still corrected.
const SETTLING_NANOS: u64 = 30_000_000_000;

/// The longest range of stamps that one fresh batch makes exact. Drift adds up over a longer one.
const CONFIRMED_NANOS_MAX: u64 = 3_600_000_000_000;

/// A follower that was paused believes that it has caught up. So if the offset jumps by more than
/// this under a new leader, the batches that arrive within this time are not taken as fresh.
const DOUBT_NANOS: u64 = 2_000_000_000;

/// Both clocks of the node at one moment, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    /// The monotonic clock.
    pub(super) now: u64,
    /// The time since 1970.
    pub(super) wall: u64,
}

#[derive(Clone, Copy, Debug)]
struct Anchor {
    /// It holds from here up to the next anchor.
    from: Stamp,
    /// The wall clock less cluster time.
    offset: i128,
    is_exact: bool,
}

/// The newest batch or snapshot.
#[derive(Clone, Copy, Debug)]
struct Latest {
    reading: Reading,
    stamp: Stamp,
    /// The process that proposed it; `None` for a snapshot.
    origin: Option<u64>,
    /// The best estimate of the offset then.
    offset: i128,
}

/// See the module's documentation.
#[derive(Clone, Debug)]
pub(super) struct Timeline {
    /// The wall clock when the process started.
    started: u64,
    anchors: VecDeque<Anchor>,
    latest: Option<Latest>,
    /// The monotonic time at which the newest anchor was made.
    anchored_at: u64,
    /// The monotonic time until which other processes' batches are not taken as fresh.
    doubt_until: u64,
}

impl Timeline {
    pub(super) fn new(wall: u64) -> Self {
        Self {
            started: wall,
            anchors: VecDeque::new(),
            latest: None,
            anchored_at: 0,
            doubt_until: 0,
        }
    }

    pub(super) fn started_unix_ms(&self) -> u64 {
        self.started / NANOS_PER_MS
    }

    /// Takes in a batch that was applied.
    pub(super) fn observe(&mut self, reading: Reading, batch: &AppliedBatch) {
        let (stamp, origin, timing) = (batch.applied.now, batch.batch.origin, batch.timing);
        let seen = i128::from(reading.wall) - i128::from(stamp.0);
        let jump = self.latest.map_or(0, |latest| seen - latest.offset);
        let may_have_stood = batch.had_runner && jump > STEP_NANOS_MIN;
        let continued = self
            .latest
            .filter(|latest| latest.origin == Some(origin) && !may_have_stood);
        if continued.is_none() && jump > DOUBT_NANOS.into() {
            self.doubt_until = reading.now.saturating_add(DOUBT_NANOS);
        }
        let is_fresh = timing == Timing::Own
            || (timing == Timing::Following && reading.now >= self.doubt_until);
        let (offset, is_continued) = match continued {
            Some(latest) => {
                let passed = i128::from(reading.now) - i128::from(latest.reading.now);
                let step = i128::from(reading.wall) - i128::from(latest.reading.wall) - passed;
                let is_set = step.abs() > STEP_NANOS_MIN;
                let bound =
                    latest.offset + passed / DRIFT_TOLERANCE + if is_set { step } else { 0 };
                (seen.min(bound), !is_set)
            }
            None => (seen, false),
        };
        if !(is_continued && self.adjust(reading.now, stamp, offset, is_fresh)) {
            let was_exact = self.anchors.back().is_some_and(|anchor| anchor.is_exact);
            let is_exact = is_fresh || (continued.is_some() && was_exact);
            self.anchor(reading.now, offset, is_exact);
        }
        self.latest = Some(Latest {
            reading,
            stamp,
            origin: Some(origin),
            offset,
        });
    }

    /// Takes in a snapshot with cluster time `stamp`.
    pub(super) fn skip_to(&mut self, reading: Reading, stamp: Stamp) {
        let offset = i128::from(reading.wall) - i128::from(stamp.0);
        self.anchor(reading.now, offset, false);
        self.latest = Some(Latest {
            reading,
            stamp,
            origin: None,
            offset,
        });
    }

    /// Returns the time of day of a stamp.
    pub(super) fn moment(&self, stamp: Stamp) -> Moment {
        let after = self.anchors.partition_point(|anchor| anchor.from <= stamp);
        let own = after.checked_sub(1).map(|index| self.anchors[index]);
        let mut offset = None;
        for anchor in self.anchors.range(after.saturating_sub(1)..) {
            offset = Some(offset.unwrap_or(anchor.offset).min(anchor.offset));
            if anchor.is_exact {
                break;
            }
        }
        let wall = offset.map_or(self.started.into(), |offset| offset + i128::from(stamp.0));
        Moment {
            unix_ms: u64::try_from(wall.max(0)).unwrap_or(u64::MAX) / NANOS_PER_MS,
            exact: own.is_some_and(|anchor| anchor.is_exact),
        }
    }

    /// Improves the newest anchor with a batch of its leader. Returns false if it does not fit.
    fn adjust(&mut self, now: u64, stamp: Stamp, offset: i128, is_fresh: bool) -> bool {
        let anchor = self.anchors.back_mut().expect("each batch has one");
        let is_settling = now.saturating_sub(self.anchored_at) < SETTLING_NANOS;
        if is_settling || !anchor.is_exact {
            anchor.offset = anchor.offset.min(offset);
        }
        if is_fresh && !anchor.is_exact {
            anchor.is_exact = stamp.0.saturating_sub(anchor.from.0) <= CONFIRMED_NANOS_MAX;
            if !anchor.is_exact {
                return false;
            }
        }
        (offset - anchor.offset).abs() <= DEVIATION_NANOS_MAX
    }

    /// Starts an anchor behind the latest stamp.
    fn anchor(&mut self, now: u64, offset: i128, is_exact: bool) {
        if self.anchors.len() == ANCHORS_MAX {
            self.anchors.pop_front();
        }
        let after_latest = self.latest.map(|latest| latest.stamp.0.saturating_add(1));
        self.anchors.push_back(Anchor {
            from: Stamp(after_latest.unwrap_or(0)),
            offset,
            is_exact,
        });
        self.anchored_at = now;
    }
}
