//! Tests whose result is a time. Each has the machine for itself: see
//! [`gate`](crate::harness::gate). That cannot keep other programs away, so all are marked as
//! heavy, and `cargo test` leaves them out.

mod admission;
mod bad_clients;
mod commands;
mod crowd;
mod failover;
mod leases;
mod restart;
mod slow_disks;
mod truth;
