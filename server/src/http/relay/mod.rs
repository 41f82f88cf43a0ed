//! Carries requests from a follower to the leader, and the replies back.
//!
//! All requests of a follower share one tunnel on the peer port, so it needs neither the leader's
//! HTTP address nor its certificate for clients. The tunnel confers no rights: a request comes with
//! its caller's token, and the leader looks that up in its own identities.
//!
//! | what disappears | what happens |
//! |---|---|
//! | the caller | the follower cancels the request, and returns a grant that was on its way |
//! | the follower | the tunnel ends, and the leader drops all its requests |
//! | the leader | the tunnel ends, and the outcome of all its requests is unknown |
//!
//! The leader never relays a request again: if it no longer leads, it refuses.

mod follower;
mod leader;
mod messages;
mod polls;

pub(super) use follower::Follower;
pub(super) use leader::Leader;
pub(super) use messages::Caller;
