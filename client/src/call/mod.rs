//! One call from start to end.
//!
//! A call draws a [`claim`] and makes [`attempts`] under it. Each attempt travels as a [`request`],
//! waits for its reply among the [`pending`] acquires of a connection, and changes as the table in
//! [`state`] prescribes. A call that ends without a ticket withdraws its claim.

pub(crate) mod attempts;
pub(crate) mod claim;
pub(crate) mod limits;
pub(crate) mod pending;
pub(crate) mod request;
pub(crate) mod state;
