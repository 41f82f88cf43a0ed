//! How a node starts, is watched, and stops.
//!
//! | module | has |
//! |---|---|
//! | [`thread`] | the thread that the node runs on, and its orderly stop |
//! | [`assembly`] | how the node is put together |
//! | [`running`] | the reasons for which a running node must stop |

pub(crate) mod assembly;
pub(crate) mod running;
pub(crate) mod thread;
