//! Confirms with the other nodes that this node's data directory is not an old copy, and answers
//! the same question for them. [`incarnation`](crate::incarnation) explains why that works.
//!
//! One task works in rounds ([`rounds`]). A round shows all that this node knows to all others at
//! once; each of them verifies a new incarnation at this node's address, stores it ([`store`]) and
//! answers with all that it knows. A start takes two rounds, and then there is one every three
//! seconds. Until the start is confirmed Raft runs but neither sends nor receives: it would be
//! silent for longer anyway, until its first election or until a leader has dialled.

pub(crate) mod rounds;
pub(crate) mod store;
