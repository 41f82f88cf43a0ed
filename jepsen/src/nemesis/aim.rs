//! Which nodes a fault hits.

use super::fault::Fault;

/// A choice of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aim {
    Leader,
    /// One that does not lead.
    Follower,
    Minority,
    Majority,
    All,
}

/// The aims that faults go through. A run is valid only if faults hit a leader and a follower.
pub(super) const AIMS: [Aim; 7] = [
    Aim::Leader,
    Aim::Follower,
    Aim::Majority,
    Aim::Leader,
    Aim::Minority,
    Aim::All,
    Aim::Leader,
];

impl Aim {
    /// Returns the aim of `fault` where this one is due.
    pub(super) fn of(self, fault: Fault) -> Self {
        match fault {
            // They choose for themselves, or hit all.
            Fault::Power
            | Fault::PowerNeeded
            | Fault::RollingRestart
            | Fault::Transfer
            | Fault::Members
            | Fault::OldCopy
            | Fault::Wipe
            | Fault::PartitionRing
            | Fault::ClientPaused
            | Fault::ClientsRefused
            | Fault::HostVanishes
            | Fault::Crowd
            | Fault::TokenRotation
            | Fault::OutagePartition
            | Fault::Strangers => Self::All,
            _ if fault.is_outage() && self != Self::All => Self::Majority,
            // A majority that is full or alone only stands still; fewer nodes are of more interest.
            Fault::FullDisk
            | Fault::FailedDisk
            | Fault::FailedCall
            | Fault::KillAtCall
            | Fault::ChangedBit
            | Fault::PartitionAlone
            | Fault::PartitionOneWay => match self {
                Self::Leader => Self::Leader,
                _ => Self::Follower,
            },
            Fault::Panic | Fault::DeposedLeader => Self::Leader,
            // Few connections are made to followers.
            Fault::ConnectionsRefused if self != Self::Leader => Self::All,
            _ => self,
        }
    }

    /// Chooses among `count` nodes, of which `leader` leads.
    pub(super) fn choose(
        self,
        count: usize,
        leader: Option<usize>,
        random: &mut fastrand::Rng,
    ) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..count).filter(|node| Some(*node) != leader).collect();
        random.shuffle(&mut nodes);
        match self {
            Self::Leader => return vec![leader.unwrap_or(nodes[0])],
            Self::Follower => nodes.truncate(1),
            Self::Minority => nodes.truncate((count - 1) / 2),
            Self::Majority => {
                nodes.extend(leader);
                random.shuffle(&mut nodes);
                nodes.truncate(count / 2 + 1);
            }
            Self::All => nodes.extend(leader),
        }
        nodes
    }
}
