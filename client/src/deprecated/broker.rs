//! The API of the first release, as wrappers around today's. The deprecation notes have the
//! new names.

#![allow(deprecated, missing_docs, reason = "all of it is hidden")]

use std::time::Duration;

use wire::Token;

use crate::api::acquire::{DEFAULT_LEASE, DEFAULT_WAIT};
use crate::{Client, ClientBuilder, Error, ReleaseOutcome, Ticket};

#[deprecated(note = "use `Client`")]
#[derive(Clone, Debug)]
pub struct Broker(Client);

impl Broker {
    pub fn builder() -> Builder {
        Builder(Client::builder())
    }

    pub fn acquire<'a>(&'a self, key: &'a str) -> BrokerAcquire<'a, Self> {
        BrokerAcquire::new(self, key)
    }

    pub fn try_acquire<'a>(&'a self, key: &'a str) -> BrokerAcquire<'a, Self> {
        self.acquire(key).wait(Duration::ZERO)
    }

    pub async fn release(&self, key: &str, token: Token) -> Result<ReleaseOutcome, Error> {
        self.0.release(key, token).await
    }

    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        self.0.wait_ready(timeout).await
    }

    pub fn is_connected(&self) -> bool {
        self.0.is_connected()
    }

    pub fn unlisted_leader(&self) -> Option<String> {
        self.0.unlisted_leader()
    }

    pub async fn close(&self) {
        self.0.close().await;
    }
}

#[deprecated(note = "use `ClientBuilder`")]
#[derive(Debug)]
pub struct Builder(ClientBuilder);

impl Builder {
    pub fn addresses(self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self(self.0.addresses(addresses))
    }

    pub fn token(self, token: impl Into<Vec<u8>>) -> Self {
        Self(self.0.token(token))
    }

    #[cfg(feature = "tls-no-provider")]
    pub fn tls(self, tls: crate::Tls) -> Self {
        Self(self.0.tls(tls))
    }

    pub fn probing(self, probing: bool) -> Self {
        Self(self.0.probing(probing))
    }

    pub fn acquires_max(self, acquires: usize) -> Self {
        Self(self.0.acquires_max(acquires))
    }

    pub fn build(self) -> Result<Broker, Error> {
        self.0.build().map(Broker)
    }

    #[cfg(feature = "blocking")]
    pub fn build_blocking(self) -> Result<blocking::Broker, Error> {
        self.0.build_blocking().map(blocking::Broker)
    }
}

/// An acquire whose work budget is not known yet. The name `Acquire` has another meaning now.
#[deprecated(note = "use `Client::lock`, which takes the work budget")]
#[derive(Debug)]
#[must_use = "nothing is sent before the work budget is given"]
pub struct BrokerAcquire<'a, B = Broker> {
    broker: &'a B,
    key: &'a str,
    wait: Duration,
    lease: Duration,
}

// Not derived, which would require `B: Copy`.
impl<B> Copy for BrokerAcquire<'_, B> {}

impl<B> Clone for BrokerAcquire<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<'a, B> BrokerAcquire<'a, B> {
    fn new(broker: &'a B, key: &'a str) -> Self {
        Self {
            broker,
            key,
            wait: DEFAULT_WAIT,
            lease: DEFAULT_LEASE,
        }
    }

    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    pub fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
    }
}

impl BrokerAcquire<'_, Broker> {
    pub async fn work_budget(self, budget: Duration) -> Result<Ticket, Error> {
        let request = self.broker.0.lock(self.key, budget);
        request.wait(self.wait).lease(self.lease).await
    }

    /// Unlike `Acquire::run`, this returns the work's result whatever the release reports.
    pub async fn with_lock<T>(
        self,
        budget: Duration,
        work: impl AsyncFnOnce(&Ticket) -> T,
    ) -> Result<T, Error> {
        let ticket = self.work_budget(budget).await?;
        let done = tokio::select! {
            biased;
            () = ticket.lease_over() => return Err(Error::LeaseOver),
            done = work(&ticket) => done,
        };
        let _ = ticket.release().await;
        Ok(done)
    }
}

#[cfg(feature = "tls-no-provider")]
impl crate::Tls {
    #[doc(hidden)]
    #[deprecated(note = "use `Tls::from_pem`: this function ties a program to a version of rustls")]
    pub fn new(config: std::sync::Arc<rustls::ClientConfig>) -> Self {
        Self {
            config,
            roots: None,
        }
    }
}

#[cfg(feature = "blocking")]
pub(crate) mod blocking {
    use super::{BrokerAcquire, Duration, Error, ReleaseOutcome, Token};
    use crate::blocking::{Client, Ticket};

    #[deprecated(note = "use `blocking::Client`")]
    #[derive(Clone, Debug)]
    pub struct Broker(pub(super) Client);

    impl Broker {
        pub fn acquire<'a>(&'a self, key: &'a str) -> BrokerAcquire<'a, Self> {
            BrokerAcquire::new(self, key)
        }

        pub fn try_acquire<'a>(&'a self, key: &'a str) -> BrokerAcquire<'a, Self> {
            self.acquire(key).wait(Duration::ZERO)
        }

        pub fn release(&self, key: &str, token: Token) -> Result<ReleaseOutcome, Error> {
            self.0.release(key, token)
        }

        pub fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
            self.0.wait_ready(timeout)
        }

        pub fn close(&self) -> Result<(), Error> {
            self.0.close()
        }
    }

    impl BrokerAcquire<'_, Broker> {
        pub fn work_budget(self, budget: Duration) -> Result<Ticket, Error> {
            let request = self.broker.0.lock(self.key, budget);
            request.wait(self.wait).lease(self.lease).acquire()
        }
    }
}
