//! Tests whether a client or a server, in any language, follows `docs/reference/PROTOCOL.md`.
//!
//! Most bugs in a lock client show only at rare moments, such as a change of leader, a late grant
//! or a lost reply. Against real servers those moments depend on chance. So this crate plays the
//! other side of the connection from a script, and produces one such moment in each test case.
//!
//! - [`client`] tests a client. It starts the client as a process, and acts as the nodes of a
//!   cluster. In every case it also checks the general rules, for example that the client never
//!   assumes a longer lease than it was granted.
//! - [`server`] tests a server, by acting as its clients. In every case it also checks that tokens
//!   increase, that no lock has too many holders, and that no lease ends early.
//! - [`result`] is the result of one case. It includes everything that happened, so that a failure
//!   can be understood from the report.
//!
//! The cases are data: lists of steps, which `client` and `server` each run with their own
//! interpreter. Users run them with `ticketing conformance`, which `docs/reference/CONFORMANCE.md`
//! describes.

pub mod client;
mod clock;
mod frames;
pub mod result;
pub mod server;
