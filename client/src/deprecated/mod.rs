//! Released names that new programs do not need. They wrap the current API, so they cannot live in
//! [`legacy`](crate::legacy), which that API uses.

#[cfg(feature = "blocking")]
pub(crate) mod blocking_names;
pub(crate) mod broker;
pub(crate) mod names;
mod probing;
