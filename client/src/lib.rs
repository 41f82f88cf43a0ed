//! The Rust client of Ticketing, a lock service.
//!
//! ```no_run
//! use std::time::Duration;
//! use ticketing_client::Client;
//!
//! # async fn example() -> Result<(), ticketing_client::Error> {
//! let client = Client::builder().addresses(["127.0.0.1:5225"]).token("secret").build()?;
//! let budget = Duration::from_secs(10); // The longest time that the work can take.
//! let ticket = client
//!     .lock("order-1", budget)
//!     .wait(Duration::from_secs(5))
//!     .lease(Duration::from_secs(30))
//!     .await?;
//! // The work, with `ticket.token()` as the fencing token of every write.
//! ticket.release().await?;
//! # Ok(()) }
//! ```
//!
//! - [`Client::with_lock`] does the same in one call, and cancels the work when the lock is lost.
//! - [`Acquire::renew`] keeps a lock for as long as the work takes, and [`Ticket::lost`] reports
//!   when it is lost.
//! - [`Acquire::shared`] and [`Acquire::permits`] let several holders work at a time.
//! - [`Client::lock_all`] takes several keys without deadlocks.
//! - [`Client::elect`] elects one of several processes, and [`Client::leaders`] follows it.
//! - [`Client::watch`] follows the holders of a key and their [labels](Acquire::label).
//! - [`fencing`] says what a database or an object store must check.
//!
//! Every future of this crate can be dropped at any await point.
//!
//! # The way of a call
//!
//! [`Client`] checks a call and gives it one deadline. The dispatcher passes it to the connection
//! of the node that leads, or queues it until there is one. That connection's session writes it
//! together with others and finds the answer to it.
//!
//! A call is never in two places, and an acquire is sent a second time only after a definitive
//! refusal. That is what the client is for. If an outcome is unknown, the client says so
//! ([`Error::Indeterminate`]) and does not guess.
//!
//! A grant may arrive when no caller waits for it any more: its future was dropped, or its time was
//! over, or its connection was lost. The request is then withdrawn in the background, which
//! releases the grant. A dropped [`Ticket`] is released, too. If that fails, the lease ends it.
//!
//! # Older servers
//!
//! Each connection negotiates its protocol level. At level 1, which a cluster speaks until its
//! upgrade is complete, renewal, shared locks, several keys and watches fail with
//! [`Error::Unsupported`], labels are dropped, and a grant whose reply was lost stays until its
//! lease expires.
//!
//! # Waiting
//!
//! The wait is the time limit of the whole call. The server is told what is left of it, rounded up
//! to seconds, and answers 100 ms before the end of that time that the wait is over. This answer
//! may still be on its way when the call's own time is over. So a call waits for one round trip
//! more, at most half a second. In this time it can only learn that the lock was not acquired.
//!
//! - A call that was sent at once ends with [`Error::Timeout`] then.
//! - A call that could be sent only later (there was no connection, or an election) may end before
//!   the server's wait does. It ends with [`Error::Indeterminate`], unless
//!   [`await_answer`](Acquire::await_answer) is set.
//! - A call that no server which leads took ends with [`Error::NoLeader`] or
//!   [`Error::NotConnected`]. [`Error::Timeout`] always means that others held the lock.
//! - When a leader crashes, the calls that it has end with [`Error::Indeterminate`]. With
//!   [`ask_again`](Acquire::ask_again) they retry on the next leader.
//!
//! # Features
//!
//! - `tls` (the only default): connections with TLS, through rustls.
//! - `serde`: `Serialize` and `Deserialize` for [`Key`] and [`Token`].
//! - `blocking`: calls for programs without a runtime.
//! - `system-roots`: trusts the certificate authorities of the system.
//! - `testing`: a server in memory, for the tests of programs that use locks.
//! - `tracing`: log events about connections, through the crate of that name.

#![cfg_attr(
    not(feature = "tracing"),
    allow(unused_variables, reason = "some are only used in log events")
)]

// The modules are grouped in the order of their dependencies: each uses its own group and those
// above it. There is no circle.

// Errors, time and log events.
mod clock;
mod error;
mod logging;

// From an address to an authenticated connection.
mod dial;
mod happy_eyeballs;
#[cfg(any(test, feature = "simulation"))]
mod memory;
#[cfg(feature = "tls")]
mod tls;

// The calls on their way, the queue of those without a connection, and the limits on their number.
mod call;
mod call_queue;
mod claim;
mod limits;

// What callers and connections share: the dispatcher, which knows the route to the leader.
mod dispatcher;
mod handles;
mod lifecycle;
mod routes;

// One connection: the states of an acquire, the unanswered requests, their I/O, the next
// connection.
mod acquire_state;
mod pending;
mod reconnect;
mod session;

// One call's attempts, and the lease that it gets.
mod attempts;
mod lease;
mod renewal;
mod watch;

// What users call.
mod acquire;
#[cfg(feature = "blocking")]
pub mod blocking;
mod client;
mod environment;
mod leadership;
mod semaphore;
mod ticket;
mod tickets;

// A server in memory for users' tests.
#[cfg(feature = "testing")]
pub mod testing;

// The API of the first release.
mod deprecated;

// What a store must check. Documentation only.
pub mod fencing;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(test)]
mod tests;

pub use acquire::{Acquire, DEFAULT_LEASE, DEFAULT_WAIT};
pub use call::ReleaseOutcome;
pub use client::{ADDRESSES_MAX, Client, ClientBuilder};
#[doc(hidden)]
#[allow(deprecated)]
pub use deprecated::{Broker, BrokerAcquire, Builder};
pub use error::{BusyCause, Error};
pub use leadership::{Leaders, Leadership};
pub use lease::Loss;
#[cfg(any(test, feature = "simulation"))]
#[doc(hidden)]
pub use memory::{MemoryFuture, MemoryNetwork, MemoryStream};
pub use semaphore::PERMITS_MAX;
pub use ticket::Ticket;
pub use tickets::{KEYS_MAX, Tickets};
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use watch::Watch;
pub use wire::level2::{Claim, Holder, Label};
pub use wire::{Key, KeyError, Token};
