//! The server's limits on acquires and on active keys. A key is *active* while it has a grant or an
//! unanswered acquire.
//!
//! Every unanswered acquire counts against exactly one of two limits, that on acquires in flight or
//! that on waiters ([`CountedAs`]). So together they bound the memory that a flood can take. Here
//! an acquire is *in flight* if one of the next batches will answer it, even before it is proposed.
//!
//! Each overall limit is a [`Gate`], which closes at 90 % and opens again only below 75 %. A full
//! coordinator thus refuses steadily instead of flapping.
//!
//! An acquire is counted against every limit that applies when it arrives, and stays counted until
//! it is answered. We say that it takes a *place* in each.
//!
//! Suppose instead that a key were counted only once it is granted, and that there is room for one
//! more. Ten acquires of new keys arrive together, and all pass the check. Then either nine are
//! refused after they were admitted, or the limit is exceeded. Counting on arrival means that these
//! limits refuse an acquire at once or not at all.
//!
//! There is one exception. A retry may be admitted to the front of a queue, to replace its claim's
//! grant or earlier attempt. If that grant or attempt disappears, the retry becomes an ordinary
//! acquire, and must pass the limits again.
//!
//! | limit | counts | until |
//! |---|---|---|
//! | acquires in flight | an acquire that one of the next batches will answer | it is answered |
//! | waiters, per key and in total | any other acquire | it is answered |
//! | active keys | a key, from its first acquire | it has neither grants nor acquires |
//!
//! Releases are not subject to these limits. They use the lane, which has a bound of its own. The
//! coordinator also releases grants that it cannot deliver. Those releases need no limit, because
//! there is at most one for each grant.

/// The coordinator's limits. The cap on active keys is not among them: it is part of the replicated
/// state, and the coordinator receives it at the start of each leader epoch.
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

    /// Closes the gate at 90 % or more, and opens it below 75 %. In between, it stays as it is.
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

    /// Returns the gate for acquires that are counted as `counted_as`.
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
