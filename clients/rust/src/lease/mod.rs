//! The lease of a ticket. [`held`] counts it on the client's clock and gives the lost signal, and
//! [`renewal`] extends it.

pub(crate) mod held;
pub(crate) mod renewal;
