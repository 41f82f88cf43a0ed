//! The operator's view of a node, and the requests that an operator can make.
//!
//! | module | has |
//! |---|---|
//! | [`requests`] | transfer leadership, promote a learner, remove a member |
//! | [`relay`] | how an operator's request gets to the leader |
//! | [`overview`] | the node and its cluster at one moment |
//! | [`metrics`] | the metrics of a node |
//! | [`quarantine`] | the notice during a quarantine |

pub(crate) mod metrics;
pub(crate) mod overview;
pub(crate) mod quarantine;
pub(crate) mod relay;
pub(crate) mod requests;
