//! A client that speaks the protocol and nothing more: one connection to one node, no routing, no
//! second try. What it receives is in the history just as the server sent it.
//!
//! A task matches replies with calls, so answers have exact times, requests can be pipelined, and a
//! reply to no request is found. The session is over when the connection is, or when the node
//! refused: the protocol makes a refusal definitive for the whole session, and the history says so
//! of every acquire that is not answered.

mod level2;
mod replies;
mod session;

pub(crate) use level2::{claim_bytes, claim_in_label};
pub use session::{Connector, SentCall, Session};
