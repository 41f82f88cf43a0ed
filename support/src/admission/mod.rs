//! Admission of unauthenticated connections: which get a slot, and which are evicted.
//!
//! A connection is *established* once it has authenticated or, on the admin port, has sent a whole
//! request. Until then it competes for the slots of its port. `AdmissionPolicy` decides as plain
//! data: addresses and times are passed in. [`ConnectionSlots`] applies the decisions to the peer
//! port, the client port and the admin port alike.
//!
//! # The fault
//!
//! *Silent connections keep others out.* A bound on the connections that are not established
//! protects the process, but connections that send nothing can use all of it: then peers cannot
//! vote, clients cannot connect, and an orchestrator's health probe gets no answer. The following
//! rules apply only while no slot is free, so many good clients behind one address (a NAT, a load
//! balancer) may use every slot that no other address asks for.
//!
//! 1. *The address with the most connections loses one.* A newcomer takes the slot of the oldest
//!    connection of the address with the largest share. So a flood from one address, or from a few,
//!    hinders only itself.
//! 2. *Preferred addresses come first.* An address is preferred if it is a member's, or if a
//!    connection from it was established before. Its connections weigh an eighth of others: they
//!    are admitted first and evicted last. They do not get every slot, else one bad client behind a
//!    good address could lock out all others.
//! 3. *Among equals the oldest is evicted, after a grace period.* Without that period a fast flood
//!    from the newcomer's own address would evict every connection before its handshake ends, the
//!    good ones included. With it, each connection that is admitted can finish. (RFC 4987, section
//!    3.4, describes the same for TCP's half-open connections:
//!    <https://www.rfc-editor.org/rfc/rfc4987>.)
//!
//! An established connection is never evicted: see [`ConnectionSlot::establish`].
//!
//! # Limits
//!
//! - An attacker with as many addresses as there are slots, and one connection from each, looks
//!   like so many unknown clients. Other unknown clients then get in by luck and by trying again;
//!   preferred addresses still come first.
//! - An attacker behind a good client's address shares the slots of that address. Above *slots
//!   divided by grace period* connections a second, newcomers from there get in by luck.
//! - Accepting costs processor time, and a full link loses packets. That is a firewall's task.
//! - A connection that is not established takes under 4 kB of memory. With TLS it also needs
//!   buffers, and its handshake costs a key exchange and a signature.
//!
//! An IPv6 address counts by its first 64 bits, since one host can use all addresses behind them.

mod policy;
mod slots;
#[cfg(test)]
mod tests;

pub use slots::{ConnectionSlot, ConnectionSlots, EVICTED_OPEN_MAX, Eviction, SlotLimits};
