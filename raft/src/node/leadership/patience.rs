//! Computes how long a follower tolerates a silent leader, for [`silence`](super::silence).

use std::time::Duration;

use tokio::time::Instant;

/// The shortest silence that is acted on, whatever the settings. A busy machine pauses a process
/// for some hundred milliseconds.
const SILENCE_MIN: Duration = Duration::from_millis(450);

/// The share of the election timeout that a leader may be silent, in percent.
const ELECTION_TIMEOUT_PERCENT: u32 = 45;

/// The share of the interval after which a heartbeat is overdue, in percent. Timers, scheduling
/// and the network delay every heartbeat a little. At 100, the followers of an idle cluster would
/// probe a healthy leader about every other interval.
const OVERDUE_PERCENT: u32 = 130;

/// A probe gets this many times as long as the slowest recent one took.
const PROBE_FACTOR: u32 = 2;

/// The syncs that a needless election would cost: two votes, and the first entry on two disks.
const ELECTION_SYNCS: u32 = 4;

/// The time in which a slow probe loses half of its weight.
const HALF_LIFE: Duration = Duration::from_secs(30);

/// The settings and measurements that decide when silence is suspect.
#[derive(Debug)]
pub(crate) struct Patience {
    heartbeat: Duration,
    election_timeout: Duration,
    /// The slowest recent probe, as weighted when it was last updated.
    slowest: Option<(Duration, Instant)>,
}

impl Patience {
    pub(crate) fn new(heartbeat: Duration, election_timeout: Duration) -> Self {
        Self {
            heartbeat,
            election_timeout,
            slowest: None,
        }
    }

    /// Returns the silence after which the leader is probed.
    pub(crate) fn heartbeat_overdue(&self) -> Duration {
        self.heartbeat * OVERDUE_PERCENT / 100
    }

    /// Records that the leader replied to a probe after `took`.
    pub(crate) fn record_probe(&mut self, took: Duration, now: Instant) {
        self.slowest = Some((took.max(self.slowest_probe(now)), now));
    }

    /// Returns the silence after which the leader is suspected, on a disk whose syncs take `sync`.
    /// It is at least [`heartbeat_overdue`](Self::heartbeat_overdue).
    pub(crate) fn silence_max(&self, sync: Duration, now: Instant) -> Duration {
        let configured = self.election_timeout * ELECTION_TIMEOUT_PERCENT / 100;
        let measured = self.heartbeat_overdue() + self.slowest_probe(now) * PROBE_FACTOR;
        SILENCE_MIN.max(configured).max(measured) + sync * ELECTION_SYNCS
    }

    fn slowest_probe(&self, now: Instant) -> Duration {
        self.slowest.map_or(Duration::ZERO, |(took, at)| {
            took.mul_f64(0.5_f64.powf((now - at).div_duration_f64(HALF_LIFE)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn patience_follows_the_settings_the_distance_and_the_disk() {
        // heartbeat, election timeout, probe, sync: silence
        for (heartbeat, timeout, probe, sync, expected) in [
            (200, 1000, 1, 0, 450),
            (20, 100, 1, 0, 450),
            (200, 10_000, 1, 0, 4500),
            (200, 1000, 480, 0, 1220),
            (200, 1000, 1, 250, 1450),
        ] {
            let (mut patience, now) = (Patience::new(ms(heartbeat), ms(timeout)), Instant::now());
            patience.record_probe(ms(probe), now);
            assert_eq!(patience.silence_max(ms(sync), now), ms(expected));
        }
    }

    #[test]
    fn a_false_alarm_outweighs_fast_probes_and_fades() {
        let (mut patience, start) = (Patience::new(ms(200), ms(1000)), Instant::now());
        patience.record_probe(ms(400), start);
        patience.record_probe(ms(1), start);
        let after = |half_lives| patience.silence_max(ms(0), start + HALF_LIFE * half_lives);
        assert_eq!([after(0), after(1), after(3)], [ms(1060), ms(660), ms(450)]);
    }
}
