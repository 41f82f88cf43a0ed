//! When the client dialled, sent requests and pinged, for the steps that judge its pace.
//!
//! An overloaded machine can explain every failure here, so the case is tried again.

use std::time::Duration;

use super::case::Sign;
use super::event::Failure;
use crate::clock::at_least;

/// The client's signs of life since the last [`Step::Mark`](super::case::Step::Mark).
#[derive(Default)]
pub(super) struct Timeline {
    marked_at: Duration,
    signs: Vec<(Sign, Duration)>,
}

impl Timeline {
    pub(super) fn mark(&mut self, now: Duration) {
        self.marked_at = now;
        self.signs.clear();
    }

    pub(super) fn record(&mut self, sign: Sign, now: Duration) {
        self.signs.push((sign, now));
    }

    fn times(&self, sign: Sign) -> impl Iterator<Item = Duration> {
        let all = self.signs.iter();
        all.filter_map(move |(found, at)| (*found == sign).then_some(*at))
    }

    /// Checks that the mark is at least `ms` old.
    pub(super) fn check_not_before(&self, ms: u64, now: Duration) -> Result<(), Failure> {
        let took = now - self.marked_at;
        if took < at_least(Duration::from_millis(ms)) {
            return Err(Failure::late(format!("it took only {took:.1?} of {ms} ms")));
        }
        Ok(())
    }

    /// Checks that the mark is at most `ms` old.
    pub(super) fn check_within(&self, ms: u64, now: Duration) -> Result<(), Failure> {
        let took = now - self.marked_at;
        match took > Duration::from_millis(ms) {
            true => Err(Failure::late(format!(
                "it took {took:.1?}, and {ms} ms are allowed"
            ))),
            false => Ok(()),
        }
    }

    /// Checks that no more than `ms` passed without this sign.
    pub(super) fn check_every(&self, sign: Sign, ms: u64, now: Duration) -> Result<(), Failure> {
        let mut last = self.marked_at;
        for at in self.times(sign).chain([now]) {
            let gap = at - std::mem::replace(&mut last, at);
            if gap > Duration::from_millis(ms) {
                return Err(Failure::late(format!(
                    "{gap:.1?} passed without a {sign:?}, and {ms} ms are allowed"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn check_no_ping(&self) -> Result<(), Failure> {
        match self.times(Sign::Ping).next() {
            Some(_) => Err(Failure::late("it sent `p` on an idle session")),
            None => Ok(()),
        }
    }
}
