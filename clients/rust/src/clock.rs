//! The client's clock, which counts leases, and its timers, which end calls.
//!
//! Handles: a client that relies on a lock after the cluster has given it to another client.
//! `CLOCK_MONOTONIC` stops while a laptop or a virtual machine sleeps, and time daemons change its
//! speed. So two clocks are read, `CLOCK_BOOTTIME`, which continues during sleep, and
//! `CLOCK_MONOTONIC_RAW`, whose speed is not changed. The one on which more time has passed counts,
//! so an error can only make a lease look shorter.
//!
//! These clocks are those of Linux. Elsewhere the client reads the monotonic clock of the standard
//! library, and the wall clock to notice a sleep. A wall clock that is set forward makes a lease
//! look shorter; one that is set back leaves the monotonic clock to count. Only a sleep and a step
//! back within the same lease can make it look longer than it is.
//!
//! Handles: a caller outside the client's runtime. tokio's timers panic in a thread without a
//! runtime, and a caller that relies on the client's tasks for its time limit waits for ever if
//! nothing runs them. So a caller's timer runs in the runtime that polls the caller. If there is
//! none, it runs in the *home* runtime, in which the client was built. When that runtime ends, the
//! client closes, which ends every call.

use std::future::pending;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

/// A stand-in for "no time limit": 30 years, which can be added to an `Instant` without overflow.
pub(crate) const LONG_TIME: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// The source of [`ClockReading`]s.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    /// The clocks of the system.
    System,
    /// The time of a paused runtime, counted from this instant.
    #[cfg(any(test, feature = "__internal-simulation"))]
    Paused(Instant),
}

impl Clock {
    pub(crate) fn now(self) -> ClockReading {
        match self {
            Self::System => read_clocks(),
            #[cfg(any(test, feature = "__internal-simulation"))]
            Self::Paused(base) => ClockReading {
                boot: base.elapsed(),
                raw: base.elapsed(),
            },
        }
    }
}

/// A reading of both clocks. Later readings in one process are never less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClockReading {
    /// The clock that never goes back. It comes first, so it decides the order.
    raw: Duration,
    /// The clock that continues during sleep.
    boot: Duration,
}

impl ClockReading {
    /// Returns the time since `earlier`, by the clock on which more has passed.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        let boot = self.boot.saturating_sub(earlier.boot);
        boot.max(self.raw.saturating_sub(earlier.raw))
    }
}

/// The time for which a grant surely lasts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseValidity {
    /// A moment that is surely not after the grant.
    pub(crate) since: ClockReading,
    pub(crate) length: Duration,
    pub(crate) clock: Clock,
}

impl LeaseValidity {
    /// Returns the part of the lease that is surely left.
    pub(crate) fn remaining(&self) -> Duration {
        self.remaining_at(self.clock.now())
    }

    pub(crate) fn remaining_at(&self, now: ClockReading) -> Duration {
        self.length.saturating_sub(now.since(self.since))
    }

    /// Returns whether this ends no earlier than `other`. It compares the ends and not the
    /// remaining times, so it also works if both have expired.
    pub(crate) fn outlasts(&self, other: &Self) -> bool {
        let now = self.clock.now();
        self.length.saturating_add(now.since(other.since))
            >= other.length.saturating_add(now.since(self.since))
    }
}

#[cfg(target_os = "linux")]
fn read_clocks() -> ClockReading {
    use rustix::time::{ClockId, clock_gettime};

    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    ClockReading {
        boot: read(ClockId::Boottime),
        raw: read(ClockId::MonotonicRaw),
    }
}

#[cfg(not(target_os = "linux"))]
use read_standard_clocks as read_clocks;

#[cfg(any(test, not(target_os = "linux")))]
fn read_standard_clocks() -> ClockReading {
    use std::sync::LazyLock;
    use std::time::{Instant, UNIX_EPOCH};

    static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);
    ClockReading {
        boot: UNIX_EPOCH.elapsed().unwrap_or_default(),
        raw: FIRST_READING.elapsed(),
    }
}

/// Returns at `moment`, or with an error before it if no runtime is left that could keep time.
/// `home` is the runtime that the client was built in.
pub(crate) async fn sleep_until(home: &Handle, moment: Instant) -> Result<(), JoinError> {
    if Handle::try_current().is_ok() {
        tokio::time::sleep_until(moment).await;
        return Ok(());
    }
    // The set ends its task when this future is dropped.
    let mut timer = JoinSet::new();
    timer.spawn_on(async move { tokio::time::sleep_until(moment).await }, home);
    timer.join_next().await.unwrap_or(Ok(()))
}

/// Awaits `future` until `deadline`; returns `None` if that is reached first. `future` must end
/// when the client closes, because no timer is left if the `home` runtime ends.
pub(crate) async fn timeout_at<T>(
    home: &Handle,
    deadline: Instant,
    future: impl Future<Output = T>,
) -> Option<T> {
    let over = async {
        // Boxed, because few calls need the timer, and it would enlarge the future of each.
        if Box::pin(sleep_until(home, deadline)).await.is_err() {
            // The runtime has ended, and with it the client, which ends `future`.
            pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        value = future => Some(value),
        () = over => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_on_which_more_time_has_passed_counts() {
        let seconds = |boot, raw| ClockReading {
            boot: Duration::from_secs(boot),
            raw: Duration::from_secs(raw),
        };
        let start = seconds(100, 10);
        assert_eq!(
            seconds(107, 12).since(start),
            Duration::from_secs(7),
            "slept"
        );
        assert_eq!(
            seconds(102, 13).since(start),
            Duration::from_secs(3),
            "slewed"
        );
        let set_back = seconds(40, 14);
        assert_eq!(set_back.since(start), Duration::from_secs(4));
        assert!(set_back > start);
    }

    #[test]
    fn the_clocks_of_linux_and_those_of_other_systems_go_on() {
        for read in [read_clocks, read_standard_clocks] {
            let earlier = read();
            std::thread::sleep(Duration::from_millis(2));
            let later = read();
            assert!(later > earlier);
            assert!(later.since(earlier) >= Duration::from_millis(1));
        }
    }
}
