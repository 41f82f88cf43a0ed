//! The client for programs without a runtime: the same client, but its calls block their thread.
//!
//! ```no_run
//! # use std::time::Duration;
//! # fn example() -> Result<(), ticketing_client::Error> {
//! use ticketing_client::blocking::Client;
//!
//! let client = Client::builder().addresses(["127.0.0.1:5225"]).build_blocking()?;
//! let request = client.lock("nightly-report", Duration::from_secs(10)).retry();
//! request.run(|ticket| {
//!     for page in 0..1000 {
//!         if ticket.is_lost() {
//!             break; // `run` reports the loss.
//!         }
//!         // One step of at most 10 s, with `ticket.token()` as the fencing token of its writes.
//!     }
//! })?;
//! # Ok(())
//! # }
//! ```
//!
//! A thread of the client's own serves the connections. Calls work in every thread that may block,
//! also in tokio's `spawn_blocking` and `block_in_place`. Asynchronous code may not block: nothing
//! else could run in its thread meanwhile, perhaps not even the task that holds the lock. A call
//! from there is refused with [`Error::InvalidInput`](crate::Error::InvalidInput).

mod acquire;
mod client;
mod election;
mod runtime;
mod sticky;
mod ticket;
mod ticket_set;
mod watch;

pub use self::acquire::Acquire;
pub use self::client::Client;
pub use self::election::{Elect, Leaders, Leadership};
pub use self::ticket::Ticket;
pub use self::ticket_set::TicketSet;
pub use self::watch::Watch;
