//! How a node starts, is watched, and stops.
//!
//! | module | has |
//! |---|---|
//! | [`thread`] | the thread that the node runs on, and its orderly stop |
//! | [`standby`] | how that thread writes the log, and is replaced when the disk blocks it |
//! | [`assembly`] | how the node is put together |
//! | [`running`] | the reasons for which a running node must stop |

pub(crate) mod assembly;
pub(crate) mod running;
mod standby;
pub(crate) mod thread;
