//! Everything that exists only for servers at protocol level 1.

pub(crate) mod negotiation;
pub(crate) mod semaphore;
