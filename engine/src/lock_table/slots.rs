//! Numbers the holders of a shared key. With a limit of 3, for example, the holders get the *slots*
//! 0, 1 and 2, and each can use its slot to pick one of three resources.
//!
//! A grant gets the lowest number that no other holder has. That number is always below the grant's
//! own limit, whatever limits the others have. If there are n other holders, one of the numbers
//! from 0 to n is free. And the grant is made only if n is below its limit.

use wire::{HOLDERS_MAX, Limit};

/// The number of a grant among the current ones of its key, from 0.
pub type Slot = u16;

/// Returns the slot for a new grant with `limit`. `taken` has the slots of the key's other holders.
///
/// If the new grant replaces an earlier one of the same claim, `replaced` is the earlier grant's
/// slot. The new grant keeps that slot if it is below `limit`, which a retry may have lowered.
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
