//! The blocking client.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime;
use wire::level3::{Claim, Holder};
use wire::{Key, Token};

use super::runtime::SharedRuntime;
use super::{Acquire, Leaders, Leadership, Ticket, Watch};
use crate::{ClientBuilder, Error, Obstacle, ReleaseOutcome};

/// A client of one server or cluster, see [`crate::Client`]. When the last clone and the last
/// ticket are dropped, its thread ends at once. If releases may be under way in the background,
/// call [`Client::close`] before.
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let client = Client::builder().addresses(["127.0.0.1:5225"]).build_blocking()?;
    /// # Ok(()) }
    /// ```
    pub fn build_blocking(self) -> Result<Client, Error> {
        Client::start(|| self.build())
    }
}

impl Client {
    /// Starts a runtime, and builds the asynchronous client in it.
    pub(crate) fn start(
        build: impl FnOnce() -> Result<crate::Client, Error>,
    ) -> Result<Self, Error> {
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("ticketing-client")
            .enable_all()
            .build()?;
        let client = {
            let _inside = runtime.enter();
            build()?
        };
        Ok(Self {
            client,
            runtime: Arc::new(SharedRuntime(Some(runtime))),
        })
    }

    /// See [`crate::Client::builder`]. [`ClientBuilder::build_blocking`] builds this client.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let client = Client::builder().addresses(["127.0.0.1:5225"]).build_blocking()?;
    /// # Ok(()) }
    /// ```
    pub fn builder() -> ClientBuilder {
        crate::Client::builder()
    }

    /// See [`crate::Client::lock`]. [`Acquire::acquire`] sends the request.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let ticket = client.lock("order-1", Duration::from_secs(10)).acquire()?;
    /// println!("working under token {}", ticket.token());
    /// ticket.release()?;
    /// # Ok(()) }
    /// ```
    pub fn lock(&self, key: impl TryInto<Key, Error: Display>, budget: Duration) -> Acquire {
        Acquire {
            request: self.client.lock(key, budget),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::try_lock`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// match client.try_lock("report", Duration::from_secs(10)).acquire() {
    ///     Ok(ticket) => println!("reporting under token {}", ticket.token()),
    ///     Err(Error::Timeout) => println!("another process writes the report"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_lock(&self, key: impl TryInto<Key, Error: Display>, budget: Duration) -> Acquire {
        self.lock(key, budget).wait(Duration::ZERO)
    }

    /// Does `work` under the lock `key`, with the default wait and lease. See [`Acquire::run`].
    ///
    /// # Errors
    ///
    /// Those of [`Acquire::run`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let migrate = |ticket: &Ticket| println!("migrating under {}", ticket.token());
    /// client.with_lock("migration", Duration::from_secs(10), migrate)?;
    /// # Ok(()) }
    /// ```
    pub fn with_lock<T>(
        &self,
        key: impl TryInto<Key, Error: Display>,
        budget: Duration,
        work: impl FnOnce(&Ticket) -> T,
    ) -> Result<T, Error> {
        self.lock(key, budget).run(work)
    }

    /// See [`crate::Client::lock_all`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock_all(["account-1", "account-2"], Duration::from_secs(10));
    /// let tickets = request.acquire()?;
    /// # Ok(()) }
    /// ```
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

    /// See [`crate::Client::elect`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let (lease, notice) = (Duration::from_secs(15), Duration::from_secs(3));
    /// let leadership = client.elect("scheduler", "10.0.0.7:8080", lease, notice)?;
    /// # Ok(()) }
    /// ```
    pub fn elect(
        &self,
        key: impl TryInto<Key, Error: Display>,
        label: impl Into<String>,
        lease: Duration,
        notice: Duration,
    ) -> Result<Leadership, Error> {
        let elected = self.client.elect(key, label, lease, notice);
        Ok(Leadership {
            leadership: self.runtime.run(elected)?,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// See [`crate::Client::leader`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// println!("{:?} leads", client.leader("scheduler")?);
    /// # Ok(()) }
    /// ```
    pub fn leader(&self, key: impl TryInto<Key, Error: Display>) -> Result<Option<Holder>, Error> {
        self.runtime.run(self.client.leader(key))
    }

    /// See [`crate::Client::leaders`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let mut leaders = client.leaders("scheduler");
    /// # Ok(()) }
    /// ```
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// println!("held by {:?}", client.holders("order-1")?);
    /// # Ok(()) }
    /// ```
    pub fn holders(&self, key: impl TryInto<Key, Error: Display>) -> Result<Vec<Holder>, Error> {
        self.runtime.run(self.client.holders(key))
    }

    /// See [`crate::Client::watch`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let mut watch = client.watch("order-1");
    /// # Ok(()) }
    /// ```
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Claim, Error, Token, blocking::*};
    /// # fn example(client: Client, claim: Claim) -> Result<(), Error> {
    /// let remaining = client.renew("order-1", Token::new(42), claim, Duration::from_secs(30))?;
    /// # Ok(()) }
    /// ```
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// if client.release("order-1", Token::new(42))? == ReleaseOutcome::NotCurrent {
    ///     println!("that grant had ended before");
    /// }
    /// # Ok(()) }
    /// ```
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Claim, Error, Token, blocking::*};
    /// # fn example(client: Client, token: Token, claim: Claim) -> Result<(), Error> {
    /// let outcome = client.release_claimed("order-1", token, claim)?;
    /// # Ok(()) }
    /// ```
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # fn example(client: ticketing_client::blocking::Client) {
    /// assert!(!client.is_volatile(), "this program needs a cluster");
    /// # }
    /// ```
    pub fn is_volatile(&self) -> bool {
        self.client.is_volatile()
    }

    /// See [`crate::Client::obstacle`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let obstacle = client.obstacle();
    /// # Ok(()) }
    /// ```
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.client.obstacle()
    }

    /// See [`crate::Client::wait_ready`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// client.wait_ready(Duration::from_secs(5))?;
    /// # Ok(()) }
    /// ```
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        self.runtime.run(self.client.wait_ready(timeout))
    }

    /// See [`crate::Client::is_connected`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let health = if client.is_connected() { "ok" } else { "no lock server" };
    /// # Ok(()) }
    /// ```
    pub fn is_connected(&self) -> bool {
        self.client.is_connected()
    }

    /// See [`crate::Client::unlisted_leader`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// if let Some(address) = client.unlisted_leader() {
    ///     eprintln!("add {address} to the addresses");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn unlisted_leader(&self) -> Option<String> {
        self.client.unlisted_leader()
    }

    /// See [`crate::Client::close`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// client.close()?;
    /// # Ok(()) }
    /// ```
    pub fn close(&self) -> Result<(), Error> {
        self.runtime.wait(self.client.close())
    }
}
