//! The connections of each identity on this node, and its quota of them (`max_connections`).
//!
//! Fault answered: *one identity that takes every connection slot.* A connection is counted from
//! the end of its handshake, which is when its identity becomes known, until it gives its slot
//! back. One over the quota is refused as a part of its handshake, so it can be evicted until it is
//! closed, like the connection of any stranger.
//!
//! Identities are told apart by name, so the counts stay when the file is reloaded. A lower quota
//! closes no connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wire::AuthToken;

use crate::identities::Identities;

/// The connections of one identity.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdentityConnections {
    /// Connections that are open.
    pub open: usize,
    /// Connections that were refused because of the quota.
    pub refused: u64,
}

/// The counts of all identities. Bounded by the identities file and the open connections.
#[derive(Clone, Debug, Default)]
pub struct ConnectionQuotas(Arc<Mutex<BTreeMap<Arc<str>, IdentityConnections>>>);

/// Counts a connection for its identity until it is dropped.
pub(crate) struct CountedConnection {
    quotas: ConnectionQuotas,
    name: Arc<str>,
}

impl ConnectionQuotas {
    /// Counts a connection whose client has proven `token`; `None` if that belongs to no named
    /// identity. The error is the name of an identity that has all the connections it may have.
    pub(crate) fn admit(
        &self,
        identities: &Identities,
        token: &AuthToken,
    ) -> Result<Option<CountedConnection>, Arc<str>> {
        let Some((name, max)) = identities.connection_quota(token) else {
            return Ok(None);
        };
        let mut counts = self.counts();
        if !counts.contains_key(&name) {
            let is_in_file = |name| identities.named().iter().any(|one| one.name == name);
            counts.retain(|name, count| count.open > 0 || is_in_file(Arc::clone(name)));
        }
        let count = counts.entry(Arc::clone(&name)).or_default();
        if count.open >= max {
            count.refused += 1;
            return Err(name);
        }
        count.open += 1;
        let quotas = self.clone();
        Ok(Some(CountedConnection { quotas, name }))
    }

    /// Returns the counts of each identity of the file, by name.
    pub fn report(&self, identities: &Identities) -> BTreeMap<Arc<str>, IdentityConnections> {
        let counts = self.counts();
        let report = identities.named().iter().map(|identity| {
            let count = counts.get(&identity.name).copied().unwrap_or_default();
            (Arc::clone(&identity.name), count)
        });
        report.collect()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, IdentityConnections>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        if let Some(count) = self.quotas.counts().get_mut(&self.name) {
            count.open -= 1;
        }
    }
}
