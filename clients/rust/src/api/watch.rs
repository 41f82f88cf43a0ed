//! The public watch, which follows the holders of a key. [`KeyPoller`] does the polling.

use std::fmt;

use wire::{Holder, Key};

use crate::Error;
use crate::connection::contact::Contact;
use crate::connection::handles::DispatcherHandle;
use crate::connection::poller::KeyPoller;

/// The holders of a key as they change, made by [`Client::watch`](crate::Client::watch).
///
/// A watch is advisory. It can lag, for example while a leader is cut off, so never conclude from
/// it that you hold a lock. One client has up to 768 polls in flight; further watches take turns.
#[must_use = "nothing is sent before `next` is called"]
pub struct Watch {
    dispatcher: DispatcherHandle,
    /// The poller, or the reason why the caller's key is invalid.
    poller: Result<KeyPoller, String>,
    contact: Contact,
}

impl Watch {
    pub(crate) fn new(dispatcher: DispatcherHandle, key: Result<Key, String>) -> Self {
        let poller = key.map(KeyPoller::new);
        Self {
            dispatcher,
            poller,
            contact: Contact::default(),
        }
    }

    /// Calls `listener` from within [`next`](Self::next): with `false` when the watch has lost
    /// contact, so that its last result may be out of date, and with `true` when it has regained
    /// it. Contact is lost after 2 s without a leader, or when a reply is overdue.
    pub fn on_contact(mut self, listener: impl FnMut(bool) + Send + Sync + 'static) -> Self {
        self.contact.listener = Some(Box::new(listener));
        self
    }

    /// Returns the current holders at the first call, and afterwards waits until they have
    /// changed. They are in order of token. Quick changes may be coalesced, but the newest state
    /// always arrives. The wait outlasts failovers and outages, and dropping it loses nothing.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`], [`Error::Unsupported`], [`Error::Forbidden`], [`Error::Protocol`],
    /// [`Error::Closed`], [`Error::RuntimeEnded`], and [`Error::Auth`] if no node has ever accepted
    /// the client.
    pub async fn next(&mut self) -> Result<Vec<Holder>, Error> {
        match &mut self.poller {
            Ok(poller) => poller.next(&self.dispatcher, Some(&mut self.contact)).await,
            Err(fault) => Err(Error::InvalidInput(fault.clone())),
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.poller.as_ref().map(|poller| &poller.key);
        f.debug_struct("Watch").field("key", &key).finish()
    }
}
