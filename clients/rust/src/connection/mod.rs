//! The connections to the servers, and the choice among them.
//!
//! The [`dispatcher`] passes each call to the session that [`routes`] chooses, or keeps it in its
//! [`queue`]. For each address, [`reconnect`] alternates between a [`dial`], which is one try to
//! connect, and a [`session`], which serves the connection. A session's requests without a reply
//! are [`pending`].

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
