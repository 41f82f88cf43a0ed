//! The settings of cluster mode.

use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use engine::lock_table::TokenFloor;
use raft::node::{Bootstrap, HEARTBEAT_MS};
use raft::transport::PeerCredentials;
use support::secret::Secret;

use super::peers::{PeerAddress, UNSPECIFIED, check_peer_count, parse_peers};
use super::reader::{ConfigError, Reader, SECRET_BYTES_MIN, shortest};
use super::settings::{
    BIND, CLUSTER_BOOTSTRAP, CLUSTER_DOWNGRADE_MINUTES, CLUSTER_ELECTION_TIMEOUT_MS,
    CLUSTER_HEARTBEAT_MS, CLUSTER_PEERS, CLUSTER_QUARANTINE_SECONDS, CLUSTER_REBUILD,
    CLUSTER_REPLACE_AFTER, CLUSTER_SCRUB_SECONDS, CLUSTER_SECRET, CLUSTER_SECRET_FILE,
    CLUSTER_SELF, CLUSTER_TOKEN_FLOOR, DATA_DIR, PEER_BIND, PEER_TLS, PEER_TLS_CA, PEER_TLS_CERT,
    PEER_TLS_KEY, SNAPSHOT_ENTRIES, Setting,
};
use super::tls;

/// Settings that mean something to a cluster's node only. With one of them a server that knows no
/// peers is a mistake: it would start in single mode, and keep nothing.
const CLUSTER_ONLY: &[&Setting] = &[
    DATA_DIR,
    CLUSTER_SELF,
    CLUSTER_SECRET,
    CLUSTER_SECRET_FILE,
    PEER_BIND,
    PEER_TLS,
    PEER_TLS_CERT,
    PEER_TLS_KEY,
    PEER_TLS_CA,
    CLUSTER_BOOTSTRAP,
    CLUSTER_HEARTBEAT_MS,
    CLUSTER_ELECTION_TIMEOUT_MS,
    SNAPSHOT_ENTRIES,
    CLUSTER_DOWNGRADE_MINUTES,
    CLUSTER_REPLACE_AFTER,
    CLUSTER_REBUILD,
    CLUSTER_TOKEN_FLOOR,
    CLUSTER_QUARANTINE_SECONDS,
    CLUSTER_SCRUB_SECONDS,
];

/// The warning and the notice for [`Cluster::starts_over`].
pub(crate) const AUTO_BOOTSTRAP: &str = "with CLUSTER_BOOTSTRAP=auto, nodes that lose their data \
    form a new cluster unasked, whose tokens start over. Remove that setting on all nodes, and \
    restart one at a time";

/// The configuration of a cluster's node.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Where log, vote and snapshots live.
    pub data_dir: PathBuf,
    /// This node's entry of `peers`.
    pub own: PeerAddress,
    /// The address to listen on for peers.
    pub bind: IpAddr,
    /// The initial members, this node among them, in the order given.
    pub peers: Vec<PeerAddress>,
    /// The credentials of this node. The secret is empty only when all peers are on loopback.
    pub credentials: PeerCredentials,
    /// When a set of empty nodes bootstraps a cluster.
    pub bootstrap: Bootstrap,
    /// True if empty nodes bootstrap by themselves, although this is no trial on loopback.
    pub starts_over: bool,
    /// Interval of heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Longest silence before an election, in milliseconds.
    pub election_timeout_ms: u64,
    /// Log entries between two snapshots.
    pub snapshot_entries: u64,
    /// The time for which an update can be taken back.
    pub downgrade_period: Duration,
    /// The time that an empty node waits for the place of a voter.
    pub replace_after: Duration,
    /// True if a node with damaged data may begin again as an empty one.
    pub rebuild: bool,
    /// The protection against the grants of an earlier cluster.
    pub token_floor: TokenFloor,
    /// The time in which the data directory is read once.
    pub scrub_period: Duration,
}

/// Reads them; `None` in single mode.
pub(super) fn cluster(reader: &Reader<'_>, bind: IpAddr) -> Result<Option<Cluster>, ConfigError> {
    if reader.given(CLUSTER_PEERS).is_none() {
        let given = reader.names_given(CLUSTER_ONLY);
        if given.is_empty() {
            return Ok(None);
        }
        let allowed = format_args!(
            "it is required for a cluster, and only a cluster uses {}; without any of them this \
             is a single server, with its state in memory only",
            given.join(", ")
        );
        return Err(reader.refuse(CLUSTER_PEERS, allowed));
    }
    let bootstrap = match reader.choice(CLUSTER_BOOTSTRAP)? {
        "auto" => Bootstrap::Auto,
        "never" => Bootstrap::Never,
        _ => Bootstrap::Manual,
    };
    let may_bootstrap = bootstrap != Bootstrap::Never;
    let peers = parse_peers(&reader.text(CLUSTER_PEERS))
        .and_then(|peers| check_peer_count(peers.len(), may_bootstrap).map(|()| peers))
        .map_err(|allowed| reader.refuse(CLUSTER_PEERS, allowed))?;
    let own = reader.text(CLUSTER_SELF);
    let own = peers.iter().find(|peer| peer.client == own).cloned();
    let own = own.ok_or_else(|| {
        let known: Vec<_> = peers.iter().map(|peer| peer.client.as_str()).collect();
        reader.refuse(
            CLUSTER_SELF,
            format_args!(
                "it must be one of the client addresses in --cluster-peers: {}",
                known.join(", ")
            ),
        )
    })?;
    let data_dir = reader.path(DATA_DIR)?;
    let data_dir =
        data_dir.ok_or_else(|| reader.refuse(DATA_DIR, "it is required for a cluster"))?;
    let client_bind = bind;
    let bind = peer_bind(reader)?.unwrap_or(bind);
    warn_of_unreachable(reader, &own, &peers, client_bind, bind);
    let is_local = bind.is_loopback() && peers.iter().all(PeerAddress::is_loopback);
    let secrets = move |reader: &Reader<'_>| cluster_secrets(reader, is_local);
    let credentials = PeerCredentials {
        secrets: reader.reloadable(&[CLUSTER_SECRET_FILE], secrets)?,
        tls: tls::for_peers(reader, own.raft.clone())?,
    };
    let election_timeout_ms: u64 = reader.number(CLUSTER_ELECTION_TIMEOUT_MS)?;
    let heartbeat_ms = match reader.given(CLUSTER_HEARTBEAT_MS) {
        Some(_) => reader.number(CLUSTER_HEARTBEAT_MS)?,
        None => HEARTBEAT_MS.min(election_timeout_ms / 5),
    };
    if election_timeout_ms < 4 * heartbeat_ms {
        return Err(reader.refuse(
            CLUSTER_ELECTION_TIMEOUT_MS,
            format_args!("it must be at least four heartbeats of {heartbeat_ms} ms"),
        ));
    }
    let downgrade_minutes: u64 = reader.number(CLUSTER_DOWNGRADE_MINUTES)?;
    Ok(Some(Cluster {
        data_dir,
        own,
        bind,
        peers,
        credentials,
        bootstrap,
        starts_over: bootstrap == Bootstrap::Auto && !is_local,
        heartbeat_ms,
        election_timeout_ms,
        snapshot_entries: reader.number(SNAPSHOT_ENTRIES)?,
        downgrade_period: Duration::from_secs(60 * downgrade_minutes),
        replace_after: Duration::from_secs(reader.number(CLUSTER_REPLACE_AFTER)?),
        rebuild: reader.choice(CLUSTER_REBUILD)? == "auto",
        token_floor: TokenFloor {
            token: reader.number(CLUSTER_TOKEN_FLOOR)?,
            quarantine_seconds: reader.number(CLUSTER_QUARANTINE_SECONDS)?,
        },
        scrub_period: Duration::from_secs(reader.number(CLUSTER_SCRUB_SECONDS)?),
    }))
}

/// Warns of addresses that only this machine can reach. They are no error: a proxy or a tunnel may
/// stand in between, and a name may resolve to loopback.
fn warn_of_unreachable(
    reader: &Reader<'_>,
    own: &PeerAddress,
    peers: &[PeerAddress],
    client_bind: IpAddr,
    peer_bind: IpAddr,
) {
    let local = peers.iter().find(|peer| peer.is_loopback());
    let remote = peers.iter().find(|peer| *peer != own && !peer.is_local());
    if let Some(remote) = remote.map(|peer| &peer.raft) {
        if peer_bind.is_loopback() {
            let setting = reader.given(PEER_BIND).map_or(BIND, |_| PEER_BIND);
            let doubt = format_args!(
                "this node listens for peers on loopback ({peer_bind}), where {remote} can't reach \
                 it from another host: bind to an address of this machine, or to 0.0.0.0"
            );
            reader.warn(setting, doubt);
        } else if client_bind.is_loopback() {
            let doubt = format_args!(
                "this node listens for clients on loopback ({client_bind}), where remote clients \
                 can't reach it when it is the leader"
            );
            reader.warn(BIND, doubt);
        }
        if let Some(local) = local.map(|peer| &peer.raft) {
            let doubt = format_args!("{local} is on loopback, where {remote} would dial itself");
            reader.warn(CLUSTER_PEERS, doubt);
        }
    }
    if let Some(address) = peers.iter().find_map(PeerAddress::unspecified) {
        reader.warn(CLUSTER_PEERS, format_args!("{address} {UNSPECIFIED}"));
    }
}

/// Reads the address for peers. A container knows its address on a network only by a name.
fn peer_bind(reader: &Reader<'_>) -> Result<Option<IpAddr>, ConfigError> {
    let Some(host) = reader.given(PEER_BIND) else {
        return Ok(None);
    };
    let addresses = (host.trim_matches(['[', ']']), 0).to_socket_addrs();
    let address = addresses.into_iter().flatten().next().ok_or_else(|| {
        reader.refuse(
            PEER_BIND,
            "it must be an IP address or a name that resolves, without a port",
        )
    })?;
    Ok(Some(address.ip()))
}

fn cluster_secrets(reader: &Reader<'_>, is_local: bool) -> Result<Vec<Secret>, ConfigError> {
    let exposure = (!is_local).then_some("the cluster");
    let (setting, secrets) = reader.secrets(CLUSTER_SECRET, CLUSTER_SECRET_FILE, exposure)?;
    if !is_local && shortest(&secrets) < SECRET_BYTES_MIN {
        return Err(reader.refuse(
            setting,
            format_args!(
                "a cluster beyond loopback needs a secret of at least {SECRET_BYTES_MIN} bytes"
            ),
        ));
    }
    Ok(secrets)
}
