//! The Rust client of Ticketing, a lock service.
//!
//! ```no_run
//! use std::time::Duration;
//! use ticketing_client::ClientBuilder;
//!
//! # async fn example() -> Result<(), ticketing_client::Error> {
//! let client = ClientBuilder::from_env()?.build()?;
//! let budget = Duration::from_secs(10); // The longest step that cannot be cancelled.
//! let request = client
//!     .lock("order-1", budget)
//!     .wait(Duration::from_secs(60))
//!     .retry(); // The wait survives a failover.
//! request.run(async |ticket| {
//!     // The work, with `ticket.token()` as the fencing token of every write.
//! }).await?;
//! # Ok(()) }
//! ```
//!
//! - [`Acquire::run`] and [`Client::with_lock`] renew the lock whatever its lease, and cancel the
//!   work if the lock is lost.
//! - Awaiting the request returns a [`Ticket`] instead. [`Acquire::renew`] keeps that for as long
//!   as the work takes, and [`Ticket::lost`] reports when it is lost.
//! - [`Acquire::shared`] and [`Acquire::permits`] let several holders work at a time.
//! - [`Client::lock_all`] takes several keys without deadlocks.
//! - [`Client::acquire_sticky`] takes a lock that belongs to a name and outlives the process.
//! - [`Client::once`] runs a job on one of several hosts, once for each cron tick, period or id.
//! - [`Client::elect`] elects one of several processes, and [`Client::leaders`] follows it.
//! - [`Client::watch`] follows the holders of a key and their [labels](Acquire::label).
//! - [`Acquire::detailed`] returns an error together with its causes.
//! - [`fencing`] says what a database or an object store must check.
//!
//! Every future of this crate can be dropped at any await point. Dropping [`Acquire::run`] releases
//! its lock, even if the work has started a thread that is still running.
//!
//! # Outcomes
//!
//! [`Client`] checks a call and gives it one deadline. The call is sent to the node that leads, or
//! waits until one is connected.
//!
//! Without [`Acquire::retry`], an acquire is sent a second time only after a definitive refusal. If
//! an outcome is unknown, the client returns [`Error::Indeterminate`] and does not guess.
//!
//! A grant may arrive when no caller waits for it any more: its future was dropped, its deadline
//! has passed, or its connection was lost. The request is then withdrawn in the background, which
//! releases the grant. A dropped [`Ticket`] is released, too. If that fails, the lease ends it,
//! unless the call had [`Acquire::retry`]: then the client keeps trying.
//!
//! # Older servers
//!
//! Each connection negotiates its protocol level. An *old server* offers less than level 4, as a
//! cluster with old data does until its upgrade is complete. The client speaks level 1 to it, and
//! changes to level 4 as soon as that is offered. With an old server:
//!
//! - Renewal, shared and urgent locks, several keys, watches, sticky locks and [`Client::once`]
//!   fail with [`Error::Unsupported`].
//! - [`Client::with_lock`] and [`Acquire::run`] get a plain lease, and cancel their work when it
//!   expires. With an explicit [`renew`](Acquire::renew) they fail as unsupported.
//! - Labels are dropped, and a ticket has no [claim](Ticket::claim) and no [slot](Ticket::slot).
//! - [`Error::Busy`] has no cause and may also mean [`Error::Forbidden`], so it is not retried.
//! - A grant whose reply was lost stays until its lease expires. A call that retries after such a
//!   loss and gets no grant ends with [`Error::Indeterminate`], even if the server reports the lock
//!   as held.
//! - A ticket is released by its token alone. A ticket that is known to be lost is not released,
//!   because a restarted server may have given that token to the next holder.
//!
//! # Waiting
//!
//! The wait is the time limit of the whole call. The request carries what is left of it, rounded up
//! to seconds, and the server sends its timeout 100 ms before that time ends. The timeout may still
//! be in transit at the call's own deadline. So a call waits for one more round trip, at most half
//! a second. In this time it can only learn that the lock was not acquired.
//!
//! - A call that was sent at once ends with [`Error::Timeout`] then.
//! - A call that could be sent only later (there was no connection, or an election) may end before
//!   the server's wait does. It ends with [`Error::Indeterminate`], unless
//!   [`await_answer`](Acquire::await_answer) is set.
//! - A call that no leader accepted ends with [`Error::NoLeader`] or [`Error::NotConnected`].
//!   [`Error::Timeout`] always means that others held the lock.
//! - When a leader crashes, the calls that it has end with [`Error::Indeterminate`]. With
//!   [`retry`](Acquire::retry) they retry on the next leader. The same holds when a connection
//!   dies silently, which the client notices within 8 s.
//!
//! # Features
//!
//! - `tls` (the only default): connections with TLS, through rustls. It uses the provider that the
//!   application has installed, or else ring.
//! - `tls-no-provider`: the same without ring. Choose it if the application uses rustls itself.
//! - `serde`: `Serialize` and `Deserialize` for [`Key`] and [`Token`].
//! - `blocking`: calls for programs without a runtime.
//! - `system-roots`: trusts the certificate authorities of the system. It turns on `tls`.
//! - `testing`: a server in memory, for the tests of programs that use locks.
//! - `tracing`: log events about connections and lost locks, through the crate of that name.

#![cfg_attr(
    not(feature = "tracing"),
    allow(unused_variables, reason = "some are only used in log events")
)]

// docs/internals/LIBRARIES.md explains the design that all the libraries share, and its terms.
// This is what is special in Rust:
//
// - Tasks. The client spawns tasks in the tokio runtime in which it is built: one for each address,
//   configured or followed, one for the dispatcher, one for each ticket that renews, and one for
//   the finish of a run. A call runs in its caller's own task, which may be in another runtime or
//   in none. `blocking` wraps all this in a runtime with one worker thread.
// - Shared state. A session's requests belong to its task alone, and the dispatcher sends it
//   messages. One mutex guards the routes and the dispatcher's queue, one each call's claim, and
//   one each ticket's lease. No mutex is held across an await.
// - Cancellation. A caller cancels by dropping a future, so cleanup is in `Drop`. Dropping an
//   attempt abandons it, dropping a call withdraws its claim, and dropping a grant releases it.
// - Names. A query is a `Repeatable`, and the margin is the `notice`. Inside the crate, `Call` is
//   what the dispatcher carries, which for an acquire is one attempt.

// Each group of modules uses only those above it.

mod clock;
mod error;
mod input;
mod logging;

mod level1;
mod negotiation;

mod call;

mod connection;

mod lease;

mod api;

#[cfg(feature = "blocking")]
pub mod blocking;

#[cfg(feature = "testing")]
pub mod testing;

// What a store must check. Documentation only.
pub mod fencing;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(test)]
mod tests;

pub use api::acquire::{Acquire, DEFAULT_LEASE, DEFAULT_WAIT};
pub use api::client::{ADDRESSES_MAX, Client, ClientBuilder};
pub use api::election::{Elect, Leaders, Leadership};
pub use api::once::{Once, OnceOutcome};
#[doc(hidden)]
pub use api::run::{Begun, RunDecision};
pub use api::sticky::{FOREVER, StickyGrant};
pub use api::ticket::{Run, Ticket};
pub use api::ticket_set::{KEYS_MAX, TicketSet};
pub use api::watch::Watch;
pub use call::request::ReleaseOutcome;
#[cfg(any(test, feature = "__internal-simulation"))]
#[doc(hidden)]
pub use connection::memory::{MemoryFuture, MemoryNetwork, MemoryStream};
#[cfg(feature = "tls-no-provider")]
pub use connection::tls::Tls;
pub use error::{AcquireError, BusyCause, Error, Obstacle};
pub use lease::held::Loss;
pub use wire::{Claim, Holder, Key, KeyError, Label, LabelError, RunOutcome, Token};
