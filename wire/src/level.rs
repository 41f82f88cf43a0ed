//! The levels of the protocol.
//!
//! A session starts at level 1. [`Request::Hello`](crate::Request::Hello) asks for more, and
//! [`Reply::Level`](crate::Reply::Level) reports what the server offers. The frames of a level
//! keep their bytes and their limit at all higher levels.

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
    /// Attributes. It is the last level: a new feature adds a [name](crate::name).
    Four = 4,
}
