//! Looks up a grant's lease, for a renewal that does not specify one.
//!
//! The lease comes from this node's own lock table, which followers have too. So it need not be
//! stored in the grant's *handle*, the string with which the caller renews.
//!
//! The lookup finds nothing if it times out, or if this node is a follower that has not applied the
//! grant yet. The renewal then asks for the default lease of 30 s. Suppose that the grant's own
//! lease is 120 s:
//!
//! - If at least 30 s are left, as just after the grant, the renewal changes nothing. A renewal
//!   never moves a deadline earlier, and the next lookup still finds 120 s.
//! - If less is left, the renewal extends the grant to 30 s, and the table stores 30 s as its
//!   lease. Later renewals that specify no lease then get 30 s too.
//!
//! Both cases are safe, because the response tells the caller how long its grant lasts.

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
            // With `true`, the listing does not skip the records of runs.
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
