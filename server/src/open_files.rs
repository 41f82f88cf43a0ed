//! Divides the limit on open files between storage, peers and the connections of each port.
//!
//! A node exits when it cannot open a file for its log or a snapshot. So the descriptors for
//! storage and peers are set aside first, and each port admits only as many connections as fit into
//! the rest. A limit that is too low does not prevent the start, because such a node works well
//! with few clients.
//!
//! Regular client connections have priority over the *extra* ones: spare and closing connections,
//! and those of the admin and peer ports. Those are sized for floods, and ordinary use needs only a
//! few. So they shrink first, all by the same percentage, but keep a quarter of the descriptors.
//! Admin requests shrink less than the others, because scripts send dozens of them at once.

use raft::node::STORAGE_FILES_MAX;
use raft::transport::PeerPortLimits;
use support::admission::EVICTED_OPEN_MAX;

use crate::admin::AdminPortLimits;
use crate::config::Config;
use crate::sessions::ClientPortLimits;

/// Descriptors for the standard streams, the listeners and the runtimes, and for files that are
/// open only briefly, such as a certificate during a reload.
const PROCESS_FILES: usize = 32;

/// Descriptors for evicted connections that are not closed yet. The regular, spare and peer slots
/// can each have [`EVICTED_OPEN_MAX`]. The HTTP and admin ports yield after every connection, and
/// together need fewer than that.
const EVICTED_FILES: usize = 4 * EVICTED_OPEN_MAX;

/// Connections to one peer, in each direction: replication, heartbeats, votes, a snapshot, the HTTP
/// tunnel and a control request.
const CONNECTIONS_PER_PEER: usize = 6;

/// Members that may join in addition to those in `CLUSTER_PEERS`.
const NEW_MEMBERS: usize = 2;

/// The extra connections keep one in this many of the descriptors that are left for connections.
const EXTRA_DIVISOR: usize = 4;

/// A node answers at least one admin request at a time for every this many of those descriptors.
const FILES_PER_ADMIN_REQUEST: usize = 36;

/// The number of clients that a node admits however low its limit is.
const CLIENTS_MIN: usize = 16;

/// The connection limits of all ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PortLimits {
    pub(crate) client: ClientPortLimits,
    pub(crate) admin: AdminPortLimits,
    pub(crate) peer: PeerPortLimits,
}

impl PortLimits {
    /// Returns the limits that fit into `open_files`, and logs if they are below the settings.
    /// `None` means that the number of open files is unlimited.
    pub(crate) fn within(open_files: Option<u64>, config: &Config) -> Self {
        let demand = Demand {
            clients: config.limits.connections,
            has_admin: config.admin.is_some(),
            members: config.cluster.as_ref().map(|cluster| cluster.peers.len()),
        };
        let limit = open_files.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(usize::MAX);
        let (limits, needed) = (demand.fit(limit), demand.files_needed());
        let admitted = limits.client.connections;
        if admitted < demand.clients {
            tracing::warn!(
                "the limit on open files is too low: with {limit}, this node admits {admitted} \
                 client connections, although MAX_CONNECTIONS is {}. Raise the hard limit to \
                 {needed} or more, and restart the node",
                demand.clients
            );
        } else if limit < needed {
            tracing::info!(
                "the limit on open files covers MAX_CONNECTIONS: but with {limit}, this node \
                 admits fewer spare, admin and peer connections. A hard limit of {needed} covers \
                 those too"
            );
        }
        limits
    }
}

/// The settings that decide how many descriptors a node needs.
#[derive(Clone, Copy, Debug)]
struct Demand {
    /// `MAX_CONNECTIONS`.
    clients: usize,
    has_admin: bool,
    /// The size of the cluster, or `None` in single mode.
    members: Option<usize>,
}

impl Demand {
    /// Returns the lowest limit on open files under which no port is restricted.
    fn files_needed(self) -> usize {
        self.reserved_files() + self.extra_files(self.scaled(100, 0)) + self.clients
    }

    /// Returns the largest connection limits that need at most `open_files` descriptors. If even
    /// the smallest need more, it returns those.
    fn fit(self, open_files: usize) -> PortLimits {
        let room = open_files.saturating_sub(self.reserved_files());
        let extra_max = room.saturating_sub(self.clients).max(room / EXTRA_DIVISOR);
        let scaled = |percent| self.scaled(percent, room / FILES_PER_ADMIN_REQUEST);
        let fits = |percent: &usize| self.extra_files(scaled(*percent)) <= extra_max;
        let mut limits = scaled((0..=100).rev().find(fits).unwrap_or(0));
        let left = room.saturating_sub(self.extra_files(limits));
        limits.client.connections = left.max(CLIENTS_MIN).min(self.clients);
        limits
    }

    /// Returns the limits with `percent` of the extra connections. Each kind has a minimum that is
    /// enough for ordinary use, and `admin_requests` can raise that of the admin port.
    fn scaled(self, percent: usize, admin_requests: usize) -> PortLimits {
        let scale = |full: usize, min: usize| (full * percent / 100).max(min).min(full);
        let client = ClientPortLimits::new(self.clients);
        let (admin, peer) = (AdminPortLimits::default(), PeerPortLimits::default());
        let other_answers = scale(admin.other_answers, admin_requests.max(4));
        // A follower opens a connection to the leader for each admin request that it relays. Those
        // must not take the slots that replication and elections need.
        let from_peers = self.peers() * (CONNECTIONS_PER_PEER + other_answers);
        PortLimits {
            client: ClientPortLimits {
                spare: scale(client.spare, 8),
                closing: scale(client.closing, 2),
                ..client
            },
            admin: AdminPortLimits {
                heads: scale(admin.heads, 8),
                // Health checks keep some slots to themselves.
                answers: scale(admin.answers, other_answers + 4),
                other_answers,
            },
            peer: PeerPortLimits {
                handshakes: scale(peer.handshakes, 8),
                authenticated: scale(peer.authenticated, from_peers),
                turned_away: scale(peer.turned_away, 2),
            },
        }
    }

    /// Returns the number of other nodes to plan for.
    fn peers(self) -> usize {
        self.members.map_or(0, |members| members - 1 + NEW_MEMBERS)
    }

    /// Returns the number of descriptors that no admitted connection may take.
    fn reserved_files(self) -> usize {
        let storage = self.members.map_or(0, |_| STORAGE_FILES_MAX);
        PROCESS_FILES + EVICTED_FILES + storage + self.peers() * CONNECTIONS_PER_PEER
    }

    /// Returns the number of descriptors that the extra connections can take under `limits`.
    fn extra_files(self, limits: PortLimits) -> usize {
        let (client, admin, peer) = (limits.client, limits.admin, limits.peer);
        let mut files = client.spare + client.closing;
        if self.has_admin {
            files += admin.heads + admin.answers;
        }
        if self.members.is_some() {
            files += peer.handshakes + peer.authenticated + peer.turned_away;
            if self.has_admin {
                // A relayed request also has a connection to the leader.
                files += admin.other_answers;
            }
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demands() -> impl Iterator<Item = Demand> {
        let sizes = [None, Some(1), Some(3), Some(5), Some(7)].into_iter();
        sizes.flat_map(|members| {
            let settings = [(1, true), (1024, true), (1024, false), (8192, true)];
            settings.map(|(clients, has_admin)| Demand {
                clients,
                has_admin,
                members,
            })
        })
    }

    #[test]
    fn all_connections_together_leave_the_reserved_descriptors_free() {
        for demand in demands() {
            let lowest = if demand.members > Some(3) { 320 } else { 256 };
            for limit in (lowest..10_000).step_by(61) {
                let limits = demand.fit(limit);
                let connections = limits.client.connections + demand.extra_files(limits);
                let total = connections + demand.reserved_files();
                assert!(total <= limit, "{demand:?} takes {total} of {limit}");
            }
        }
    }

    #[test]
    fn the_needed_limit_is_the_lowest_that_restricts_nothing_and_our_unit_has_it() {
        let unit = include_str!("../../deploy/systemd/ticketing.service");
        let mut lines = unit.lines();
        let of_unit = lines.find_map(|line| line.strip_prefix("LimitNOFILE="));
        let of_unit: usize = of_unit.unwrap().parse().unwrap();
        for demand in demands() {
            let full = PortLimits {
                client: ClientPortLimits::new(demand.clients),
                admin: AdminPortLimits::default(),
                peer: PeerPortLimits::default(),
            };
            for limit in [demand.files_needed(), of_unit, usize::MAX] {
                assert_eq!(demand.fit(limit), full, "{demand:?} under {limit}");
            }
            assert_ne!(demand.fit(demand.files_needed() - 1), full, "{demand:?}");
        }
    }

    #[test]
    fn the_limit_of_most_logins_covers_twenty_admin_requests_at_once() {
        for demand in demands().filter(|demand| demand.has_admin) {
            assert!(demand.fit(1024).admin.other_answers >= 20, "{demand:?}");
        }
    }

    #[test]
    fn a_tiny_limit_still_admits_some_clients() {
        for demand in demands() {
            let admitted = demand.fit(64).client.connections;
            assert_eq!(admitted, CLIENTS_MIN.min(demand.clients));
        }
    }

    #[test]
    fn the_manual_has_the_numbers_of_a_cluster_of_three() {
        let page = include_str!("../../docs/operations/PACKAGES.md").replace(',', "");
        let demand = |clients| Demand {
            clients,
            has_admin: true,
            members: Some(3),
        };
        let needed = demand(1024).files_needed();
        for limit in [256, 1024, needed] {
            let admitted = demand(1024).fit(limit).client.connections;
            let row = format!("| {limit} | {admitted} |");
            assert!(page.contains(&row), "{row}");
        }
        let most = format!("needs {}", demand(8192).files_needed());
        assert!(page.contains(&most), "{most}");
    }
}
