//! A limit on the log lines that unauthenticated clients and peers can cause.
//!
//! Handles: *a flood of log lines.* Without a limit, anyone who can connect could fill the disk
//! with log lines or bury the one that matters. Each kind of line has a [`LogLimiter`] of its own,
//! so a flood of one kind does not hide the first line of another. The next line that is written
//! says how many were dropped.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Shortest time between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two lines with the same text, where texts are compared.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

/// Most texts that are remembered. Further ones are limited like any other line.
const TEXTS_MAX: usize = 64;

/// Allows one line a second and counts the others.
#[derive(Debug, Default)]
pub struct LogLimiter {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last: Option<Instant>,
    dropped: u64,
    /// When each text was written last.
    texts: BTreeMap<String, Instant>,
}

impl LogLimiter {
    /// Returns `Some` if a line may be written now, with the number of lines that were dropped
    /// since the last one.
    pub fn admit(&self) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.admit_at(Instant::now())
    }

    /// Does the same for a line with this text, which is allowed again only after ten minutes. So a
    /// fault that lasts is logged when it begins, and does not fill the log.
    pub fn admit_text(&self, text: &str) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.admit_text_at(text, Instant::now())
    }
}

impl State {
    fn admit_at(&mut self, now: Instant) -> Option<u64> {
        if self
            .last
            .is_some_and(|last| now.duration_since(last) < LINE_INTERVAL)
        {
            self.dropped = self.dropped.saturating_add(1);
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.dropped))
    }

    fn admit_text_at(&mut self, text: &str, now: Instant) -> Option<u64> {
        self.texts
            .retain(|_, written| now.duration_since(*written) < REPEAT_INTERVAL);
        if self.texts.contains_key(text) {
            self.dropped = self.dropped.saturating_add(1);
            return None;
        }
        let dropped = self.admit_at(now)?;
        if self.texts.len() < TEXTS_MAX {
            self.texts.insert(text.to_owned(), now);
        }
        Some(dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_second_and_the_next_one_says_how_many_were_dropped() {
        let mut state = State::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(state.admit_at(at(0)), Some(0));
        for ms in [0, 1, 999] {
            assert_eq!(state.admit_at(at(ms)), None);
        }
        assert_eq!(state.admit_at(at(1000)), Some(3));
        assert_eq!(state.admit_at(at(1001)), None);
        assert_eq!(state.admit_at(at(9000)), Some(1));
    }

    #[test]
    fn a_text_is_repeated_after_ten_minutes_and_another_one_is_not_kept_back() {
        let mut state = State::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(state.admit_text_at("a", at(0)), Some(0));
        assert_eq!(state.admit_text_at("b", at(0)), None, "one line a second");
        assert_eq!(
            state.admit_text_at("b", at(1)),
            Some(1),
            "it was not written"
        );
        for second in 2..600 {
            assert_eq!(state.admit_text_at("a", at(second)), None);
        }
        assert_eq!(state.admit_text_at("a", at(600)), Some(598));
        for text in 0..2 * TEXTS_MAX {
            state.admit_text_at(&text.to_string(), at(601 + text as u64));
        }
        assert_eq!(state.texts.len(), TEXTS_MAX);
    }
}
