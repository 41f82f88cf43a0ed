//! The subcommands for data directories, backups and recovery.

pub mod directory;
mod facts;
mod new_cluster;
mod node_settings;
mod owner;
pub mod recover;
pub mod snapshot;
mod stopped_node;
mod token_floor;
