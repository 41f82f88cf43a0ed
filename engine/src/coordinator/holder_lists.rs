//! Builds and caches the lists of holders that answer watches.
//!
//! A key with many holders may also have many watches, and building the same list for each would be
//! slow. So a *long* list, one with more than [`SHORT_LIST_MAX`] holders, is cached until the key's
//! holders change, and all replies share it. The cache has at most one list for each key, so the
//! number of grants bounds it: 65,536 grants take 9 MiB.

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::{Holders, Key, Version};

use super::keys::Keys;
use crate::lock_table::{chain, text_hash};

/// The maximum number of holders in a short list, which is about as large as other replies.
const SHORT_LIST_MAX: usize = 4;

/// Returns true if `holders` is a long list, which is cached and shared between replies.
///
/// A session is sent one long list at a time, so that its other replies do not queue behind many of
/// them. It must report [`Event::ListWritten`](super::Event::ListWritten) to get the next.
pub fn is_long_list(holders: &Holders) -> bool {
    holders.len() > SHORT_LIST_MAX
}

/// The long lists whose holders have not changed since they were built.
#[derive(Clone, Debug, Default)]
pub(super) struct HolderLists(BTreeMap<Key, Arc<Holders>>);

impl HolderLists {
    /// Returns the holders of `key`, and the number of bytes that were built: 0 for a cached list.
    pub(super) fn get(&mut self, key: &Key, keys: &Keys) -> (Arc<Holders>, usize) {
        if let Some(list) = self.0.get(key) {
            return (Arc::clone(list), 0);
        }
        let grants = keys.get(key).map_or(&[][..], |state| &state.grants);
        let holders = grants
            .iter()
            .map(|held| (held.grant.token, held.applicant.label()));
        // The version is a hash of the holders, by which a watch detects a change. Hash the labels
        // as well as the tokens, because single mode reuses tokens after a restart.
        let fields = holders
            .clone()
            .flat_map(|(token, label)| [token.get(), text_hash(label)]);
        // `chain` mixes one value into the hash, which starts at 1. `max` avoids the version 0,
        // which is reserved for a client that has seen no version yet.
        let version = Version(fields.fold(1, chain).max(1));
        let slots = grants.iter().filter_map(|held| held.slot).collect();
        let list = Arc::new(Holders::new(version, holders).with_slots(slots));
        if is_long_list(&list) {
            self.0.insert(key.clone(), Arc::clone(&list));
        }
        let built = list.frames().len();
        (list, built)
    }

    /// Drops the list of a key whose holders have changed.
    pub(super) fn forget(&mut self, key: &Key) {
        self.0.remove(key);
    }
}
