//! A pool of idle connections to peers.
//!
//! openraft creates a new client for every election, and new ones for replication and heartbeats
//! whenever the membership or the leader changes. Clients take their connection from this pool and
//! return it afterwards, so an election usually need not dial.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::transport::connection::Connection;

/// The maximum number of idle connections to one peer: one each for replication, heartbeats and
/// votes.
const IDLE_PER_PEER_MAX: usize = 3;

/// The maximum number of peers with idle connections. A cluster has only a handful.
const PEERS_MAX: usize = 64;

/// A connection counts as dead once it has this many [abandoned](PooledConnection::abandoned)
/// requests, for example after this many heartbeat timeouts in a row. A slow peer can miss a few,
/// and redialling each time would only add to its load.
const ABANDONED_MAX: usize = 3;

/// An authenticated connection that may be used again, on which requests are answered in order.
#[derive(Debug)]
pub(crate) struct PooledConnection {
    pub(crate) connection: Connection,
    /// The number of *abandoned* requests: their sender stopped waiting, but their replies are
    /// still to come. Those replies arrive first, so the next user of the connection skips them.
    pub(crate) abandoned: usize,
}

impl PooledConnection {
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            abandoned: 0,
        }
    }

    /// Returns true if the next request may be sent on this connection.
    pub(crate) fn is_usable(&self) -> bool {
        if self.abandoned == 0 {
            // With no reply outstanding, anything to read means that the connection is closed or
            // broken.
            self.connection.is_idle()
        } else {
            // Late replies may be waiting to be read, so the check for an idle connection does not
            // apply.
            self.abandoned < ABANDONED_MAX
        }
    }
}

/// The idle connections by node id and address.
#[derive(Debug, Default)]
pub(crate) struct ConnectionPool {
    state: Mutex<PoolState>,
}

#[derive(Debug, Default)]
struct PoolState {
    is_closed: bool,
    idle: BTreeMap<(u64, String), Vec<PooledConnection>>,
}

impl ConnectionPool {
    /// Removes and returns the most recently used connection that is still usable.
    pub(crate) fn take(&self, node_id: u64, address: &str) -> Option<PooledConnection> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = state.idle.get_mut(&(node_id, address.to_owned()))?;
        while let Some(connection) = idle.pop() {
            if connection.is_usable() {
                return Some(connection);
            }
        }
        None
    }

    /// Keeps a connection for the next user. Closes it instead if it is unusable, if the pool is
    /// closed, or if the peer already has enough idle connections.
    pub(crate) fn put(&self, node_id: u64, address: &str, connection: PooledConnection) {
        if !connection.is_usable() {
            return;
        }
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.is_closed {
            return;
        }
        // A replaced node has a new id, and the entry for its old id is never removed. So empty the
        // map when it is full. That costs only a few new dials.
        if state.idle.len() >= PEERS_MAX {
            state.idle.clear();
        }
        let idle = state.idle.entry((node_id, address.to_owned())).or_default();
        idle.retain(PooledConnection::is_usable);
        if idle.len() < IDLE_PER_PEER_MAX {
            idle.push(connection);
        }
    }

    /// Closes all idle connections, and from now on each one that is put back.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_closed = true;
        state.idle.clear();
    }
}
