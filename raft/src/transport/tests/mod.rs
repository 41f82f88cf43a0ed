//! The transport over real sockets on loopback.
//!
//! `nodes` starts servers and nodes with a real Raft; `scripted` plays one side of a connection as
//! the test says.

mod append_streams;
mod clock;
mod cluster;
mod connections;
mod elections;
mod formats;
mod nodes;
mod scripted;
mod server;
mod slow_disks;
mod snapshots;
mod tls;
