//! The connections of each identity on this node, and its quota of them (`max_connections`).
//!
//! Handles: *one identity that takes every connection slot.* A connection is counted from the end
//! of its handshake, which is when its identity becomes known, until it gives its slot back. One
//! over the quota is refused as a part of its handshake, so it can be evicted until it is closed,
//! like the connection of any stranger.
//!
//! Handles: *an identity's waiters that use up its quota*, which its holders need too. Up to
//! [`SPARE_PER_IDENTITY`] connections above the quota are admitted as spare ones, which serve only
//! renewals and releases, like those on [spare slots](super::slots).
//!
//! Identities are told apart by name, so the counts stay when the file is reloaded. A lower quota
//! closes no connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wire::AuthToken;

use crate::identities::Identities;

/// The maximum number of an identity's connections above its quota. A quarter of the spare slots,
/// so that it cannot take them all.
const SPARE_PER_IDENTITY: usize = super::slots::SPARE_SLOTS / 4;

/// The connections of one identity.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdentityConnections {
    /// Connections that are open.
    pub open: usize,
    /// Connections that found the quota reached.
    pub refused: u64,
    /// Open connections above the quota.
    spare: usize,
}

/// The counts of all identities. Bounded by the identities file and the open connections.
#[derive(Clone, Debug, Default)]
pub struct ConnectionQuotas(Arc<Mutex<BTreeMap<Arc<str>, IdentityConnections>>>);

/// Counts a connection for its identity until it is dropped.
pub(crate) struct CountedConnection {
    quotas: ConnectionQuotas,
    name: Arc<str>,
    is_spare: bool,
}

impl CountedConnection {
    /// Returns the name of its identity if it is above that identity's quota.
    pub(crate) fn over_quota(&self) -> Option<&str> {
        self.is_spare.then_some(&self.name)
    }
}

impl ConnectionQuotas {
    /// Counts a connection whose client has proven `token`; `None` if that belongs to no named
    /// identity. The error is the name of an identity that has all the connections it may have.
    pub(super) fn admit(
        &self,
        identities: &Identities,
        token: &AuthToken,
        may_use_spare: bool,
    ) -> Result<Option<CountedConnection>, Arc<str>> {
        let Some((name, max)) = identities.connection_quota(token) else {
            return Ok(None);
        };
        let mut counts = self.counts();
        if !counts.contains_key(&name) {
            let is_in_file = |name| identities.named().iter().any(|one| one.name == name);
            counts
                .retain(|name, count| count.open + count.spare > 0 || is_in_file(Arc::clone(name)));
        }
        let count = counts.entry(Arc::clone(&name)).or_default();
        let is_spare = count.open >= max;
        count.refused += u64::from(is_spare);
        match is_spare {
            false => count.open += 1,
            true if may_use_spare && count.spare < SPARE_PER_IDENTITY => count.spare += 1,
            true => return Err(name),
        }
        let quotas = self.clone();
        Ok(Some(CountedConnection {
            quotas,
            name,
            is_spare,
        }))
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
            match self.is_spare {
                true => count.spare -= 1,
                false => count.open -= 1,
            }
        }
    }
}
