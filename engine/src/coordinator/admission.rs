//! The limits on acquires and on keys, and their hysteresis.
//!
//! Faults answered:
//!
//! - *A flood.* Every unanswered acquire holds exactly one [`CountedAs`], so the limits on acquires
//!   in flight and on waiters together bound what the coordinator keeps of clients. A gate that has
//!   closed at 90 % opens only below 75 %, so that a full coordinator answers `B` steadily instead
//!   of flapping.
//! - *A place that is counted late.* If an acquire was let in and took its place in a queue, or its
//!   key's place among the active keys, only when the lock table had answered, later requests could
//!   take that place first: the earlier one would get the `B`, or a burst would pass the limit. So
//!   all places are taken on arrival and kept until the answer, and `B` comes on arrival or not at
//!   all. Only a replacement whose grant has ended is admitted a second time.
//!
//! | limit | who takes a place, on arrival | until |
//! |---|---|---|
//! | acquires in flight | an acquire that one of the next batches answers | it is answered |
//! | waiters of a key, waiters in all | any other acquire | it is answered |
//! | active keys | a key that is neither held nor asked for, with its first acquire | it is neither again |
//!
//! Releases have a lane of their own, in which a session takes a place before it hands a release to
//! the coordinator. What the coordinator gives back by itself is at most one release per held key.

/// The limits that the coordinator keeps. The one on active keys is replicated and comes with the
/// activation.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Waiters in one key's queue; no hysteresis.
    pub waiters_per_key_max: usize,
    /// Waiters in all queues together.
    pub waiters_max: usize,
    /// Acquires in flight.
    pub acquires_in_flight_max: usize,
    /// Single mode accepts runs and sticky locks, although a restart forgets them.
    pub allows_volatile_state: bool,
}

/// Closes at 90 % of its limit and opens again below 75 %.
#[derive(Clone, Debug)]
pub(super) struct Gate {
    limit: usize,
    used: usize,
    closed: bool,
}

impl Gate {
    /// A gate of which no place is taken.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            used: 0,
            closed: limit == 0,
        }
    }

    /// Returns true if one more may come in.
    pub(super) fn is_open(&self) -> bool {
        !self.closed
    }

    /// The number of places that are taken.
    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// Takes a place, also past the limit: keys that are held when an epoch begins don't ask.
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

/// The limit that counts an acquire, from its arrival to its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CountedAs {
    /// Acquires in flight: one of the next batches answers it.
    InFlight,
    /// Waiters, of its key and in all.
    Waiter,
}

/// The gates of one epoch, but for that of [`Keys`](super::keys::Keys).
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
    /// Everything is free.
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            acquires: Gate::new(limits.acquires_in_flight_max),
            waiters: Gate::new(limits.waiters_max),
            waiters_per_key_max: limits.waiters_per_key_max,
        }
    }

    /// The gate that counts acquires with such a place.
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
