//! The monotonic clock that measures leases.
//!
//! Handles: *wall clocks that jump or are slewed.* `CLOCK_MONOTONIC` is slewed too (chrony may
//! change its rate by several per cent), so servers read `CLOCK_MONOTONIC_RAW`. It stops while the
//! machine is suspended, which only lengthens a lease.

use std::sync::atomic::{AtomicU64, Ordering};

/// A source of monotonic nanoseconds.
pub trait Clock: Send + Sync + 'static {
    /// Nanoseconds since some fixed moment before this process started; never goes back.
    #[track_caller] // A test can tell the readers of its clock apart.
    fn now(&self) -> u64;

    /// The wall clock, in milliseconds from 1970. No lease or wait depends on it.
    ///
    /// It dates the runs of jobs. The leader also compares it with a caller's clock, and may refuse
    /// an old run if the caller is far behind (`engine/src/coordinator/slow_clock.rs`).
    fn unix_ms(&self) -> u64 {
        let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

/// `CLOCK_MONOTONIC_RAW`.
#[derive(Clone, Copy, Debug, Default)]
pub struct MonotonicClock;

impl Clock for MonotonicClock {
    #[cfg(target_os = "linux")]
    fn now(&self) -> u64 {
        use rustix::time::{ClockId, clock_gettime};

        let time = clock_gettime(ClockId::MonotonicRaw);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
        seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
    }

    /// On macOS, `Instant` reads `CLOCK_UPTIME_RAW`, which is not slewed and stops during sleep.
    #[cfg(not(target_os = "linux"))]
    fn now(&self) -> u64 {
        use std::sync::LazyLock;
        use std::time::Instant;

        static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);
        u64::try_from(FIRST_READING.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// A clock that only moves when it is told to, for tests.
#[derive(Debug, Default)]
pub struct ManualClock(AtomicU64);

impl ManualClock {
    /// Moves on by `nanos`.
    pub fn advance(&self, nanos: u64) {
        self.0.fetch_add(nanos, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}
