//! One call from start to end.
//!
//! A call draws a [`claim`] and makes [`attempts`] under it; the table in [`retry`] decides whether
//! another one follows. A [`carrier`] takes each attempt as a [`request`] to a connection. There it
//! is [`pending`] until its reply, and changes as the table in [`state`] prescribes. A call that
//! ends without a ticket withdraws its claim. With retries, a withdrawal or release that gets no
//! answer continues in the [`backlog`].

pub(crate) mod attempts;
pub(crate) mod backlog;
pub(crate) mod carrier;
pub(crate) mod claim;
pub(crate) mod limits;
pub(crate) mod pending;
pub(crate) mod request;
pub(crate) mod retry;
pub(crate) mod state;
