//! The subcommands that run nodes, and show or change a cluster.

pub mod bootstrap;
mod bootstrap_marker;
pub mod config;
pub mod dev;
pub mod health;
pub mod init;
pub mod leader;
pub mod members;
mod own_node;
pub mod serve;
pub mod status;
pub mod top;
