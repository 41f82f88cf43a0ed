//! Tracks whether a user's watch is in *contact* with the leader, so that its last result is
//! current. The watch's poller updates this, and the user's listener receives each change.
//!
//! Handles: a watcher that mistakes an outage for a key on which nothing happens. Contact is lost
//! when no leader has been connected for [`CONTACT_TIMEOUT`], or when the reply to a poll is
//! overdue. Only a reply restores it.
//!
//! Handles: a false alarm after a change of leader. The client may list the new leader under an
//! *alias*, an address other than the one that the cluster announces. Only a reply then shows that
//! this node leads, and the long poll of a quiet key would get none for 30 s. So while no leader is
//! known, a poll is sent without its version, and the leader replies at once. That stops with the
//! first reply from the node's lock table, so a watch cannot spin. The poller drops a reply that
//! repeats the last state.

use std::future::pending;
use std::time::Duration;

use tokio::time::Instant;
use wire::{Key, Version};

use super::dispatcher::Dispatcher;
use crate::call::request::{Call, Repeatable, RepeatableCall};
use crate::clock::timeout_at;
use crate::logging;

/// The time without a leader after which contact is lost. An ordinary failover is shorter.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Contact {
    pub(crate) listener: Option<Box<dyn FnMut(bool) + Send + Sync>>,
    is_lost: bool,
    /// The time at which the client was first seen without a leader. It is kept here and not in a
    /// future, because a caller may drop its wait again and again.
    leaderless_since: Option<Instant>,
}

impl Contact {
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Returns once there has been no leader for [`CONTACT_TIMEOUT`]. Never returns if contact is
    /// already lost.
    pub(super) async fn timed_out(&mut self, dispatcher: &Dispatcher) {
        while !self.is_lost {
            if let Some(since) = self.leaderless_since {
                let (home, found) = (
                    &dispatcher.settings.runtime,
                    dispatcher.until_has_leader(true),
                );
                if timeout_at(home, since + CONTACT_TIMEOUT, found)
                    .await
                    .is_none()
                {
                    return;
                }
                self.leaderless_since = None;
            }
            dispatcher.until_has_leader(false).await;
            self.leaderless_since = Some(Instant::now());
        }
        pending().await
    }

    /// Records whether there is contact. If that is a change, logs it and calls the listener.
    pub(super) fn set(&mut self, has_contact: bool, key: &Key) {
        self.leaderless_since = None;
        // Nothing has changed: contact is still there, or is still lost.
        if self.is_lost != has_contact {
            return;
        }
        self.is_lost = !has_contact;
        if has_contact {
            logging::info!(%key, "a watch has regained contact");
        } else {
            logging::warn!(%key, "a watch has lost contact, and may be out of date");
        }
        if let Some(listener) = &mut self.listener {
            listener(has_contact);
        }
    }
}

/// Turns the poll of a user's watch into one to which a leader replies at once.
pub(super) fn make_poll_immediate(call: &mut Call) {
    let Call::Repeatable(RepeatableCall { request, .. }) = call else {
        return;
    };
    if let Repeatable::Watch {
        after,
        needs_contact: true,
        ..
    } = request
    {
        *after = Version::NONE;
    }
}
