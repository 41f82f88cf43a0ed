//! The names of faults, and what their names say about them.

use std::path::Path;

use clap::ValueEnum;

use super::system_call::can_trace;
use crate::cluster::{can_shift_clocks, next_version};

/// A fault by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Fault {
    /// Two groups without links between them
    PartitionHalves,
    /// One node, often the leader, alone
    PartitionAlone,
    /// Two groups that have one node in common
    PartitionBridge,
    /// Every node reaches a majority, each another one
    PartitionRing,
    /// One node gets nothing from the others, or they get nothing from it
    PartitionOneWay,
    /// Clients are cut off from nodes that reach each other
    ClientsCutOff,
    /// Clients get nothing from some nodes, or these get nothing from clients
    ClientsOneWay,
    /// Connections of living nodes are reset again and again
    ConnectionsReset,
    /// Living nodes get no new connections, and make none
    ConnectionsRefused,
    /// A firewall answers every packet of living nodes with a reset
    RejectingFirewall,
    /// Connections that stood carry nothing any more; new ones do
    HalfOpen,
    /// A port in the place of a dead node accepts connections and closes them at once
    DeadBehindProxy,
    /// A client stands still for seconds, as a program does that collects garbage
    ClientPaused,
    /// All nodes are restarted, and clients get no connection for some seconds more
    ClientsRefused,
    /// All nodes are restarted with another token for official clients
    TokenRotation,
    /// A host vanishes whose clients hold a key and wait for it
    HostVanishes,
    /// More HTTP waiters and watchers than a node has connections
    Crowd,
    /// Silent connections and garbage from strangers, at both ports of living nodes
    Strangers,
    /// Packets take 50 ms ± 10
    Delay,
    /// 20 % of packets are lost
    Loss,
    /// Packets come twice
    Duplicate,
    /// Packets overtake each other
    Reorder,
    /// A link with 256 kbit/s
    SlowLink,
    /// SIGKILL
    Kill,
    /// SIGSTOP for less than an election
    PauseShort,
    /// SIGSTOP for more than an election
    PauseLong,
    /// SIGTERM
    Terminate,
    /// The lead is transferred again and again
    Transfer,
    /// Two nodes are added, another one is replaced, and the two are removed
    Members,
    /// The cluster begins while links are cut, nodes are killed, and the first node has a twin
    Bootstrap,
    /// A disk that stands still again and again
    SlowDisk,
    /// A disk without room
    FullDisk,
    /// Loss of everything that is not synced, on all nodes at once
    Power,
    /// The same on some nodes only
    PowerSome,
    /// The same on one node, whose vote is needed then
    PowerNeeded,
    /// A disk that stands still for longer than an election
    StuckDisk,
    /// A disk on which every access fails
    FailedDisk,
    /// A bit of a node's data changes
    ChangedBit,
    /// An old copy is put in the place of a node's data
    OldCopy,
    /// The wall clock jumps, 1 ms to 1 h, forward or back
    ClockJump,
    /// The wall clock jumps to and fro
    ClockStrobe,
    /// A node loses its disk
    Wipe,
    /// A snapshot every 100 entries
    Snapshots,
    /// Node after node is stopped and started
    RollingRestart,
    /// SIGKILL in the moment in which a node writes, syncs, makes, renames or deletes a file
    KillAtCall,
    /// One write or sync of a node fails
    FailedCall,
    /// Some nodes are updated to the next version, and go back
    Update,
    /// A task of the leader panics
    Panic,
    /// The leader is replaced while it answers clients, and then dies for long
    DeposedLeader,
    /// SIGKILL of a majority, which stays down for longer than a runner's lease
    OutageKill,
    /// SIGSTOP of a majority for as long
    OutagePause,
    /// No node reaches another for as long, and clients reach all
    OutagePartition,
    /// The disks of a majority stand still for as long
    OutageDisk,
}

impl Fault {
    /// The faults that a cluster of one node can have. Most others need a follower.
    pub(crate) const OF_ONE_NODE: [Self; 3] =
        [Self::OutageKill, Self::OutagePause, Self::OutageDisk];

    /// Returns its name on the command line and in histories.
    pub(crate) fn name(self) -> String {
        let value = self.to_possible_value().expect("no fault is hidden");
        value.get_name().to_owned()
    }

    /// Returns true if this machine has what the fault needs. `server` is the binary under test.
    pub(crate) fn is_possible(self, server: &Path) -> bool {
        match self {
            Self::ClockJump | Self::ClockStrobe => can_shift_clocks(),
            Self::KillAtCall | Self::FailedCall => can_trace(),
            Self::Update | Self::Panic => next_version(server).exists(),
            _ => true,
        }
    }

    /// Returns true if it is not one of those that come one after another, because it happens at
    /// the start, or all the time.
    pub(super) fn comes_with_start(self) -> bool {
        matches!(self, Self::Snapshots | Self::Bootstrap)
    }

    /// Returns true if it stops service for longer than a runner's lease.
    pub(super) fn is_outage(self) -> bool {
        self == Self::OutagePartition || Self::OF_ONE_NODE.contains(&self)
    }

    /// Returns true if the data of a node is deleted. A majority of the others must have it then.
    pub(super) fn deletes_data(self) -> bool {
        matches!(
            self,
            Self::Wipe | Self::OldCopy | Self::ChangedBit | Self::Members
        )
    }

    /// Returns true if another fault may be on at the same time.
    pub(super) fn can_be_mixed(self) -> bool {
        !matches!(
            self,
            Self::Power
                | Self::PowerNeeded
                | Self::FailedDisk
                | Self::FailedCall
                | Self::ChangedBit
                | Self::OldCopy
                | Self::Wipe
                | Self::Members
                | Self::RollingRestart
                | Self::DeadBehindProxy
                | Self::Crowd
                | Self::TokenRotation
                | Self::ClientsRefused
                | Self::Panic
                | Self::DeposedLeader
        ) && !self.is_outage()
    }

    /// Returns true if whole nodes may be lost and started while it is on: only links are bad.
    pub(super) fn can_stand(self) -> bool {
        matches!(
            self,
            Self::PartitionHalves
                | Self::PartitionAlone
                | Self::PartitionBridge
                | Self::PartitionRing
                | Self::PartitionOneWay
                | Self::ClientsCutOff
                | Self::ClientsOneWay
                | Self::ConnectionsReset
                | Self::ConnectionsRefused
                | Self::RejectingFirewall
                | Self::HalfOpen
                | Self::Strangers
                | Self::Delay
                | Self::Loss
        )
    }

    /// Names what is counted from outside to see that it happens.
    pub(super) fn counted(self) -> &'static str {
        match self {
            Self::PartitionHalves
            | Self::PartitionAlone
            | Self::PartitionBridge
            | Self::PartitionRing
            | Self::PartitionOneWay
            | Self::ClientsCutOff
            | Self::ClientsOneWay
            | Self::HalfOpen
            | Self::HostVanishes
            | Self::OutagePartition
            | Self::Loss => "packets dropped",
            Self::ConnectionsReset
            | Self::ConnectionsRefused
            | Self::RejectingFirewall
            | Self::ClientsRefused
            | Self::DeposedLeader => "packets answered with a reset",
            Self::DeadBehindProxy => "connections closed at once",
            Self::Crowd => "requests sent",
            Self::Strangers => "connections made",
            Self::Delay | Self::Reorder => "packets held back",
            Self::Duplicate => "packets doubled",
            Self::SlowLink => "times a packet had to wait",
            Self::Kill | Self::OutageKill | Self::TokenRotation => "processes gone",
            Self::PauseShort | Self::PauseLong | Self::OutagePause | Self::ClientPaused => {
                "processes stopped"
            }
            Self::Terminate | Self::RollingRestart => "processes ended",
            Self::SlowDisk | Self::StuckDisk | Self::OutageDisk => "times a disk stood still",
            Self::FullDisk => "disks full",
            Self::Power | Self::PowerSome | Self::PowerNeeded => "disks cut off",
            Self::ClockJump | Self::ClockStrobe => "clocks shifted",
            Self::Transfer => "transfers of the lead",
            Self::Members => "changes of the membership",
            Self::Bootstrap => "packets that the twin got",
            Self::FailedDisk => "nodes that ended because of their disks",
            Self::KillAtCall => "processes gone at a call",
            Self::FailedCall => "nodes that ended because of a failed call",
            Self::Panic => "failpoints reached",
            Self::Update => "nodes updated",
            Self::ChangedBit => "bits changed",
            Self::OldCopy => "old copies put back",
            Self::Wipe => "disks lost",
            Self::Snapshots => "snapshots taken",
        }
    }
}
