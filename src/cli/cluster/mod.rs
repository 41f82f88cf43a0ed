//! The subcommands that run nodes, and show or change a cluster.

pub mod config;
pub mod dev;
pub mod health;
pub mod init;
pub mod leader;
pub mod members;
pub mod serve;
pub mod status;
pub mod top;
