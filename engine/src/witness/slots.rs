//! Checks the promises about slots: no two holders share one, it is below its holder's limit, and
//! it never changes. The slot of a grant from before format version 4 is unknown until an outcome
//! shows it.

use wire::{Key, Token};

use super::Witness;
use crate::lock_table::Slot;

impl Witness {
    /// Checks the slot that an outcome reports for a current grant.
    pub(super) fn has_slot(&mut self, key: &Key, token: Token, slot: Option<Slot>) {
        assert!(slot.is_some() || !self.has_switched, "{token} has no slot");
        let Some(slot) = slot else { return };
        self.has_switched = true;
        for held in self.held.get_mut(key).into_iter().flatten() {
            if held.token == token {
                assert!(usize::from(slot) < held.limit, "slot {slot} is too high");
                assert_eq!(*held.slot.get_or_insert(slot), slot, "a slot has changed");
            } else {
                assert_ne!(held.slot, Some(slot), "two holders of {key} share a slot");
            }
        }
    }
}
