//! Counts the keys and waiters of each identity that has a [quota](crate::identity::Quota), so that
//! one client cannot take all the keys or all the room in the queues.
//!
//! Each grant and each unanswered acquire is one *charge* against its identity. A key counts
//! against the quota while the identity has at least one charge for it. An acquire is charged when
//! it arrives, not when it is granted. So the quota cannot be exceeded by a burst, or by waiters
//! that are granted later.
//!
//! A grant or an acquire is *shared* if it accepts more than one holder. If an identity has several
//! shared charges for one key, each counts as a key. So three read locks on one key count as three
//! keys, while any number of exclusive acquires of one key count as one.
//!
//! The counts are kept by the identity's name, so they survive a change of its quota.
//!
//! A grant that an earlier leader made also counts, for the identity that the log names. Otherwise
//! a client could renew that grant for ever outside its quota.
//!
//! # Tries
//!
//! A *try* is an acquire without a wait. Neither the quota of keys nor that of waiters bounds
//! tries. A try is not counted as a waiter, and it adds no key if its identity already holds or
//! awaits that key.
//!
//! But a try on a busy key is answered only after a commit, and until then it counts against the
//! server's limit on acquires in flight. One client could reach that limit with a flood of tries,
//! and the server would then refuse all identities. So tries have a limit of their own:
//! [`Quotas::check_try`].

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::{Key, Limit};

use super::admission::CountedAs;
use super::waiters::Waiter;
use crate::identity::{Denial, Identity};

/// Even the smallest quota admits tries until the identity has this many acquires in flight. Hosts
/// that share an identity and try one key at the same moment must learn that it is held, not that
/// they have exceeded a limit.
const TRIES_MIN: usize = 32;

/// Even the largest quota admits no try once the identity has this many acquires in flight. This is
/// a quarter of the server's limit on acquires in flight.
const TRIES_MAX: usize = 1024;

/// The part of its quota that an identity uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaUsage {
    /// Keys that it holds or asks for.
    pub keys: usize,
    /// Its acquires that are counted as waiters.
    pub waiters: usize,
}

/// A grant or an acquire, as a quota counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Charge {
    /// `None` for a grant. For an acquire, `InFlight` if one of the next batches will answer it,
    /// and `Waiter` if it has to wait for its key.
    counted_as: Option<CountedAs>,
    /// True if it accepts more than one holder.
    is_shared: bool,
}

impl Charge {
    /// Returns the charge for an unanswered acquire.
    pub(super) fn of(waiter: &Waiter) -> Self {
        Self {
            counted_as: Some(waiter.counted_as),
            ..Self::grant(waiter.limit())
        }
    }

    /// Returns the charge for a grant that accepts `limit` holders.
    pub(super) fn grant(limit: Limit) -> Self {
        Self {
            counted_as: None,
            is_shared: limit != Limit::EXCLUSIVE,
        }
    }

    fn is_waiter(self) -> bool {
        self.counted_as == Some(CountedAs::Waiter)
    }

    fn is_in_flight(self) -> bool {
        self.counted_as == Some(CountedAs::InFlight)
    }
}

/// The charges of one identity for one key.
#[derive(Clone, Copy, Debug, Default)]
struct KeyCharges {
    /// The number of its grants and unanswered acquires of the key.
    all: u32,
    /// How many of those are shared.
    shared: u32,
}

impl KeyCharges {
    /// Returns true if adding `charge` raises the identity's count of keys.
    ///
    /// A key with any charges counts once, or once for each shared charge if it has several. So the
    /// count rises with the key's first charge, and with each shared charge after the first shared
    /// one.
    fn grows_with(self, charge: Charge) -> bool {
        self.all == 0 || charge.is_shared && self.shared > 0
    }
}

/// The charges of one identity.
#[derive(Clone, Debug, Default)]
struct Charges {
    /// Only keys that have a charge.
    keys: BTreeMap<Key, KeyCharges>,
    usage: QuotaUsage,
    /// The number of its acquires that count as in flight, not as waiters.
    in_flight: usize,
}

/// The charges of all identities, by name. Bounded by the grants and the unanswered acquires.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas(BTreeMap<Arc<str>, Charges>);

impl Quotas {
    /// Checks that the quota of `identity` has room for one more charge. `is_counted` is true if
    /// the charge only replaces one that is already counted, as a retry does. It then needs no room
    /// for another key.
    pub(super) fn check(
        &self,
        identity: &Identity,
        key: &Key,
        charge: Charge,
        is_counted: bool,
    ) -> Result<(), Denial> {
        let Some(quota) = identity.quota else {
            return Ok(());
        };
        let none = Charges::default();
        let charges = self.0.get(&identity.name).unwrap_or(&none);
        let of_key = charges.keys.get(key).copied().unwrap_or_default();
        if charges.usage.keys >= quota.keys_max && of_key.grows_with(charge) && !is_counted {
            Err(Denial::Keys)
        } else if charge.is_waiter() && charges.usage.waiters >= quota.waiters_max {
            Err(Denial::Waiters)
        } else {
            Ok(())
        }
    }

    /// Checks that `identity` may make one more try on a key that is busy.
    ///
    /// The try is refused if the identity's acquires in flight have reached a limit. That limit is
    /// the sum of its quotas for keys and for waiters, but at least [`TRIES_MIN`] and at most
    /// [`TRIES_MAX`]. So a quota of 100 keys and 50 waiters allows 150.
    pub(super) fn check_try(&self, identity: &Identity) -> Result<(), Denial> {
        // A quota that limits neither keys nor waiters only counts the identity's usage. It does
        // not limit tries either, so `TRIES_MAX` must not apply.
        let Some(quota) = identity.quota.filter(|quota| quota.is_limited()) else {
            return Ok(());
        };
        let allowed = quota.keys_max.saturating_add(quota.waiters_max);
        let charges = self.0.get(&identity.name);
        let in_flight = charges.map_or(0, |charges| charges.in_flight);
        let has_room = in_flight < allowed.clamp(TRIES_MIN, TRIES_MAX);
        // Tries have no denial of their own, and are reported under the quota of waiters.
        has_room.then_some(()).ok_or(Denial::Waiters)
    }

    /// Counts a charge for the identity with this name. `None` stands for an identity that is not
    /// counted, and does nothing.
    pub(super) fn add(&mut self, name: Option<&str>, key: &Key, charge: Charge) {
        let Some(name) = name else { return };
        // Look the name up first, because `entry` would allocate a copy of it on every call.
        let charges = match self.0.get_mut(name) {
            Some(charges) => charges,
            None => self.0.entry(name.into()).or_default(),
        };
        let of_key = charges.keys.entry(key.clone()).or_default();
        charges.usage.keys += usize::from(of_key.grows_with(charge));
        of_key.all += 1;
        of_key.shared += u32::from(charge.is_shared);
        charges.usage.waiters += usize::from(charge.is_waiter());
        charges.in_flight += usize::from(charge.is_in_flight());
    }

    /// Removes a charge that was added with the same arguments.
    pub(super) fn remove(&mut self, name: Option<&str>, key: &Key, charge: Charge) {
        let Some(name) = name else { return };
        let charges = self.0.get_mut(name).expect("it was added");
        charges.usage.waiters -= usize::from(charge.is_waiter());
        charges.in_flight -= usize::from(charge.is_in_flight());
        let of_key = charges.keys.get_mut(key).expect("it was added");
        of_key.all -= 1;
        of_key.shared -= u32::from(charge.is_shared);
        // The charge has been subtracted, so this asks whether adding it again would count a key.
        charges.usage.keys -= usize::from(of_key.grows_with(charge));
        if of_key.all == 0 {
            charges.keys.remove(key);
        }
        if charges.keys.is_empty() {
            self.0.remove(name);
        }
    }

    /// Returns the usage of the identity with this name.
    pub(super) fn usage(&self, name: &str) -> QuotaUsage {
        let charges = self.0.get(name);
        charges.map(|charges| charges.usage).unwrap_or_default()
    }
}
