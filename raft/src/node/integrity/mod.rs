//! Keeps a node whose state can't be trusted from voting or granting locks.
//!
//! | module | has |
//! |---|---|
//! | [`incarnations`] | how an old copy of a data directory is kept out |
//! | [`divergence`] | how a node finds that its lock table differs from the majority's |
//! | [`rivals`] | why a restored node grants nothing beside another cluster |
//! | [`verdict`] | the stored findings that keep a node from starting |

pub(crate) mod divergence;
pub(crate) mod incarnations;
pub(crate) mod rivals;
pub(crate) mod verdict;
