//! Looks up a grant's lease, for a renewal that does not specify one.
//!
//! The lease comes from this node's own lock table, which followers have too. So neither the handle
//! nor the request to the leader has to carry it.
//!
//! A follower may not have applied a grant that was made a moment ago. The lookup then finds
//! nothing, and the renewal uses the default lease. That is harmless. Suppose that the grant has
//! 120 s, and is renewed at once for the default of 30 s. A renewal never moves a deadline earlier,
//! and one that does not move it later leaves the stored lease of 120 s unchanged. So the next
//! lookup still finds 120 s.

use std::time::Duration;

use tokio::time::timeout;
use wire::{HOLDERS_MAX, Lease};

use super::handle::Handle;
use crate::driver::Queries;

/// The timeout for the lookup. Renewing in time matters more than renewing for the right length.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the lease of the acquire or renewal that last extended the grant, if this node knows it.
pub(super) async fn own_lease(queries: &Queries, handle: &Handle) -> Option<Lease> {
    let lookup = async {
        // The table lists grants by prefix, with those of this exact key first. Most keys have one
        // holder, so ask for one grant first. Asking for the maximum at once would also list
        // unrelated keys that start with this one.
        for count_max in [1, HOLDERS_MAX.into()] {
            let listing = queries
                .locks(handle.key.as_str().to_owned(), count_max, true)
                .await?;
            let grants = listing.locks.iter();
            let mut grants = grants
                .filter(|listed| listed.lock.key == handle.key)
                .peekable();
            // If the key has no grant at all, a longer listing would not help.
            grants.peek()?;
            if let Some(own) = grants.find(|listed| listed.lock.grant.token == handle.token) {
                return Some(own.lease);
            }
        }
        None
    };
    timeout(LOOKUP_TIMEOUT, lookup).await.ok()?
}
