//! The client for programs without a runtime: the same client, but its calls block their thread.
//!
//! ```no_run
//! # use std::time::Duration;
//! # fn example() -> Result<(), ticketing_client::Error> {
//! use ticketing_client::blocking::Client;
//!
//! let client = Client::builder().addresses(["127.0.0.1:5225"]).build_blocking()?;
//! let ticket = client
//!     .lock("nightly-report", Duration::from_secs(20))
//!     .lease(Duration::from_secs(60))
//!     .acquire()?;
//! // The work, with `ticket.token()` as the fencing token of every write.
//! let outcome = ticket.release()?;
//! client.close()?;
//! # let _ = outcome;
//! # Ok(())
//! # }
//! ```
//!
//! A thread of the client's own serves the connections. Calls work in every thread that may block,
//! also in tokio's `spawn_blocking` and `block_in_place`. Asynchronous code may not block: nothing
//! else could run in its thread meanwhile, perhaps not even the task that holds the lock. A call
//! from there is refused with [`Error::InvalidInput`].

use std::fmt::Display;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::runtime::{self, Runtime};
use tokio::task::consume_budget;
use wire::level2::{Claim, Holder};
use wire::{Key, Token};

use crate::acquire::{release_after_work, release_all_after_work};
use crate::{BusyCause, ClientBuilder, Error, Loss, ReleaseOutcome};

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::blocking::Broker;

/// The runtime that the client's clones and its tickets share.
#[derive(Debug)]
struct SharedRuntime(Option<Runtime>);

impl SharedRuntime {
    fn run<T>(&self, future: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let runtime = self.0.as_ref().expect("only its drop takes the runtime");
        if is_asynchronous() {
            return Err(Error::InvalidInput(
                "the blocking client is called by asynchronous code".into(),
            ));
        }
        runtime.block_on(future)
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        self.run(async { Ok(future.await) })
    }
}

/// Returns whether the caller is asynchronous code of tokio.
///
/// A thread that may block can have a current runtime, too. But only asynchronous code has a budget
/// (<https://docs.rs/tokio/latest/tokio/task/coop>): after a number of operations in one go, tokio
/// makes it yield. So this uses the budget up. A refused caller loses nothing else by it.
fn is_asynchronous() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let mut has_to_yield = || pin!(consume_budget()).poll(&mut context).is_pending();
    // tokio counts the budget in a byte.
    runtime::Handle::try_current().is_ok() && (0..=u8::MAX).any(|_| has_to_yield())
}

impl Drop for SharedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // A drop in asynchronous code must not block, so this does not wait for the thread.
            runtime.shutdown_background();
        }
    }
}

/// A client of one server or cluster, see [`crate::Client`]. When the last clone and the last
/// ticket are dropped, its thread ends at once. If releases may be under way in the background,
/// call [`Client::close`] before.
#[derive(Clone, Debug)]
pub struct Client {
    client: crate::Client,
    runtime: Arc<SharedRuntime>,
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

    /// See [`crate::Client::semaphore`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let permit = client.semaphore("exports", 4, Duration::from_secs(10)).acquire()?;
    /// println!("exporting as {}", permit.key());
    /// # Ok(()) }
    /// ```
    pub fn semaphore(
        &self,
        name: impl TryInto<Key, Error: Display>,
        permits: usize,
        budget: Duration,
    ) -> Acquire {
        Acquire {
            request: self.client.semaphore(name, permits, budget),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`crate::Client::campaign`]. [`Client::close`] in another thread ends the wait.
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
    /// # fn schedule_one_job(_: Token) {}
    /// let (lease, notice) = (Duration::from_secs(60), Duration::from_secs(5));
    /// loop {
    ///     let leadership = client.campaign("scheduler", lease, notice)?;
    ///     while !leadership.is_lost() {
    ///         schedule_one_job(leadership.token()); // Takes less than the notice.
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn campaign(
        &self,
        key: impl TryInto<Key, Error: Display>,
        lease: Duration,
        notice: Duration,
    ) -> Result<Leadership, Error> {
        Ok(Leadership {
            leadership: self.runtime.run(self.client.campaign(key, lease, notice))?,
            runtime: Arc::clone(&self.runtime),
        })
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
    ) -> Acquire<crate::Tickets> {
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

    /// See [`crate::Client::busy_cause`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let cause = client.busy_cause();
    /// # Ok(()) }
    /// ```
    pub fn busy_cause(&self) -> Option<BusyCause> {
        self.client.busy_cause()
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

/// A request for a lock, see [`crate::Acquire`].
#[derive(Debug)]
#[must_use = "nothing is sent before `acquire` or `run` is called"]
pub struct Acquire<Held = crate::Ticket> {
    request: crate::Acquire<Held>,
    runtime: Arc<SharedRuntime>,
}

// Not derived, which would require `Held: Clone`.
impl<Held> Clone for Acquire<Held> {
    fn clone(&self) -> Self {
        Self {
            request: self.request.clone(),
            runtime: Arc::clone(&self.runtime),
        }
    }
}

impl<Held> Acquire<Held> {
    /// See [`crate::Acquire::wait`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.wait(Duration::from_secs(60)).acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn wait(mut self, wait: Duration) -> Self {
        self.request = self.request.wait(wait);
        self
    }

    /// See [`crate::Acquire::lease`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.lease(Duration::from_secs(15)).acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn lease(mut self, lease: Duration) -> Self {
        self.request = self.request.lease(lease);
        self
    }

    /// See [`crate::Acquire::await_answer`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.await_answer().acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn await_answer(mut self) -> Self {
        self.request = self.request.await_answer();
        self
    }

    /// See [`crate::Acquire::ask_again`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.ask_again(|| eprintln!("asking the next leader")).acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn ask_again(mut self, notice: fn()) -> Self {
        self.request = self.request.ask_again(notice);
        self
    }

    /// See [`crate::Acquire::wait_forever`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.wait_forever().acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn wait_forever(mut self) -> Self {
        self.request = self.request.wait_forever();
        self
    }

    /// See [`crate::Acquire::label`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.label("worker-3").acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.request = self.request.label(label);
        self
    }

    /// See [`crate::Acquire::renew`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.renew().acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn renew(mut self) -> Self {
        self.request = self.request.renew();
        self
    }

    /// See [`crate::Acquire::max_hold`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.max_hold(Duration::from_secs(3600)).acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.request = self.request.max_hold(max_hold);
        self
    }

    /// See [`crate::Acquire::shared`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.shared().acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn shared(mut self) -> Self {
        self.request = self.request.shared();
        self
    }

    /// See [`crate::Acquire::permits`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.permits(4).acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn permits(mut self, permits: usize) -> Self {
        self.request = self.request.permits(permits);
        self
    }
}

impl Acquire {
    /// Sends the request and waits for the lock.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let ticket = request.acquire()?;
    /// # Ok(()) }
    /// ```
    pub fn acquire(self) -> Result<Ticket, Error> {
        Ok(Ticket {
            ticket: self.runtime.run(self.request.into_future())?,
            runtime: self.runtime,
        })
    }

    /// Asks for the lock, does `work` under it, and releases it. A thread can't be cancelled, so
    /// long work must itself stop before [`remaining`](crate::Ticket::remaining) is zero.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire::run`], except [`Error::LeaseOver`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock("order-1", Duration::from_secs(10));
    /// let receipt = request.run(|ticket| format!("paid under {}", ticket.token()))?;
    /// # Ok(()) }
    /// ```
    pub fn run<T>(self, work: impl FnOnce(&Ticket) -> T) -> Result<T, Error> {
        let held = self.acquire()?;
        let done = work(&held);
        held.runtime.run(release_after_work(held.ticket))?;
        Ok(done)
    }
}

impl Acquire<crate::Tickets> {
    /// Sends the request and waits for all locks.
    ///
    /// # Errors
    ///
    /// Those of [`crate::Acquire`].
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
    pub fn acquire(self) -> Result<Tickets, Error> {
        Ok(Tickets {
            tickets: self.runtime.run(self.request.into_future())?,
            runtime: self.runtime,
        })
    }

    /// Asks for all locks, does `work` under them, and releases them.
    ///
    /// # Errors
    ///
    /// Those of [`Acquire::run`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(client: Client) -> Result<(), Error> {
    /// let request = client.lock_all(["account-1", "account-2"], Duration::from_secs(10));
    /// request.run(|tickets| println!("moving money under {tickets:?}"))?;
    /// # Ok(()) }
    /// ```
    pub fn run<T>(self, work: impl FnOnce(&Tickets) -> T) -> Result<T, Error> {
        let held = self.acquire()?;
        let done = work(&held);
        held.runtime.run(release_all_after_work(held.tickets))?;
        Ok(done)
    }
}

/// A lock that this client holds. It has the functions of [`crate::Ticket`], too.
#[derive(Debug)]
#[must_use = "dropping a ticket releases the lock"]
pub struct Ticket {
    ticket: crate::Ticket,
    runtime: Arc<SharedRuntime>,
}

impl Ticket {
    /// Blocks until the lease is over, see [`crate::Ticket::lease_over`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(ticket: Ticket) -> Result<(), Error> {
    /// # let mut worker = std::process::Command::new("work").spawn()?;
    /// ticket.lease_over()?;
    /// worker.kill()?;
    /// # Ok(()) }
    /// ```
    pub fn lease_over(&self) -> Result<(), Error> {
        self.runtime.wait(self.ticket.lease_over())
    }

    /// Blocks until a lock is lost, see [`crate::Ticket::lost`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(ticket: Ticket) -> Result<(), Error> {
    /// eprintln!("stopping: {}", ticket.lost()?);
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> Result<Loss, Error> {
        self.runtime.wait(self.ticket.lost())
    }

    /// See [`crate::Ticket::renew`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(ticket: Ticket) -> Result<(), Error> {
    /// let remaining = ticket.renew()?;
    /// # Ok(()) }
    /// ```
    pub fn renew(&self) -> Result<Duration, Error> {
        self.runtime.run(self.ticket.renew())
    }

    /// Blocks until the next renewal, see [`crate::Ticket::renewed`].
    ///
    /// # Errors
    ///
    /// [`Error::LockLost`] if a lock is lost first, and [`Error::InvalidInput`] if this is called
    /// by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(ticket: Ticket) -> Result<(), Error> {
    /// ticket.renewed()?;
    /// # Ok(()) }
    /// ```
    pub fn renewed(&self) -> Result<(), Error> {
        self.runtime
            .run(unless_lost(self.ticket.renewed(), self.ticket.lost()))
    }

    /// See [`crate::Ticket::release`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(ticket: Ticket) -> Result<(), Error> {
    /// if ticket.release()? == ReleaseOutcome::NotCurrent {
    ///     eprintln!("the lock was lost before its release");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn release(self) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.ticket.release())
    }

    /// See [`crate::Ticket::detach`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(ticket: Ticket) -> Result<(), Error> {
    /// println!("ticketing release order-1 {}", ticket.detach());
    /// # Ok(()) }
    /// ```
    pub fn detach(self) -> Token {
        self.ticket.detach()
    }
}

impl Deref for Ticket {
    type Target = crate::Ticket;

    fn deref(&self) -> &crate::Ticket {
        &self.ticket
    }
}

/// Several locks that this client holds. It has the functions of [`crate::Tickets`], too.
#[derive(Debug)]
#[must_use = "dropping the tickets releases the locks"]
pub struct Tickets {
    tickets: crate::Tickets,
    runtime: Arc<SharedRuntime>,
}

impl Tickets {
    /// Blocks until a lock is lost, see [`crate::Tickets::lost`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(tickets: Tickets) -> Result<(), Error> {
    /// eprintln!("stopping: {}", tickets.lost()?);
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> Result<Loss, Error> {
        self.runtime.wait(self.tickets.lost())
    }

    /// See [`crate::Tickets::renew`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(tickets: Tickets) -> Result<(), Error> {
    /// let remaining = tickets.renew()?;
    /// # Ok(()) }
    /// ```
    pub fn renew(&self) -> Result<Duration, Error> {
        self.runtime.run(self.tickets.renew())
    }

    /// Blocks until the next renewal, see [`crate::Tickets::renewed`].
    ///
    /// # Errors
    ///
    /// [`Error::LockLost`] if a lock is lost first, and [`Error::InvalidInput`] if this is called
    /// by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(tickets: Tickets) -> Result<(), Error> {
    /// tickets.renewed()?;
    /// # Ok(()) }
    /// ```
    pub fn renewed(&self) -> Result<(), Error> {
        self.runtime
            .run(unless_lost(self.tickets.renewed(), self.tickets.lost()))
    }

    /// See [`crate::Tickets::release`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(tickets: Tickets) -> Result<(), Error> {
    /// let outcome = tickets.release()?;
    /// # Ok(()) }
    /// ```
    pub fn release(self) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.tickets.release())
    }

    /// See [`crate::Tickets::detach`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(tickets: Tickets) -> Result<(), Error> {
    /// let tokens = tickets.detach();
    /// # Ok(()) }
    /// ```
    pub fn detach(self) -> Vec<(Key, Token)> {
        self.tickets.detach()
    }
}

impl Deref for Tickets {
    type Target = crate::Tickets;

    fn deref(&self) -> &crate::Tickets {
        &self.tickets
    }
}

/// Awaits a renewal. A thread cannot be cancelled, so it must not wait for one that never comes.
async fn unless_lost(
    renewed: impl Future<Output = ()>,
    lost: impl Future<Output = Loss>,
) -> Result<(), Error> {
    tokio::select! {
        biased;
        _ = lost => Err(Error::LockLost),
        () = renewed => Ok(()),
    }
}

/// The right to lead. It has the functions of [`crate::Leadership`], too.
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leadership {
    leadership: crate::Leadership,
    runtime: Arc<SharedRuntime>,
}

impl Leadership {
    /// Blocks until the leader must stop, see [`crate::Leadership::lost`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`] if this is called by asynchronous code.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(leadership: Leadership) -> Result<(), Error> {
    /// let mut scheduler = std::process::Command::new("scheduler").spawn()?;
    /// leadership.lost()?;
    /// scheduler.kill()?;
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> Result<(), Error> {
        self.runtime.wait(self.leadership.lost())
    }

    /// See [`crate::Leadership::resign`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, ReleaseOutcome, Token, blocking::*};
    /// # fn example(leadership: Leadership) -> Result<(), Error> {
    /// leadership.resign()?;
    /// # Ok(()) }
    /// ```
    pub fn resign(self) -> Result<ReleaseOutcome, Error> {
        self.runtime.run(self.leadership.resign())
    }
}

impl Deref for Leadership {
    type Target = crate::Leadership;

    fn deref(&self) -> &crate::Leadership {
        &self.leadership
    }
}

/// See [`crate::Watch`]. [`Client::close`] in another thread ends a wait.
#[derive(Debug)]
#[must_use = "nothing is sent before `next` is called"]
pub struct Watch {
    watch: crate::Watch,
    runtime: Arc<SharedRuntime>,
}

impl Watch {
    /// See [`crate::Watch::next`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(mut watch: Watch) -> Result<(), Error> {
    /// println!("{:?}", watch.next()?);
    /// # Ok(()) }
    /// ```
    #[allow(
        clippy::should_implement_trait,
        reason = "it never ends, and an error is no item"
    )]
    pub fn next(&mut self) -> Result<Vec<Holder>, Error> {
        self.runtime.run(self.watch.next())
    }
}

/// See [`crate::Leaders`]. [`Client::close`] in another thread ends a wait.
#[derive(Debug)]
#[must_use = "nothing is sent before `next` is called"]
pub struct Leaders {
    leaders: crate::Leaders,
    runtime: Arc<SharedRuntime>,
}

impl Leaders {
    /// See [`crate::Leaders::next`].
    ///
    /// # Errors
    ///
    /// Those of the asynchronous function.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::{Error, blocking::*};
    /// # fn example(mut leaders: Leaders) -> Result<(), Error> {
    /// println!("{:?}", leaders.next()?);
    /// # Ok(()) }
    /// ```
    #[allow(
        clippy::should_implement_trait,
        reason = "it never ends, and an error is no item"
    )]
    pub fn next(&mut self) -> Result<Option<Holder>, Error> {
        self.runtime.run(self.leaders.next())
    }
}
