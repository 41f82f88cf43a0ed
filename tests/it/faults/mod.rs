//! Processes that die, pause, restart and lose their disks; clients that flood and vanish.

pub(crate) mod client;
mod copies;
mod crash;
mod diverged;
pub(crate) mod flood;
mod large_packets;
mod memory;
mod open_files;
mod pause;
mod queues;
pub(crate) mod restart;
mod silence;
pub(crate) mod wiped;
