//! Faults of disks: they lose their power, fail, have no room, or stand still.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, PowerSwitch};
use checker::Error;
use checker::history::Damage;

/// A disk with less room than this, in bytes, counts as full.
const FULL_BYTES_MAX: u64 = 1 << 20;

/// How long a node may take to end when its disk or one of its tasks has failed.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// How often it is looked whether a node has ended.
const PERIOD: Duration = Duration::from_millis(50);

/// How long a disk stands still each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stalls {
    /// For less than an election.
    Short,
    /// For more than an election.
    Long,
    /// Once, for the whole time of the fault.
    Outage,
}

impl Stalls {
    /// Returns how long a disk stands still, and how long it works in between, in milliseconds.
    fn times_ms(self, whole: Duration) -> (Range<u64>, Range<u64>) {
        match self {
            Self::Short => (30..250, 5..60),
            Self::Long => (1_500..5_000, 100..1_000),
            Self::Outage => {
                let ms = u64::try_from(whole.as_millis()).expect("a fault lasts for seconds");
                (ms..ms + 1, 0..1)
            }
        }
    }
}

/// Has disks lose what is not synced, kills the processes on them, and gives the disks their power
/// back. Returns how many disks were cut off.
pub(super) async fn cut_power(cluster: &mut Cluster, targets: &[usize]) -> Result<u64, Error> {
    // Between the cut and its SIGKILL a process may end by itself: its disk is gone.
    cluster.record_exits();
    let disks = targets.iter().map(|node| &cluster.nodes[*node].disk);
    PowerSwitch::new(disks).await?.cut().await?;
    for node in targets {
        cluster.nodes[*node].kill().await;
    }
    for node in targets {
        cluster.nodes[*node].disk.restore().await?;
    }
    Ok(targets.len() as u64)
}

/// Has every access to disks fail from now on. What is not synced is lost.
pub(super) async fn fail(cluster: &Cluster, targets: &[usize]) -> Result<(), Error> {
    for node in targets {
        let place = "the whole disk".to_owned();
        cluster.record_damage(*node, Damage::FailedDisk, place);
    }
    let disks = targets.iter().map(|node| &cluster.nodes[*node].disk);
    PowerSwitch::new(disks).await?.cut().await
}

/// Ends [`fail`]. Returns how many nodes had ended because of it.
pub(super) async fn replace_failed(cluster: &mut Cluster, targets: &[usize]) -> Result<u64, Error> {
    let ended = count_ended(cluster, targets).await;
    for node in targets {
        cluster.nodes[*node].kill().await;
        cluster.nodes[*node].disk.restore().await?;
    }
    Ok(ended)
}

/// Waits until nodes have ended by themselves. Returns how many have in time.
pub(super) async fn count_ended(cluster: &mut Cluster, targets: &[usize]) -> u64 {
    let deadline = Instant::now() + END_TIMEOUT;
    let mut ended = 0;
    for node in targets {
        while cluster.nodes[*node].is_running() && Instant::now() < deadline {
            sleep(PERIOD).await;
            cluster.record_exits();
        }
        ended += u64::from(!cluster.nodes[*node].is_running());
    }
    ended
}

/// Takes all room on disks. Returns how many are full.
pub(super) fn fill(cluster: &Cluster, targets: &[usize]) -> Result<u64, Error> {
    let mut full = 0;
    for node in targets {
        full += u64::from(cluster.nodes[*node].disk.fill()? < FULL_BYTES_MAX);
    }
    Ok(full)
}

/// Ends [`fill`].
pub(super) fn make_room(cluster: &Cluster, targets: &[usize]) -> Result<(), Error> {
    for node in targets {
        cluster.nodes[*node].disk.make_room()?;
    }
    Ok(())
}

/// Has disks stand still again and again for `time`. Returns how often one did.
pub(super) async fn stall(
    cluster: &Cluster,
    targets: &[usize],
    stalls: Stalls,
    time: Duration,
    random: &mut fastrand::Rng,
) -> Result<u64, Error> {
    let until = Instant::now() + time;
    let (still_ms, working_ms) = stalls.times_ms(time);
    let mut count = 0;
    while Instant::now() < until {
        for node in targets {
            cluster.nodes[*node].disk.freeze().await?;
            count += 1;
        }
        sleep(Duration::from_millis(random.u64(still_ms.clone()))).await;
        for node in targets {
            cluster.nodes[*node].disk.thaw().await?;
        }
        sleep(Duration::from_millis(random.u64(working_ms.clone()))).await;
    }
    Ok(count)
}
