//! The blocking client.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime;
use wire::{Claim, Holder, Key, Token};

use super::runtime::SharedRuntime;
use super::{Acquire, Elect, Leaders, Ticket, Watch};
use crate::{ClientBuilder, Error, Obstacle, ReleaseOutcome};

/// A client of one server or cluster, see [`crate::Client`].
///
/// A dropped ticket is released in the background. The drop of the last clone or ticket of a client
/// waits for such releases, so a lock that is held until the end of `main` is free when the program
/// exits. That takes one round trip, or up to 5 s in an outage.
///
/// Inside a tokio runtime the drop does not wait, and the releases continue for as long as the
/// process lives. A client in a `static` is never dropped, and [`std::process::exit`] drops
/// nothing. In those cases, release the tickets or call [`Client::close`] before the program exits.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) client: crate::Client,
    pub(crate) runtime: Arc<SharedRuntime>,
}

impl ClientBuilder {
    /// Does the same as [`ClientBuilder::build`], for a program without a runtime.
    ///
    /// # Errors
    ///
    /// Those of [`ClientBuilder::build`], and [`Error::Io`] if no thread can be started.
    pub fn build_blocking(self) -> Result<Client, Error> {
        Client::start(|| self.build())
    }
}

impl Client {
    /// Starts a runtime with one worker thread, and calls `build` inside it.
    pub(crate) fn start(
        build: impl FnOnce() -> Result<crate::Client, Error>,
    ) -> Result<Self, Error> {
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("ticketing-client")
            .enable_all()
            .build()
            .map_err(Error::Io)?;
        let built = {
            let _inside = runtime.enter();
            build()
        };
        match built {
            Ok(client) => Ok(Self {
                runtime: Arc::new(SharedRuntime::new(runtime, Arc::clone(client.0.shared()))),
                client,
            }),
            Err(error) => {
                // An ordinary drop of the runtime would panic in asynchronous code.
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// See [`crate::Client::builder`]. [`ClientBuilder::build_blocking`] builds this client.
    pub fn builder() -> ClientBuilder {
        crate::Client::builder()
    }

    /// See [`crate::Client::lock`]. [`Acquire::acquire`] sends the request.
    pub fn lock(&self, key: impl TryInto<Key, Error: Display>, budget: Duration) -> Acquire {
        Acquire {
            request: self.client.lock(key, budget),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::try_lock`].
    pub fn try_lock(&self, key: impl TryInto<Key, Error: Display>, budget: Duration) -> Acquire {
        self.lock(key, budget).wait(Duration::ZERO)
    }

    /// Does `work` under the lock `key`, which renews meanwhile. See [`Acquire::run`].
    ///
    /// # Errors
    ///
    /// Those of [`Acquire::run`].
    pub fn with_lock<T>(
        &self,
        key: impl TryInto<Key, Error: Display>,
        budget: Duration,
        work: impl FnOnce(&Ticket) -> T,
    ) -> Result<T, Error> {
        self.lock(key, budget).run(work)
    }

    /// See [`crate::Client::lock_all`].
    pub fn lock_all(
        &self,
        keys: impl IntoIterator<Item = impl TryInto<Key, Error: Display>>,
        budget: Duration,
    ) -> Acquire<crate::TicketSet> {
        Acquire {
            request: self.client.lock_all(keys, budget),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::elect`]. [`Elect::acquire`] waits for the term.
    pub fn elect(&self, key: impl TryInto<Key, Error: Display>, label: impl Into<String>) -> Elect {
        Elect {
            request: self.client.elect(key, label),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::leader`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn leader(&self, key: impl TryInto<Key, Error: Display>) -> Result<Option<Holder>, Error> {
        self.runtime.run(self.client.leader(key))
    }

    /// See [`crate::Client::leaders`].
    pub fn leaders(&self, key: impl TryInto<Key, Error: Display>) -> Leaders {
        Leaders {
            leaders: self.client.leaders(key),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::holders`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn holders(&self, key: impl TryInto<Key, Error: Display>) -> Result<Vec<Holder>, Error> {
        self.runtime.run(self.client.holders(key))
    }

    /// See [`crate::Client::watch`].
    pub fn watch(&self, key: impl TryInto<Key, Error: Display>) -> Watch {
        Watch {
            watch: self.client.watch(key),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::renew`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn renew(
        &self,
        key: impl TryInto<Key, Error: Display>,
        token: Token,
        claim: Claim,
        lease: Duration,
    ) -> Result<Duration, Error> {
        self.runtime
            .run(self.client.renew(key, token, claim, lease))
    }

    /// See [`crate::Client::release`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn release(
        &self,
        key: impl TryInto<Key, Error: Display>,
        token: Token,
    ) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.client.release(key, token))
    }

    /// See [`crate::Client::release_claimed`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn release_claimed(
        &self,
        key: impl TryInto<Key, Error: Display>,
        token: Token,
        claim: Claim,
    ) -> Result<ReleaseOutcome, Error> {
        self.runtime
            .run(self.client.release_claimed(key, token, claim))
    }

    /// See [`crate::Client::is_volatile`].
    pub fn is_volatile(&self) -> bool {
        self.client.is_volatile()
    }

    /// See [`crate::Client::obstacle`].
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.client.obstacle()
    }

    /// See [`crate::Client::wait_ready`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        self.runtime.run(self.client.wait_ready(timeout))
    }

    /// See [`crate::Client::is_connected`].
    pub fn is_connected(&self) -> bool {
        self.client.is_connected()
    }

    /// See [`crate::Client::unlisted_leader`].
    pub fn unlisted_leader(&self) -> Option<String> {
        self.client.unlisted_leader()
    }

    /// See [`crate::Client::close`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    pub fn close(&self) -> Result<(), Error> {
        self.runtime.wait(self.client.close())
    }
}
