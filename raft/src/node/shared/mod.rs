//! The state of a running node and the set of its tasks, which all other parts of `node` use.
//!
//! | module | has |
//! |---|---|
//! | [`context`] | what the tasks of a node share; |
//! | [`tasks`] | the tasks that the node can't do without |
//! | [`leadership_record`] | which leader epoch may propose, and which have ended |
//! | [`leader_history`] | the latest changes of the leader |
//! | [`role_changes`] | a signal for changes of the vote, the role or the membership |
//! | [`bootstrap_requests`] | the requests of operators for a bootstrap |
//! | [`new_hosts`] | the hosts that an operator has admitted |
//! | [`notices`] | the conditions that an operator should know of |
//! | [`peer_wait`] | when a wait for other nodes becomes a notice |
//! | [`stall`] | how long the node has had work without finishing any |
//! | [`replacement_limit`] | how long an empty node waits for the place of a voter |
//! | [`durable_values`] | small values, and the order in which they reach the disk |

pub(crate) mod bootstrap_requests;
pub(crate) mod context;
pub(crate) mod durable_values;
pub(crate) mod leader_history;
pub(crate) mod leadership_record;
pub(crate) mod new_hosts;
pub(crate) mod notices;
pub(crate) mod peer_wait;
pub(crate) mod replacement_limit;
pub(crate) mod role_changes;
pub(crate) mod stall;
pub(crate) mod tasks;
