//! Checks clients and servers of any language against docs/reference/PROTOCOL.md.
//!
//! [`client`] plays the servers to a client, [`server`] a client to a server. In both the cases are
//! data, and a result has all that happened in its case. docs/reference/CONFORMANCE.md is for their
//! users.

pub mod client;
mod clock;
mod frames;
pub mod result;
pub mod server;
