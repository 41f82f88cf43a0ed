//! How a cluster gets through a rolling upgrade.
//!
//! | module | has |
//! |---|---|
//! | [`upgrade`] | when the cluster switches to a newer format version |
//! | [`mixed_versions`] | the notice about an unfinished upgrade |

pub(crate) mod mixed_versions;
pub(crate) mod upgrade;
