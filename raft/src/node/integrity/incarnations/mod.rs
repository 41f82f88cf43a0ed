//! Confirms with the other nodes that this one's data directory is no old copy, and answers them.
//! The argument is in [`incarnation`](crate::incarnation).
//!
//! One task works in rounds ([`rounds`]). A round shows all that this node knows to all others at
//! once; each of them verifies a new incarnation at this node's address, stores it ([`store`]) and
//! answers with all that it knows. A start takes two rounds, and then there is one every three
//! seconds. Until the start is confirmed Raft runs but neither sends nor receives: it would be
//! silent for longer anyway, until its first election or until a leader has dialled.

pub(crate) mod rounds;
pub(crate) mod store;
