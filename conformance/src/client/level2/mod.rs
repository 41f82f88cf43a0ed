//! The cases for clients of level 2, by subject.
//!
//! Leases of 30 s and waits of 60 s never end in a case. Where a lease has to end or be renewed it
//! is short, and the case is tried again if an overloaded machine can explain its failure.

mod claims;
mod keys;
mod negotiation;
mod renewal;
mod watches;
pub(super) mod words;

use super::case::Case;

/// The cases that exist at level 2 only.
pub(super) const CASES: [&[Case]; 5] = [
    negotiation::CASES,
    claims::CASES,
    renewal::CASES,
    watches::CASES,
    keys::CASES,
];

/// The cases of level 1 that are not run again at level 2: they are about probes or the handshake.
pub(super) const NOT_REPEATED: [&str; 3] = [
    "lease-from-before-the-request",
    "long-wait",
    "wrong-auth-token",
];
