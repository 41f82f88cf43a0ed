//! A bad condition that lasts, such as a lost quorum. Its owner logs one line when it begins and
//! one when it ends.
//!
//! Observations are counted instead of time. So a process that was paused does not warn about the
//! first thing that it sees, and a condition that flaps is reported once.

/// A change that is worth a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// The condition holds now.
    Began,
    /// The condition has cleared.
    Ended,
}

/// Turns a series of observations into transitions.
#[derive(Debug)]
pub struct Condition {
    bad_min: u64,
    good_min: u64,
    has_begun: bool,
    /// Observations since the first bad one, inclusive.
    observed: u64,
    /// Good observations since the last bad one.
    good: u64,
    count: u64,
}

impl Condition {
    /// Creates a condition that begins after `bad_min` bad observations in a row, and ends after
    /// `good_min` good ones.
    pub fn new(bad_min: u64, good_min: u64) -> Self {
        Self {
            bad_min,
            good_min,
            has_begun: false,
            observed: 0,
            good: 0,
            count: 0,
        }
    }

    /// Records one observation.
    pub fn observe(&mut self, is_bad: bool) -> Option<Transition> {
        if !self.has_begun && self.good > 0 {
            (self.observed, self.good) = (0, 0);
        }
        self.observed += 1;
        self.good = if is_bad { 0 } else { self.good + 1 };
        let transition = match self.has_begun {
            false if is_bad && self.observed >= self.bad_min => Transition::Began,
            true if self.good >= self.good_min => Transition::Ended,
            _ => return None,
        };
        self.has_begun = transition == Transition::Began;
        self.count += u64::from(self.has_begun);
        Some(transition)
    }

    /// Returns the number of observations from the first bad one to the last.
    pub fn span(&self) -> u64 {
        self.observed - self.good
    }

    /// Returns how many times the condition has begun.
    pub fn count(&self) -> u64 {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::Transition::{Began, Ended};
    use super::*;

    /// Returns the position, kind and span of each transition. An `x` is a bad observation.
    fn transitions(condition: &mut Condition, series: &str) -> Vec<(usize, Transition, u64)> {
        let transitions = series.char_indices().filter_map(|(at, observed)| {
            let transition = condition.observe(observed == 'x')?;
            Some((at, transition, condition.span()))
        });
        transitions.collect()
    }

    #[test]
    fn a_blip_is_ignored_and_flapping_is_reported_once() {
        let mut condition = Condition::new(2, 3);
        let expected = [(5, Began, 2), (12, Ended, 6), (16, Began, 2)];
        assert_eq!(transitions(&mut condition, "..x.xxx..x.....xx"), expected);
        assert_eq!(condition.count(), 2);
    }

    #[test]
    fn with_thresholds_of_one_every_change_is_reported() {
        let mut condition = Condition::new(1, 1);
        let expected = [(1, Began, 1), (3, Ended, 2), (4, Began, 1), (5, Ended, 1)];
        assert_eq!(transitions(&mut condition, ".xx.x.."), expected);
        assert_eq!(condition.count(), 2);
    }
}
