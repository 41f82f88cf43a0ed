//! Everything that exists only for servers at protocol level 1.
//!
//! The rest of the client makes every acquire under a claim. Each connection has an [`Adapter`],
//! which negotiates the level and, for an old server, strips the claim from the frame. Such an
//! *unclaimed* acquire cannot be replaced or withdrawn, and its grant cannot be renewed.

mod adapter;
mod negotiation;
pub(crate) mod semaphore;

pub(crate) use self::adapter::{Adapter, LegacySettings, Placement};
