//! Level 4 of the protocol, the last one: attributes, which accompany the requests and replies of
//! [`level3`].
//!
//! A new feature adds a [`name`], and no frame or type. A server refuses a request with an
//! attribute that it does not know, and a client ignores such an attribute in a reply.

mod attributes;
mod envelope;
pub mod name;
mod outcome;
#[cfg(test)]
mod tests;

use crate::level3;

pub use attributes::{ATTRIBUTES_BYTES_MAX, AttributeError, Attributes};
pub use envelope::{Envelope, decode_reply, decode_request, encode_reply, encode_request};
pub use outcome::RunOutcome;

/// The latest time in an attribute, in seconds from 1970: the end of the year 9999.
pub const TIME_MAX: u64 = 253_402_300_799;

/// The maximum of [`name::GRACE`].
pub const GRACE_SECONDS_MAX: u32 = level3::STICKY_SECONDS_MAX;

/// The default of [`name::GRACE`].
pub const GRACE_SECONDS_DEFAULT: u32 = 300;

/// The maximum of [`name::MAX_ATTEMPTS`].
pub const ATTEMPTS_MAX: u16 = 1_000;

/// The maximum length of [`name::REASON`].
pub const REASON_BYTES_MAX: usize = 32;

/// A level of the protocol. Each includes those below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Level {
    /// Acquire and release.
    #[default]
    One = 1,
    /// Claims, renewal, labels, watches and shared locks.
    Two = 2,
    /// Pings, sticky grants and runs.
    Three = 3,
    /// Attributes.
    Four = 4,
}

impl Level {
    /// Returns the level whose requests and replies this one uses.
    fn of_frames(self) -> level3::Level {
        match self {
            Self::One => level3::Level::One,
            Self::Two => level3::Level::Two,
            Self::Three | Self::Four => level3::Level::Three,
        }
    }
}

impl From<level3::Level> for Level {
    fn from(level: level3::Level) -> Self {
        match level {
            level3::Level::One => Self::One,
            level3::Level::Two => Self::Two,
            level3::Level::Three => Self::Three,
        }
    }
}
