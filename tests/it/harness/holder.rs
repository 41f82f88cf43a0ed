//! A client that holds locks under claims, for tests that are not async.

use std::time::Duration;

use client::{Client, Error, FOREVER, Once, OnceOutcome, ReleaseOutcome, Ticket, Token};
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

    /// Acquires a lock that renews itself.
    pub(crate) fn try_hold(&self, key: &str) -> Result<Ticket, Error> {
        let acquire = self.client.lock(key, Duration::ZERO).lease(LEASE).renew();
        self.runtime
            .block_on(acquire.wait(SETTLE).retry().into_future())
    }

    /// Acquires a sticky lock without an end.
    pub(crate) fn try_hold_as(&self, key: &str, name: &str) -> Result<Token, Error> {
        let acquire = self.client.acquire_sticky(key, name, FOREVER).wait(SETTLE);
        Ok(self.runtime.block_on(acquire.into_future())?.token)
    }

    /// Returns the token under which `name` holds the key, by a renewal.
    pub(crate) fn token_of(&self, key: &str, name: &str) -> Option<Token> {
        eventually("an answer to a renewal by name", SETTLE, || {
            let renewal = self.client.renew_sticky(key, name, None);
            match self.runtime.block_on(renewal) {
                Ok(grant) => Some(Some(grant.token)),
                Err(Error::LockLost) => Some(None),
                Err(_) => None,
            }
        })
    }

    /// Releases a sticky lock that `name` must hold.
    pub(crate) fn release_as(&self, key: &str, name: &str) -> Result<(), Error> {
        let release = self.client.release_sticky(key, name, None);
        assert_ne!(self.runtime.block_on(release)?, ReleaseOutcome::NotCurrent);
        Ok(())
    }

    /// Runs an empty job once for `id`. Returns false if it was skipped.
    pub(crate) fn try_run(&self, key: &str, id: &str) -> Result<bool, Error> {
        let run = Once::id(id)
            .remember(Duration::from_secs(86_400))
            .lease(LEASE)
            .wait(SETTLE);
        let call = self.client.once(key, run, async |_| Ok::<_, Error>(()));
        Ok(self.runtime.block_on(call)? == OnceOutcome::Ran(()))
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
