//! The way to the leader.
//!
//! The [`dispatcher`] gives each call to the connection that [`routes`] chooses, or holds it in its
//! [`queue`]. For each address, [`reconnect`] alternates between a [`dial`] and a [`session`],
//! whose unanswered requests are [`pending`].

pub(crate) mod contact;
pub(crate) mod credentials;
pub(crate) mod dial;
pub(crate) mod dispatcher;
pub(crate) mod handles;
pub(crate) mod happy_eyeballs;
pub(crate) mod holdings;
pub(crate) mod lifecycle;
#[cfg(any(test, feature = "__internal-simulation"))]
pub(crate) mod memory;
pub(crate) mod pending;
pub(crate) mod poller;
pub(crate) mod queue;
pub(crate) mod reconnect;
pub(crate) mod routes;
pub(crate) mod session;
#[cfg(feature = "tls-no-provider")]
pub(crate) mod tls;
