//! How nodes are started: settings that all have in common, and addresses.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::disk::FileSystem;
use crate::credentials::{Certificate, TokenFiles};
use crate::network::Host;

/// The setting of the election timeout, in milliseconds, and its default.
pub(crate) const ELECTION_TIMEOUT: &str = "CLUSTER_ELECTION_TIMEOUT_MS";
const ELECTION_MS_DEFAULT: u64 = 1000;

/// The setting of how many log entries there are between two snapshots.
pub(crate) const SNAPSHOT_ENTRIES: &str = "SNAPSHOT_ENTRIES";

/// Log entries between two snapshots, unless the server is told otherwise.
pub(crate) const SNAPSHOT_ENTRIES_DEFAULT: u64 = 16_384;

/// Log entries between two snapshots where there are to be many.
pub(crate) const SNAPSHOT_ENTRIES_OFTEN: u64 = 100;

/// The setting of how long nodes can go back to the version before, in minutes, and its maximum.
pub(crate) const DOWNGRADE_MINUTES: &str = "CLUSTER_DOWNGRADE_MINUTES";
pub(crate) const DOWNGRADE_MINUTES_MAX: u64 = 10_080;

pub(super) const CLIENT_PORT: u16 = 5225;
pub(super) const PEER_PORT: u16 = 6225;
const ADMIN_PORT: u16 = 7225;

/// Returns the address at which clients find a node, counted from 0.
pub(crate) fn client_address(node: usize) -> String {
    client_address_of(Host::Node(node))
}

pub(super) fn client_address_of(host: Host) -> String {
    format!("{}:{CLIENT_PORT}", host.ip())
}

/// Returns the address at which other nodes find a node.
pub(crate) fn peer_address(node: usize) -> String {
    format!("{}:{PEER_PORT}", Host::Node(node).ip())
}

/// Returns the address of a node's admin endpoint.
pub(crate) fn admin_address(node: usize) -> String {
    admin_address_of(Host::Node(node))
}

pub(super) fn admin_address_of(host: Host) -> String {
    format!("{}:{ADMIN_PORT}", host.ip())
}

/// Returns the nodes' election timeout in milliseconds under these settings.
pub(crate) fn election_ms(variables: &BTreeMap<String, String>) -> u64 {
    let given = variables.get(ELECTION_TIMEOUT);
    given
        .and_then(|ms| ms.parse().ok())
        .unwrap_or(ELECTION_MS_DEFAULT)
}

/// How all nodes are started.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The binary under test.
    pub(crate) server: PathBuf,
    /// Settings of the server by environment variable; the others have their defaults.
    pub(crate) variables: BTreeMap<String, String>,
    /// The certificate, when clients use TLS.
    pub(crate) certificate: Option<Certificate>,
    pub(crate) tokens: TokenFiles,
    /// True if nodes run under wall clocks that can be shifted.
    pub(crate) has_shifted_clocks: bool,
    pub(crate) file_system: FileSystem,
    /// How many nodes are prepared that are no members at first.
    pub(crate) spares: usize,
}
