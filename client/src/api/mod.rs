//! What users call. The crate root re-exports it.

pub(crate) mod acquire;
pub(crate) mod client;
pub(crate) mod election;
pub(crate) mod environment;
pub(crate) mod ticket;
pub(crate) mod ticket_set;
pub(crate) mod watch;
