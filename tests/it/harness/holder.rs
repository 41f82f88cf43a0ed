//! A client that holds locks under claims, for tests that are not async.

use std::time::Duration;

use client::{Client, Error, Ticket};
use tokio::runtime::Runtime;

use super::{SETTLE, Server, eventually};

/// The longest lease, so that no pause of the machine ends a grant.
const LEASE: Duration = Duration::from_secs(250);

/// One official client, with the runtime that it lives in.
pub(crate) struct Holder {
    client: Client,
    runtime: Runtime,
}

impl Holder {
    pub(crate) fn connect(nodes: &[Server]) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let addresses = nodes.iter().map(|node| node.address.clone());
        let client = runtime.block_on(async { Client::builder().addresses(addresses).build() });
        let client = client.expect("the addresses are valid");
        Self { client, runtime }
    }

    /// Acquires a lock that renews itself, which needs level 2.
    pub(crate) fn try_hold(&self, key: &str) -> Result<Ticket, Error> {
        let acquire = self.client.lock(key, Duration::ZERO).lease(LEASE).renew();
        self.runtime
            .block_on(acquire.wait(SETTLE).retry().into_future())
    }

    /// Renews until a leader answers. Returns false if it says that the grant has ended.
    pub(crate) fn renew(&self, ticket: &Ticket) -> bool {
        eventually("an answer to a renewal", SETTLE, || {
            match self.runtime.block_on(ticket.renew()) {
                Ok(_) => Some(true),
                Err(Error::LockLost) => Some(false),
                Err(_) => None,
            }
        })
    }
}
