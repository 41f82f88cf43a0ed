//! The beginning and the end of a bad state, from looks at regular intervals.
//!
//! Looks are counted instead of time. So a process that was paused does not warn of what it sees in
//! its first moment, and a state that comes and goes is one episode.

use std::time::Duration;

/// The time between two looks.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A change that is worth a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    Began,
    Ended,
}

/// One state that is watched.
#[derive(Debug)]
pub(super) struct Episode {
    bad_looks_min: u64,
    good_looks_min: u64,
    has_begun: bool,
    /// Looks since the first bad one, that one included.
    looks: u64,
    /// Good looks since the last bad one.
    good_looks: u64,
}

impl Episode {
    /// An episode begins after so many bad looks in a row, and ends after so many good ones.
    pub(super) fn new(bad_looks_min: u64, good_looks_min: u64) -> Self {
        Self {
            bad_looks_min,
            good_looks_min,
            has_begun: false,
            looks: 0,
            good_looks: 0,
        }
    }

    /// Takes in one look.
    pub(super) fn look(&mut self, is_bad: bool) -> Option<Transition> {
        if !self.has_begun && self.good_looks > 0 {
            (self.looks, self.good_looks) = (0, 0);
        }
        self.looks += 1;
        self.good_looks = if is_bad { 0 } else { self.good_looks + 1 };
        let transition = match self.has_begun {
            false if is_bad && self.looks >= self.bad_looks_min => Transition::Began,
            true if self.good_looks >= self.good_looks_min => Transition::Ended,
            _ => return None,
        };
        self.has_begun = transition == Transition::Began;
        Some(transition)
    }

    /// Returns for how many seconds the state was seen, from the first bad look to the last.
    pub(super) fn seconds(&self) -> u64 {
        (self.looks - self.good_looks) * LOOK_INTERVAL.as_secs()
    }
}

#[cfg(test)]
mod tests {
    use super::Transition::{Began, Ended};
    use super::*;

    #[test]
    fn a_moment_is_no_episode_and_a_state_that_comes_and_goes_is_one() {
        let mut episode = Episode::new(2, 3);
        let looks = "..x.xxx..x.....xx".char_indices();
        let lines = looks.filter_map(|(at, look)| {
            let transition = episode.look(look == 'x')?;
            Some((at, transition, episode.seconds()))
        });
        let expected = [(5, Began, 2), (12, Ended, 6), (16, Began, 2)];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }
}
