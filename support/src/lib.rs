//! Small utilities that several crates share.
//!
//! The modules in this first table do no I/O and read no clock, so the deterministic `engine` crate
//! can use them:
//!
//! | module | purpose |
//! |---|---|
//! | [`codec`] | the binary encoding of log entries, stored values and peer messages, with a size limit on every decode |
//! | [`format_version`] | the single version number of those formats |
//! | [`metrics`] | counters and histograms, as plain values without a registry |
//! | [`condition`] | tracks a lasting problem, so that it is logged once when it starts and once when it ends |
//! | [`large_buffer`] | buffers whose memory returns to the operating system when they are dropped |
//! | [`task`] | boxes a future before it is spawned, so that tokio's task code is not compiled again for each type of future |
//!
//! The rest need the operating system or tokio. They are behind the feature `system`, which
//! `engine` does not enable:
//!
//! | module | purpose |
//! |---|---|
//! | `clock` | the monotonic clock that measures leases |
//! | `timer` | a cheap timer for deadlines that move with every request |
//! | `accept`, `admission` | accept connections despite errors; decide which unauthenticated ones to keep during a flood |
//! | `log_limiter` | limits the log lines that clients and peers can cause |
//! | `secret`, `reloadable`, `tls` | keep secrets out of logs; replace a value while the server runs; choose the TLS provider |
//! | `machine`, `net` | threads, blocking work and TCP, in a form that a simulation can replace |
//!
//! `machine` and `net` let `tests/simulation` run a whole cluster deterministically on one thread.
//! Code that runs in that simulation must use them instead of tokio's sockets and blocking pool.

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
