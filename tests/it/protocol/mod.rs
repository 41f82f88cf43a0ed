//! PROTOCOL.md, row by row.
//!
//! What does not depend on who leads is a function of an address, and is tried on a single
//! server, on a leader and on a follower. Locks are tried on a single server and on a leader.
//!
//! The time limits of the handshake and of a frame are tested in `server/src/sessions/tests`, on a
//! paused clock.

mod handshake;
mod leader;
mod level_2;
mod level_4;
mod limits;
mod locks;
mod malformed;
mod tls;
