//! The connection slots that the client port and the HTTP API share, and spare ones for holders.
//!
//! Handles: *waiters and watchers that take every connection.* A holder needs one to renew or
//! release, and the node cannot recognise it before it has read a request. So a connection that
//! finds no slot gets a spare one, on which only renewals and releases are carried out, and which
//! it keeps only briefly. Nothing can wait on a spare slot, so no crowd can stay on them.
//!
//! Spare slots come on top of `MAX_CONNECTIONS`, so as many clients as that allows can still wait.
//! Until they authenticate, their connections are evicted by the rules of [`support::admission`].

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use support::admission::{ConnectionSlot, ConnectionSlots, Eviction, SlotLimits};
use support::task::boxed;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::stream::{DISCARD_TIMEOUT, Socket, discard};

/// How long a handshake keeps its slot although other clients ask for it: enough for one with TLS
/// from the other side of the earth.
pub(super) const HANDSHAKE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The number of spare slots.
pub(super) const SPARE_SLOTS: usize = 256;

/// Connections without a slot that are closed in an orderly way at the same time. More are just
/// dropped.
const CLOSING_MAX: usize = 64;

/// The connection limits that the client port and the HTTP API share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientPortLimits {
    /// The number of regular slots, which connections in their handshake use too.
    pub connections: usize,
    /// The number of spare slots.
    pub spare: usize,
    /// The maximum number of connections without a slot that are being closed in an orderly way.
    pub closing: usize,
}

impl ClientPortLimits {
    /// Returns the limits for a process that has enough file descriptors.
    pub fn new(connections: usize) -> Self {
        Self {
            connections,
            spare: SPARE_SLOTS,
            closing: CLOSING_MAX,
        }
    }
}

/// See the [module](self). Clones share the slots.
#[derive(Clone)]
pub(crate) struct ClientSlots {
    regular: ConnectionSlots,
    spare: ConnectionSlots,
    closing: Arc<Semaphore>,
}

/// The slot of one connection. Dropping it frees the slot.
pub(crate) struct ClientSlot {
    slot: ConnectionSlot,
    is_spare: bool,
}

impl ClientSlot {
    /// See [`ConnectionSlot::establish`].
    pub(crate) fn establish(&mut self) -> bool {
        self.slot.establish()
    }

    /// Returns true if it is only for renewals and releases.
    pub(crate) fn is_spare(&self) -> bool {
        self.is_spare
    }
}

impl ClientSlots {
    pub(super) fn new(limits: ClientPortLimits) -> Self {
        let slots = |count| {
            ConnectionSlots::new(SlotLimits {
                connections_max: count,
                established_max: count,
                grace_period: HANDSHAKE_GRACE_PERIOD,
            })
        };
        Self {
            regular: slots(limits.connections),
            spare: slots(limits.spare),
            closing: Arc::new(Semaphore::new(limits.closing)),
        }
    }

    /// Returns the slots within `MAX_CONNECTIONS`.
    pub(crate) fn regular(&self) -> &ConnectionSlots {
        &self.regular
    }

    /// Gives a new connection a regular slot, or else a spare one if it `may_use_spare`.
    pub(crate) fn admit(
        &self,
        address: IpAddr,
        may_use_spare: bool,
    ) -> Option<(ClientSlot, Eviction)> {
        let ((slot, eviction), is_spare) = match self.regular.admit(address) {
            Some(admitted) => (admitted, false),
            None if may_use_spare => (self.spare.admit(address)?, true),
            None => return None,
        };
        Some((ClientSlot { slot, is_spare }, eviction))
    }

    /// See [`ConnectionSlots::close_evicted`].
    pub(super) async fn close_evicted(&self) {
        self.regular.close_evicted().await;
        self.spare.close_evicted().await;
    }

    /// Closes a connection without a slot, so that its client receives `last` and the end of the
    /// stream even if it has sent something already.
    pub(crate) fn turn_away(&self, mut socket: Box<dyn Socket>, last: String) {
        self.close_in_background(async move {
            let closed = async {
                socket.write_all(last.as_bytes()).await?;
                socket.shutdown().await
            };
            if let Ok(Ok(())) = timeout(DISCARD_TIMEOUT, closed).await {
                discard(&mut socket).await;
            }
        });
    }

    /// Runs `closing` without a slot, so that a client which is slow to close its side keeps no
    /// holder out. Drops it if too many run.
    pub(crate) fn close_in_background(&self, closing: impl Future<Output = ()> + Send + 'static) {
        if let Ok(permit) = Arc::clone(&self.closing).try_acquire_owned() {
            tokio::spawn(boxed(async move {
                closing.await;
                drop(permit);
            }));
        }
    }
}
