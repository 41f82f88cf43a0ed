//! Handles a disk that fills up, corrupts data, slows down or fails.
//!
//! | module | has |
//! |---|---|
//! | [`log_size`] | when a snapshot is made, and what is purged behind it |
//! | [`scrub`] | how a running node finds and repairs corrupt files |
//! | [`rebuild`] | when a node that starts with corrupt data may rebuild from its peers |
//! | [`step_down`] | when a slow or stalled leader transfers leadership |

pub(crate) mod log_size;
pub(crate) mod rebuild;
pub(crate) mod scrub;
pub(crate) mod step_down;
