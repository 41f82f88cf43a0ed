//! The time that acquires have waited, by key.
//!
//! Totals since the start would keep last month's incident on top. So they are kept in two
//! periods, and a query covers the current one and the one before.

use std::collections::HashMap;

use engine::history::Waited;
use wire::Key;

/// Twelve hours, so that the morning's ranking always covers the night.
const PERIOD_NANOS: u64 = 12 * 3600 * 1_000_000_000;

/// The maximum number of keys in a period. At the limit the half that waited least is dropped, so
/// totals can be too low, and never too high.
const KEYS_MAX: usize = 1_700;

/// The waits for one key. Times are in nanoseconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) nanos: u64,
    pub(super) longest: u64,
    pub(super) waits: u64,
    pub(super) granted: u64,
}

/// See the module's documentation. Times are the monotonic clock, in nanoseconds.
#[derive(Default)]
pub(super) struct Ranking {
    current: HashMap<Key, Totals>,
    previous: HashMap<Key, Totals>,
    /// When the current period began; `None` before the first wait.
    began_at: Option<u64>,
    /// True once a period has been dropped.
    has_dropped: bool,
    has_previous: bool,
    /// Kept so that its memory is reused.
    sums: Vec<u64>,
}

impl Ranking {
    pub(super) fn add(&mut self, now: u64, wait: Waited) {
        self.began_at.get_or_insert(now);
        self.advance(now);
        if self.current.len() >= KEYS_MAX {
            self.drop_lesser_half();
        }
        let totals = self.current.entry(wait.key).or_default();
        totals.nanos = totals.nanos.saturating_add(wait.nanos);
        totals.longest = totals.longest.max(wait.call_nanos);
        // A call counts once, with its first attempt.
        totals.waits += u64::from(wait.call_nanos == wait.nanos);
        totals.granted += u64::from(wait.token.is_some());
    }

    /// Returns the totals of both periods, and how long ago the first of them began. That is
    /// `None` if they reach back to the start of the process.
    pub(super) fn copy(&mut self, now: u64) -> (Vec<(Key, Totals)>, Option<u64>) {
        self.advance(now);
        let both = self.previous.iter().chain(&self.current);
        let rows = both.map(|(key, totals)| (key.clone(), *totals)).collect();
        let began_at = self.began_at.filter(|_| self.has_dropped);
        let age = began_at.map(|at| now.saturating_sub(at) + PERIOD_NANOS);
        (rows, age)
    }

    fn advance(&mut self, now: u64) {
        while let Some(at) = &mut self.began_at
            && now.saturating_sub(*at) >= PERIOD_NANOS
        {
            *at += PERIOD_NANOS;
            self.previous = std::mem::take(&mut self.current);
            self.has_dropped = std::mem::replace(&mut self.has_previous, true);
        }
    }

    fn drop_lesser_half(&mut self) {
        self.sums.clear();
        let sums = self.current.values().map(|totals| totals.nanos);
        self.sums.extend(sums);
        let median = *self.sums.select_nth_unstable(KEYS_MAX / 2).1;
        self.current.retain(|_, totals| totals.nanos > median);
    }

    /// Counts each slot of both tables, and each key with its allocation.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let table =
            |map: &HashMap<Key, Totals>| table_bytes(map) + map.len() * (wire::KEY_BYTES_MAX + 32);
        table(&self.current) + table(&self.previous) + self.sums.capacity() * 8
    }
}

/// Returns a bound on the size of a hash table. Removed entries lower its capacity, by less than
/// half.
#[cfg(test)]
pub(super) fn table_bytes<K, V>(map: &HashMap<K, V>) -> usize {
    match map.capacity() {
        0 => 0,
        capacity => (capacity * 8 / 7).next_power_of_two() * (size_of::<(K, V)>() + 1),
    }
}
