//! The numbers in which the clients of these workloads differ.

use std::ops::Range;

use checker::history::Terms;

use crate::worker::Worker;

/// The way in which one client uses its key.
#[derive(Clone)]
pub(super) struct Habits {
    pub(super) key: String,
    /// It draws each limit from these.
    pub(super) limits: &'static [u16],
    pub(super) wait_s: Range<u8>,
    pub(super) lease_s: Range<u8>,
    pub(super) hold_ms: Range<u64>,
    pub(super) rest_ms: Range<u64>,
    /// How often it lets a grant expire instead of releasing it.
    pub(super) expiry_percent: u8,
    pub(super) urgent_percent: u8,
}

/// The choices for one call.
#[derive(Clone, Copy)]
pub(super) struct Draw {
    pub(super) wait_s: u8,
    pub(super) lease_s: u8,
    pub(super) terms: Terms,
}

impl Habits {
    pub(super) fn draw(&self, worker: &mut Worker) -> Draw {
        Draw {
            wait_s: worker.random.u8(self.wait_s.clone()),
            lease_s: worker.random.u8(self.lease_s.clone()),
            terms: Terms {
                limit: self.limits[worker.random.usize(..self.limits.len())],
                claim: worker.setup.connector.new_claim(),
                attempt: 0,
                // Without a draw at 0, so that pinned seeds keep their choices.
                urgent: self.urgent_percent > 0 && worker.chance(self.urgent_percent),
            },
        }
    }
}
