//! Warnings about the limits at which the coordinator refuses acquires as busy (`B`).

use engine::coordinator::{BusyByGate, CoordinatorGauges};
use support::condition::{Condition, Transition};

use super::interval::seconds;

/// Looks at an open gate after which it counts as open again.
const OPEN_LOOKS: u64 = 3;

/// The gates, named as in the metric `ticketing_admission_closed`.
const GATES: [&str; 4] = ["acquires", "waiters", "keys", "disk"];

/// For each of [`GATES`]: its condition, and its count of `B` at the last look.
pub(super) struct GateWarnings([(Condition, u64); GATES.len()]);

impl GateWarnings {
    pub(super) fn new() -> Self {
        Self(GATES.map(|_| (Condition::new(1, OPEN_LOOKS), 0)))
    }

    /// Takes in one look, and logs what has changed.
    pub(super) fn look(&mut self, gauges: &CoordinatorGauges, busy: BusyByGate) {
        let seen = [
            (gauges.closed.acquires, busy.acquires),
            (gauges.closed.waiters, busy.waiters),
            (gauges.closed.keys, busy.keys),
            (gauges.closed.disk, 0),
        ];
        let gates = GATES.into_iter().zip(&mut self.0).zip(seen);
        for ((gate, (condition, busy_before)), (is_closed, busy)) in gates {
            let was_closed = busy > std::mem::replace(busy_before, busy);
            match condition.observe(is_closed || was_closed) {
                Some(Transition::Began) => tracing::warn!(
                    gate,
                    acquires = gauges.acquires_in_flight,
                    waiters = gauges.waiters,
                    keys = gauges.active_keys,
                    "a gate is closed: acquires are answered busy"
                ),
                Some(Transition::Ended) => {
                    tracing::warn!(gate, seconds = seconds(condition), "a gate is open again");
                }
                None => {}
            }
        }
    }
}
