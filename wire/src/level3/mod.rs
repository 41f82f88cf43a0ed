//! Level 3 of the protocol: waiters that show that they are alive, sticky grants, and jobs that run
//! once.
//!
//! The types here cover all levels, and those of [`level2`] convert into them. They
//! are separate because programs match on the enums of level 2, which therefore cannot grow. What
//! has not changed is re-exported, so a program needs only this module.
//!
//! A session that has sent a [`Request::Ping`] repeats it every [`PING_INTERVAL`] while it has an
//! unanswered acquire. After [`SILENCE_MAX`] without a byte, the server drops its queued acquires
//! with [`Cause::Silent`].

mod holders;
mod reply;
mod request;
mod stick_form;
mod sticky;
#[cfg(test)]
mod tests;
mod types;

use std::time::Duration;

use crate::level2;

pub use crate::level2::{
    Acquire, CLAIM_BYTES, Claim, Decode, FRAME_BYTES_MAX, HELLO_KEY, HOLDERS_MAX, Holder,
    LABEL_BYTES_MAX, Label, LabelError, Limit, LimitError, REPLY_BYTES_MAX, Reason, Renew, Version,
    Watch, Withdraw,
};
pub use holders::Holders;
pub use reply::{Cause, Reply, decode_reply, encode_holders_head, encode_reply};
pub use request::{Request, decode_request, encode_request};
pub use stick_form::StickForm;
pub use sticky::{Named, Run, Stick, Unstick};
pub use types::{
    HOLDER_NAME_BYTES_MAX, HolderName, HolderNameError, RECORD_HOLDER, RunKey, RunKeyError,
    RunStep, STICKY_GRANTS_MAX, STICKY_SECONDS_MAX, StickyLease, StickyLeaseError,
};

/// The time between two pings of a session that has an unanswered acquire.
pub const PING_INTERVAL: Duration = Duration::from_millis(500);

/// The silence after which a session that has sent a ping loses its queued acquires.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A level of the protocol. Each includes those below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Acquire and release.
    #[default]
    One = 1,
    /// Claims, renewal, labels, watches and shared locks.
    Two = 2,
    /// Pings, sticky grants and runs.
    Three = 3,
}

impl From<level2::Level> for Level {
    fn from(level: level2::Level) -> Self {
        match level {
            level2::Level::One => Self::One,
            level2::Level::Two => Self::Two,
        }
    }
}
