//! The lease of a ticket: its deadline, its renewal and the lost signal.

pub(crate) mod held;
pub(crate) mod renewal;
