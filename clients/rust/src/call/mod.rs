//! One call from start to end. A *call* is one use of the API, such as an acquire or a release.
//!
//! An acquire draws a [`claim`], which is a random secret, and makes [`attempts`] under it. The
//! table in [`retry`] decides whether another attempt follows. A [`carrier`] takes each attempt as
//! a [`request`] to a session. There it is [`pending`] until its reply, and changes as the table in
//! [`state`] prescribes. A call that ends without a ticket withdraws its claim. With retries, a
//! withdrawal or release that gets no reply continues in the [`backlog`]. [`limits`] bounds the
//! number of calls.

pub(crate) mod attempts;
pub(crate) mod backlog;
pub(crate) mod carrier;
pub(crate) mod claim;
pub(crate) mod limits;
pub(crate) mod pending;
pub(crate) mod request;
pub(crate) mod retry;
pub(crate) mod state;
