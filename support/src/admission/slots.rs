//! The connection slots of one port, given and taken as [`AdmissionPolicy`] decides.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::policy::{AdmissionPolicy, ConnectionNumber};
use crate::metrics::Counter;

/// The number of evicted connections that may still be open when a port accepts the next one.
pub const EVICTED_OPEN_MAX: usize = 4;

/// The limits of one port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotLimits {
    /// Most connections in all. What [`established_max`](Self::established_max) leaves of them is
    /// reserved for connections that are not established.
    pub connections_max: usize,
    /// Most established connections.
    pub established_max: usize,
    /// How long a connection that is not established keeps its slot although others of equal weight
    /// ask for it.
    pub grace_period: Duration,
}

/// The connection slots of one port. Clones share them.
#[derive(Clone, Debug)]
pub struct ConnectionSlots(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limits: SlotLimits,
    created: Instant,
    evicted: Counter,
    table: Mutex<SlotTable>,
}

#[derive(Debug)]
struct SlotTable {
    policy: AdmissionPolicy,
    /// Dropping a sender evicts its connection.
    evictions: BTreeMap<ConnectionNumber, oneshot::Sender<Infallible>>,
    established: usize,
    /// The number of evicted connections whose tasks have not closed them yet.
    evicted_open: usize,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    slots: ConnectionSlots,
    address: IpAddr,
    number: ConnectionNumber,
    is_established: bool,
}

/// The event that a connection loses its slot to another one.
#[derive(Debug)]
pub struct Eviction(oneshot::Receiver<Infallible>);

impl Eviction {
    /// Runs `handshake`. Returns `None` if the connection is evicted first, and is to be closed.
    pub async fn run_until_evicted<T>(self, handshake: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = handshake => Some(done),
            _ = self.0 => None,
        }
    }
}

impl ConnectionSlots {
    /// Creates the slots of a port without connections.
    pub fn new(limits: SlotLimits) -> Self {
        Self(Arc::new(Shared {
            limits,
            created: Instant::now(),
            evicted: Counter::default(),
            table: Mutex::new(SlotTable {
                policy: AdmissionPolicy::new(limits.grace_period),
                evictions: BTreeMap::new(),
                established: 0,
                evicted_open: 0,
            }),
        }))
    }

    /// Gives a slot to a new connection from `address`, if need be that of a connection which it
    /// evicts. Returns `None` if there is no slot for it.
    pub fn admit(&self, address: IpAddr) -> Option<(ConnectionSlot, Eviction)> {
        let now = self.0.created.elapsed();
        let mut table = self.table();
        let limit = self.0.limits.connections_max;
        let slots = limit.saturating_sub(table.established);
        let admitted = table.policy.admit(now, address, slots)?;
        let (sender, eviction) = oneshot::channel();
        table.evictions.insert(admitted.number, sender);
        if let Some(evicted) = admitted.evicted {
            table.evictions.remove(&evicted);
            table.evicted_open += 1;
            self.0.evicted.add_one();
        }
        let slot = ConnectionSlot {
            slots: self.clone(),
            address,
            number: admitted.number,
            is_established: false,
        };
        Some((slot, Eviction(eviction)))
    }

    /// Lets the tasks of evicted connections close their sockets, if too many are still open.
    ///
    /// An evicted connection has no slot, but keeps its file descriptor until its task runs. An
    /// accept loop that never yields could exceed the port's limit by a whole burst of connections.
    pub async fn close_evicted(&self) {
        if self.table().evicted_open >= EVICTED_OPEN_MAX {
            tokio::task::yield_now().await;
        }
    }

    /// Prefers connections from `address`, as if one had been established.
    pub fn prefer(&self, address: IpAddr) {
        self.table().policy.prefer(address);
    }

    /// Returns the number of connections that have a slot.
    pub fn used(&self) -> usize {
        let table = self.table();
        table.established + table.policy.len()
    }

    /// Returns how many connections were evicted so far.
    pub fn evicted(&self) -> u64 {
        self.0.evicted.get()
    }

    fn table(&self) -> MutexGuard<'_, SlotTable> {
        // The table is plain data, and true again after each step of it.
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectionSlot {
    /// Marks the connection as established, so that it is never evicted. Returns false if it was
    /// evicted before, or if too many connections are established.
    ///
    /// This and evictions happen under one lock, so a connection that was told that it is
    /// established is never evicted.
    pub fn establish(&mut self) -> bool {
        let mut table = self.slots.table();
        if self.is_established || table.established >= self.slots.0.limits.established_max {
            return self.is_established;
        }
        if !table.policy.remove(self.number) {
            return false;
        }
        table.established += 1;
        table.policy.prefer(self.address);
        self.is_established = true;
        true
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.slots.table();
        table.evictions.remove(&self.number);
        if self.is_established {
            table.established -= 1;
        } else if !table.policy.remove(self.number) {
            table.evicted_open -= 1;
        }
    }
}
