//! Small parts that several crates need, each written once.
//!
//! `codec`, `condition`, `format_version` and `metrics` are plain data. Everything else needs an
//! operating system or tokio and is behind the feature `system`, so that the pure `engine` can use
//! the former alone.

#[cfg(feature = "system")]
pub mod accept;
#[cfg(feature = "system")]
pub mod admission;
#[cfg(feature = "system")]
pub mod clock;
pub mod codec;
pub mod condition;
pub mod format_version;
pub mod large_buffer;
#[cfg(feature = "system")]
pub mod log_limiter;
#[cfg(feature = "system")]
pub mod machine;
pub mod metrics;
#[cfg(feature = "system")]
pub mod net;
#[cfg(feature = "system")]
pub mod reloadable;
#[cfg(feature = "system")]
pub mod secret;
pub mod task;
#[cfg(feature = "system")]
pub mod timer;
#[cfg(feature = "system")]
pub mod tls;
