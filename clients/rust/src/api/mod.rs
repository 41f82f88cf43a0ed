//! The public API, which the crate root re-exports.

pub(crate) mod acquire;
pub(crate) mod client;
mod dry_run;
pub(crate) mod election;
pub(crate) mod environment;
pub(crate) mod once;
pub(crate) mod run;
pub(crate) mod run_log;
pub(crate) mod schedule;
pub(crate) mod sticky;
pub(crate) mod ticket;
pub(crate) mod ticket_set;
pub(crate) mod watch;
