//! Virtual time, and the host whose process is running now.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use checker::history::wall_ms;
use support::clock::Clock;

/// Nanoseconds of a millisecond.
const MS: u64 = 1_000_000;

thread_local! {
    static NOW_MS: Cell<u64> = const { Cell::new(0) };
    static HOST: Cell<HostId> = const { Cell::new(HostId(0)) };
    static LAST_MOMENT: Cell<u64> = const { Cell::new(0) };
    static SKEW_SECONDS: RefCell<BTreeMap<HostId, i64>> = const { RefCell::new(BTreeMap::new()) };
}

/// The number of a host. Nodes come first, clients after them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostId(pub(crate) usize);

/// Returns the time in milliseconds. All hosts share it.
pub(crate) fn now_ms() -> u64 {
    NOW_MS.get()
}

/// Returns the wall clock of the running host, in milliseconds from 1970. It runs fast.
pub(crate) fn unix_ms() -> u64 {
    let skew = SKEW_SECONDS.with_borrow(|skews| skews.get(&host()).copied());
    wall_ms(now_ms() * MS).saturating_add_signed(skew.unwrap_or(0) * 1_000)
}

/// Sets the wall clock of a host ahead of the true time, or behind it.
pub(crate) fn set_clock_skew(host: HostId, seconds: i64) {
    SKEW_SECONDS.with_borrow_mut(|skews| skews.insert(host, seconds));
}

/// Sets the time.
pub(crate) fn set_now_ms(now: u64) {
    NOW_MS.set(now);
}

/// Returns the host whose process is running.
pub(crate) fn host() -> HostId {
    HOST.get()
}

/// Notes which host's process runs from now on.
pub(crate) fn enter(host: HostId) {
    HOST.set(host);
}

/// Returns the time in nanoseconds, later than at each call before: what happens in one millisecond
/// is told apart by its order.
pub(crate) fn moment() -> u64 {
    let moment = (LAST_MOMENT.get() + 1).max(now_ms() * MS);
    LAST_MOMENT.set(moment);
    moment
}

/// The clock of a server, which begins at some moment of its own.
pub(crate) struct ServerClock {
    /// Nanoseconds that it showed when the simulation began.
    pub(crate) offset: u64,
    /// Milliseconds that it has not counted.
    pub(crate) lost_ms: AtomicU64,
}

impl Clock for ServerClock {
    fn now(&self) -> u64 {
        self.offset + (now_ms() - self.lost_ms.load(Ordering::Relaxed)) * MS
    }

    fn unix_ms(&self) -> u64 {
        unix_ms()
    }
}
