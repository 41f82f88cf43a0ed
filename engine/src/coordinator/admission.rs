//! The limits on acquires and on keys.
//!
//! Every unanswered acquire counts against exactly one of two limits ([`CountedAs`]), so together
//! they bound the memory that a flood can take. Each overall limit is a [`Gate`], which closes at
//! 90 % and opens again only below 75 %. A full coordinator thus refuses steadily instead of
//! flapping.
//!
//! An acquire takes all its places when it arrives, and keeps them until it is answered. If it took
//! them only when the lock table had answered, later requests could take them first. Then either
//! the earlier acquire would be refused, or a burst would exceed the limit. So these limits refuse
//! an acquire on arrival or not at all. The exception is a retry that waits to replace a grant or
//! an earlier attempt. If there turns out to be nothing to replace, the retry must be admitted
//! again.
//!
//! | limit | counts | until |
//! |---|---|---|
//! | acquires in flight | an acquire that one of the next batches will answer | it is answered |
//! | waiters, per key and in total | any other acquire | it is answered |
//! | active keys | a key, from its first acquire | it has neither grants nor acquires |
//!
//! Releases use the lane instead, in which a session takes a place before it passes a release to
//! the coordinator. The coordinator's own releases need no limit: there is at most one for each
//! grant.

/// The coordinator's limits. The cap on active keys is not among them: it is replicated, and comes
/// with the activation.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of waiters in one key's queue. It has no hysteresis.
    pub waiters_per_key_max: usize,
    /// The maximum number of waiters in all queues together.
    pub waiters_max: usize,
    /// The maximum number of acquires that one of the next batches will answer.
    pub acquires_in_flight_max: usize,
    /// True if single mode accepts runs and sticky locks, although a restart forgets them.
    pub allows_volatile_state: bool,
}

/// A counter with hysteresis. It closes at 90 % of its limit, and opens again below 75 %.
#[derive(Clone, Debug)]
pub(super) struct Gate {
    limit: usize,
    used: usize,
    closed: bool,
}

impl Gate {
    /// Returns a gate with all its places free.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            used: 0,
            closed: limit == 0,
        }
    }

    /// Returns true if another request may be admitted.
    pub(super) fn is_open(&self) -> bool {
        !self.closed
    }

    /// The number of places that are taken.
    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// Takes a place, even beyond the limit. Grants that already exist, such as those at the start
    /// of an epoch, must be counted in any case.
    pub(super) fn enter(&mut self) {
        self.used += 1;
        self.update();
    }

    /// Gives a place back.
    pub(super) fn leave(&mut self) {
        self.used = self.used.checked_sub(1).expect("only who entered leaves");
        self.update();
    }

    fn update(&mut self) {
        if self.used * 10 >= self.limit * 9 {
            self.closed = true;
        } else if self.used * 4 < self.limit * 3 {
            self.closed = false;
        }
    }
}

/// The limit that an acquire counts against, from its arrival until its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CountedAs {
    /// Acquires in flight: one of the next batches will answer it.
    InFlight,
    /// Waiters, both per key and in total.
    Waiter,
}

/// The limits on acquires in one epoch. The gate for active keys is in [`Keys`](super::keys::Keys).
#[derive(Clone, Debug)]
pub(super) struct Admission {
    /// Acquires in flight.
    pub(super) acquires: Gate,
    /// Waiters in all queues.
    pub(super) waiters: Gate,
    /// Waiters in one queue.
    pub(super) waiters_per_key_max: usize,
}

impl Admission {
    /// Returns the gates with all their places free.
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            acquires: Gate::new(limits.acquires_in_flight_max),
            waiters: Gate::new(limits.waiters_max),
            waiters_per_key_max: limits.waiters_per_key_max,
        }
    }

    /// Returns the gate that counts such an acquire.
    pub(super) fn gate(&mut self, counted_as: CountedAs) -> &mut Gate {
        match counted_as {
            CountedAs::InFlight => &mut self.acquires,
            CountedAs::Waiter => &mut self.waiters,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gate_closes_at_nine_tenths_and_opens_below_three_quarters() {
        let mut gate = Gate::new(100);
        for used in 0..90 {
            assert!(gate.is_open(), "{used} of 100");
            gate.enter();
        }
        for used in (75..=90).rev() {
            assert!(!gate.is_open(), "{used} of 100, coming down");
            gate.leave();
        }
        assert_eq!(gate.used(), 74);
        assert!(gate.is_open());
    }

    #[test]
    fn a_gate_without_places_is_never_open() {
        assert!(!Gate::new(0).is_open());
    }
}
