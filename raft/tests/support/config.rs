//! The settings of a node under test, for `tests/node` and `src/node/tests.rs`. Those know this
//! crate by different names, so its types come from the module that includes this file.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use storage::Storage;
use support::clock::MonotonicClock;

use super::{Bootstrap, Config, ELECTION_TIMEOUT_MS, HEARTBEAT_MS, Peer, PeerCredentials};

pub(crate) const SNAPSHOT_ENTRIES: u64 = 10_000;

pub(crate) fn credentials() -> PeerCredentials {
    PeerCredentials::of_secrets(&["for tests"])
}

/// Returns settings with a server's default timers, in which replacements and format switches do
/// not wait.
pub(crate) fn config(
    own: Peer,
    peers: Vec<Peer>,
    listener: TcpListener,
    storage: Storage,
) -> Config {
    Config {
        own,
        peers,
        listener: listener.into(),
        port_limits: Default::default(),
        credentials: credentials(),
        bootstrap: Bootstrap::Auto,
        heartbeat_ms: HEARTBEAT_MS,
        election_timeout_ms: ELECTION_TIMEOUT_MS,
        storage,
        snapshot_entries: SNAPSHOT_ENTRIES,
        downgrade_period: Duration::ZERO,
        token_floor: Default::default(),
        replace_after: Duration::ZERO,
        scrub_period: Duration::from_secs(10),
        clock: Arc::new(MonotonicClock),
        history: None,
    }
}
