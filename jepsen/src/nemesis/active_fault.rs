//! A fault that is on: how it begins, lasts and ends.
//!
//! A new fault is a variant of [`Fault`], a line in [`ActiveFault::begin`], and a function that
//! does it, in a file of its own unless one of its kind is there. One that goes on by itself, or
//! has to be taken back, is a variant of [`Ongoing`] as well.

use std::sync::Arc;
use std::time::Duration;

use tokio::process::Child;
use tokio::time::sleep;

use super::deposed_leader::depose;
use super::disk::Stalls;
use super::fault::Fault;
use super::lost_data::{LostData, change_bits, lose};
use super::operator::{change_members, transfer_lead};
use super::partition::{around, bridge, one_way, only_one_way, ring, to_clients};
use super::strangers::Strangers;
use super::system_call::{fail_call, kill_at_call};
use super::update::restart_with;
use super::visitors::ClientSide;
use super::{clock, disk, failpoint, process};
use crate::client_process::ClientProcess;
use crate::cluster::{Cluster, Version, client_address, peer_address};
use crate::network::{ActiveImpairment, Decoy, Host, Impairment, Link};
use checker::Error;

/// How many of a hundred faults that isolate nodes isolate them from clients as well.
const WITH_CLIENTS_PERCENT: u8 = 33;

/// A fault that is on.
pub(super) struct ActiveFault {
    targets: Vec<usize>,
    ongoing: Ongoing,
    /// How often it was seen from outside to happen.
    evidence: u64,
}

/// The state that a fault has until its end. Nodes that do not run are started after every fault.
enum Ongoing {
    Nothing,
    Impairment(ActiveImpairment),
    Decoys(Vec<Decoy>),
    Strangers(Strangers),
    PausedProcesses,
    PausedClient(Arc<ClientProcess>),
    StallingDisks(Stalls),
    FailedDisks,
    FailingCalls(Vec<Child>),
    FullDisks,
    Transfers,
    UpdatedNodes,
    ShiftedClocks { strobe: bool, seconds: f64 },
}

impl ActiveFault {
    /// Begins `fault`. The number tells it from others of the run.
    pub(super) async fn begin(
        fault: Fault,
        number: u64,
        targets: Vec<usize>,
        cluster: &mut Cluster,
        leader: Option<usize>,
        random: &mut fastrand::Rng,
        clients: &ClientSide,
    ) -> Result<Self, Error> {
        use Ongoing::{Nothing, StallingDisks};
        let count = cluster.nodes.len();
        let with_clients = random.u8(0..100) < WITH_CLIENTS_PERCENT;
        let impair = async |kind: Impairment, links: Vec<Link>| {
            let active = kind.apply(number, &links).await?;
            // Its packets are counted until its end.
            Ok::<_, Error>((0, Ongoing::Impairment(active)))
        };
        let isolated = around(count, &targets, with_clients);
        // Clients always have a part in broken connections: they make most of them.
        let connected = around(count, &targets, true);
        let to = &targets;
        let (evidence, ongoing) = match fault {
            Fault::PartitionHalves | Fault::PartitionAlone => {
                impair(Impairment::Drop, isolated).await?
            }
            Fault::OutagePartition => impair(Impairment::Drop, around(count, to, false)).await?,
            Fault::PartitionBridge => impair(Impairment::Drop, bridge(count, to, leader)).await?,
            Fault::PartitionRing => impair(Impairment::Drop, ring(count)).await?,
            Fault::PartitionOneWay => {
                impair(Impairment::Drop, one_way(count, to, random.bool())).await?
            }
            Fault::ClientsCutOff => impair(Impairment::Drop, to_clients(to)).await?,
            Fault::ClientsOneWay => {
                let links = only_one_way(to_clients(to), to, random.bool());
                impair(Impairment::Drop, links).await?
            }
            Fault::ConnectionsReset => impair(Impairment::Reset, connected).await?,
            Fault::ConnectionsRefused => impair(Impairment::Refuse, connected).await?,
            Fault::RejectingFirewall => impair(Impairment::Reject, connected).await?,
            Fault::HalfOpen => impair(Impairment::HalfOpen, connected).await?,
            Fault::DeadBehindProxy => (0, Ongoing::Decoys(replace(cluster, to).await?)),
            Fault::ClientPaused => {
                let still = clients.process.pause().await;
                (
                    still.into(),
                    Ongoing::PausedClient(Arc::clone(&clients.process)),
                )
            }
            Fault::ClientsRefused => {
                let refusing = impair(Impairment::Refuse, to_clients(to)).await?;
                // A reset from a firewall would leave the nodes with dead connections.
                process::kill(cluster, to).await;
                cluster.start_all()?;
                refusing
            }
            Fault::TokenRotation => {
                let gone = process::kill(cluster, to).await;
                clients.dialer.tokens.rotate(number)?;
                cluster.start_all()?;
                (gone, Nothing)
            }
            Fault::HostVanishes => (clients.vanish(number, random).await?, Nothing),
            Fault::Crowd => (clients.crowd(number, random).await, Nothing),
            Fault::Strangers => (0, Ongoing::Strangers(Strangers::begin(to, random))),
            Fault::Delay => impair(Impairment::Delay, isolated).await?,
            Fault::Loss => impair(Impairment::Lose, isolated).await?,
            Fault::Duplicate => impair(Impairment::Duplicate, isolated).await?,
            Fault::Reorder => impair(Impairment::Reorder, isolated).await?,
            Fault::SlowLink => impair(Impairment::Slow, isolated).await?,
            Fault::Kill | Fault::OutageKill => (process::kill(cluster, to).await, Nothing),
            Fault::KillAtCall => (kill_at_call(cluster, to, random).await?, Nothing),
            Fault::PauseShort => (process::pause_shortly(cluster, to, random).await, Nothing),
            Fault::PauseLong | Fault::OutagePause => {
                (process::pause(cluster, to).await, Ongoing::PausedProcesses)
            }
            Fault::Terminate => (process::terminate(cluster, to).await, Nothing),
            Fault::RollingRestart => (process::restart_each(cluster, to, random).await?, Nothing),
            Fault::Update => {
                let updated = restart_with(cluster, to, Version::Next, random).await?;
                (updated, Ongoing::UpdatedNodes)
            }
            Fault::Panic => (failpoint::panic(cluster, to[0], random).await?, Nothing),
            Fault::DeposedLeader => (depose(cluster, number, to).await?, Nothing),
            Fault::SlowDisk => (0, StallingDisks(Stalls::Short)),
            Fault::StuckDisk => (0, StallingDisks(Stalls::Long)),
            Fault::OutageDisk => (0, StallingDisks(Stalls::Outage)),
            Fault::FullDisk => (disk::fill(cluster, to)?, Ongoing::FullDisks),
            Fault::FailedDisk => {
                disk::fail(cluster, to).await?;
                (0, Ongoing::FailedDisks)
            }
            Fault::FailedCall => {
                let tracers = fail_call(cluster, to, random)?;
                (0, Ongoing::FailingCalls(tracers))
            }
            Fault::Power | Fault::PowerSome => {
                let cut_off = disk::cut_power(cluster, to).await?;
                // Whatever other faults are on.
                cluster.start_all()?;
                (cut_off, Nothing)
            }
            Fault::ChangedBit => (change_bits(cluster, to[0], random).await?, Nothing),
            Fault::ClockJump | Fault::ClockStrobe => {
                let strobe = fault == Fault::ClockStrobe;
                let seconds = clock::random_jump(random);
                let shifted = clock::shift(cluster, to, seconds)?;
                (shifted, Ongoing::ShiftedClocks { strobe, seconds })
            }
            Fault::Wipe => (
                lose(cluster, number, leader, LostData::All, random).await?,
                Nothing,
            ),
            Fault::PowerNeeded => (
                lose(cluster, number, leader, LostData::NotSynced, random).await?,
                Nothing,
            ),
            Fault::OldCopy => (
                lose(cluster, number, leader, LostData::SinceCopy, random).await?,
                Nothing,
            ),
            Fault::Transfer => (0, Ongoing::Transfers),
            Fault::Members => (change_members(cluster, random).await?, Nothing),
            // They come with the start.
            Fault::Snapshots | Fault::Bootstrap => (0, Nothing),
        };
        Ok(Self {
            targets,
            ongoing,
            evidence,
        })
    }

    /// Lets it be on for `time`.
    pub(super) async fn last(
        &mut self,
        time: Duration,
        cluster: &Cluster,
        random: &mut fastrand::Rng,
    ) -> Result<(), Error> {
        match self.ongoing {
            Ongoing::StallingDisks(stalls) => {
                self.evidence += disk::stall(cluster, &self.targets, stalls, time, random).await?;
            }
            Ongoing::Transfers => self.evidence += transfer_lead(cluster, time, random).await,
            Ongoing::ShiftedClocks {
                strobe: true,
                seconds,
            } => self.evidence += clock::strobe(cluster, &self.targets, seconds, time).await?,
            Ongoing::Nothing
            | Ongoing::Impairment(_)
            | Ongoing::Decoys(_)
            | Ongoing::Strangers(_)
            | Ongoing::PausedProcesses
            | Ongoing::PausedClient(_)
            | Ongoing::FullDisks
            | Ongoing::FailedDisks
            | Ongoing::FailingCalls(_)
            | Ongoing::UpdatedNodes
            | Ongoing::ShiftedClocks { strobe: false, .. } => sleep(time).await,
        }
        Ok(())
    }

    /// Takes it back. Returns how often it was seen to happen.
    pub(super) async fn end(
        self,
        cluster: &mut Cluster,
        random: &mut fastrand::Rng,
    ) -> Result<u64, Error> {
        let mut evidence = self.evidence;
        match self.ongoing {
            // A disk stands still only while the fault lasts.
            Ongoing::Nothing | Ongoing::StallingDisks(_) | Ongoing::Transfers => {}
            Ongoing::FailedDisks => {
                evidence += disk::replace_failed(cluster, &self.targets).await?
            }
            Ongoing::FailingCalls(tracers) => {
                evidence += disk::count_ended(cluster, &self.targets).await;
                drop(tracers);
            }
            Ongoing::UpdatedNodes => {
                restart_with(cluster, &self.targets, Version::Own, random).await?;
            }
            Ongoing::Impairment(impairment) => evidence += impairment.remove().await?,
            Ongoing::Decoys(decoys) => {
                for decoy in decoys {
                    evidence += decoy.stop().await?;
                }
            }
            Ongoing::Strangers(strangers) => evidence += strangers.end().await,
            Ongoing::PausedClient(client) => client.resume(),
            Ongoing::PausedProcesses => process::resume(cluster, &self.targets),
            Ongoing::FullDisks => disk::make_room(cluster, &self.targets)?,
            Ongoing::ShiftedClocks { .. } => {
                clock::shift(cluster, &self.targets, 0.0)?;
            }
        }
        cluster.start_all()?;
        Ok(evidence)
    }
}

/// Kills nodes and starts processes that listen in their place.
async fn replace(cluster: &mut Cluster, targets: &[usize]) -> Result<Vec<Decoy>, Error> {
    process::kill(cluster, targets).await;
    let decoys = targets.iter().map(|node| {
        let addresses = [client_address(*node), peer_address(*node)];
        Decoy::start(Host::Node(*node), &addresses)
    });
    decoys.collect()
}
