//! Numbers the holders of a shared key, so that each knows which of the permits it has.
//!
//! A grant gets the lowest number that no other holder has. With n other holders, that number is at
//! most n, and the grant fits only if n is below its limit. So a slot is always below its holder's
//! limit, whatever limits the others have.

use wire::{HOLDERS_MAX, Limit};

/// The number of a grant among the current ones of its key, from 0.
pub type Slot = u16;

/// Returns the slot of a grant with `limit` that fits beside grants with the slots `taken`.
/// `replaced` is the slot of the grant that it replaces, which may have had a greater limit.
pub(super) fn choose(
    limit: Limit,
    replaced: Option<Slot>,
    taken: impl Iterator<Item = Slot>,
) -> Slot {
    if limit == Limit::EXCLUSIVE {
        return 0;
    }
    if let Some(kept) = replaced.filter(|slot| *slot < limit.get()) {
        return kept;
    }
    let mut is_taken = [false; HOLDERS_MAX as usize];
    taken.for_each(|slot| is_taken[usize::from(slot)] = true);
    let free = (0..HOLDERS_MAX).find(|slot| !is_taken[usize::from(*slot)]);
    free.expect("the others are fewer than the limit")
}
