//! The subcommands that take, release and show locks.

pub mod acquire;
mod claim_file;
mod durations;
mod forced_release;
pub mod history;
mod holder;
pub mod inspect;
pub mod jobs;
pub mod list;
#[cfg(target_os = "linux")]
pub mod lock;
#[cfg(not(target_os = "linux"))]
#[path = "lock_refusal.rs"]
pub mod lock;
mod lock_request;
mod names;
#[cfg(target_os = "linux")]
pub mod once;
#[cfg(not(target_os = "linux"))]
#[path = "once_refusal.rs"]
pub mod once;
mod outage;
pub mod release;
pub mod renew;
pub mod watch;
