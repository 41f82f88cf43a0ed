//! Whole nodes in one process, and their stores.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bootstrap;
mod cluster;
mod copies;
mod failover;
mod link;
mod log_size;
mod membership;
mod replica;
mod serving;
mod stopping;
mod store_contract;
