//! The subcommands for data directories, backups and recovery.

pub mod directory;
mod facts;
mod new_cluster;
pub mod recover;
pub mod snapshot;
mod stopped_node;
