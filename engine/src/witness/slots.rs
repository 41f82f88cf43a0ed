//! The witness's checks of slots. The *witness* is a test oracle that keeps its own model of the
//! grants. It checks that no two holders of a key share a slot, that a slot is below its holder's
//! limit, and that a grant's slot never changes.
//!
//! Slots begin with format version 4. For an older grant, the witness learns the slot from the
//! first outcome that shows it.

use wire::{Key, Token};

use super::Witness;
use crate::lock_table::Slot;

impl Witness {
    /// Checks the slot that an outcome reports for a current grant, and panics if it is wrong.
    pub(super) fn has_slot(&mut self, key: &Key, token: Token, slot: Option<Slot>) {
        // Once any outcome has had a slot, the table has switched to format version 4, and every
        // grant must have one.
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
