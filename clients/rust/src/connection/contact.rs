//! The contact of a watch with the leader.
//!
//! Handles: a watcher that takes an outage for a key on which nothing happens. Contact is lost when
//! no leader was connected for [`CONTACT_TIMEOUT`], or when the answer to a poll is overdue. Only
//! an answer restores it.
//!
//! Handles: a false alarm after a change of leader. Only an answer shows that a node leads under an
//! alias, and the long poll of a quiet key would bring none. So while no leader is known, a poll is
//! sent without its version. That ends with a connection's first answer, so a watch cannot spin.
//! The poller drops an answer that repeats the last state.

use std::future::pending;
use std::time::Duration;

use tokio::time::Instant;
use wire::{Key, Version};

use super::dispatcher::Dispatcher;
use crate::call::request::{Call, Repeatable, RepeatableCall};
use crate::clock::timeout_at;
use crate::logging;

/// Longer than an ordinary failover, which is not reported.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Contact {
    pub(crate) listener: Option<Box<dyn FnMut(bool) + Send + Sync>>,
    is_lost: bool,
    /// Kept here and not in a future, because a caller may drop its wait again and again.
    leaderless_since: Option<Instant>,
}

impl Contact {
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Returns when contact has to be reported as lost, and never if it is already.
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

    /// Reports a change of the contact.
    pub(super) fn set(&mut self, has_contact: bool, key: &Key) {
        self.leaderless_since = None;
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

/// Turns the poll of a user's watch into one that a leader answers at once.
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
