//! Builds the response of `GET /v1/locks`: one row for each grant, so a shared key has several.

use engine::coordinator::{InspectedWaiter, Inspection};
use engine::identity::Requester;
use engine::lock_table::{Applicant, Listed, Listing};
use serde::Serialize;

use super::api::{ListedClient, ListedLock, ListedSticky, ListedTerms, ListedWaiter, Locks};
use crate::escape;

pub(super) const NANOS_PER_MS: u64 = 1_000_000;

/// Stands for the lease and the remaining time of a grant without an end. A script that looks
/// for locks about to expire compares these fields, and jq sorts null below every number. The value
/// is exact in floating point, also in milliseconds.
const ENDLESS_SECONDS: u64 = u32::MAX as u64;

impl Locks {
    /// Drops waiters and rows from the end until the JSON has at most `bytes_max` bytes. Queues get
    /// two thirds of that at most, so that a client that pages through a key always gets rows.
    pub(super) fn cut_to(&mut self, bytes_max: usize) {
        let mut room = bytes_max * 2 / 3;
        for lock in &mut self.locks {
            keep_within(&mut lock.queue, &mut room);
        }
        let mut locks = std::mem::take(&mut self.locks);
        let mut room = bytes_max.saturating_sub(json_bytes(self));
        self.more |= keep_within(&mut locks, &mut room);
        self.locks = locks;
    }
}

/// Keeps the first `items` that fit into `room` bytes, and subtracts their size from it. Returns
/// true if any was dropped.
pub(super) fn keep_within<T: Serialize>(items: &mut Vec<T>, room: &mut usize) -> bool {
    let fits = |item: &&T| {
        let left = room.checked_sub(json_bytes(item));
        *room = left.unwrap_or(*room);
        left.is_some()
    };
    let kept = items.iter().take_while(fits).count();
    items.drain(kept..).count() > 0
}

/// Returns the size of `value` in an answer, with the comma or newline behind it. Escaping can make
/// a key or label six times as long.
pub(super) fn json_bytes(value: &impl Serialize) -> usize {
    let text = serde_json::to_string(value).expect("plain data always encodes");
    escape::lines(&text).len() + 1
}

/// Combines the listing of the lock table with the coordinator's facts about each lock.
pub(super) fn locks(listing: Listing, inspections: &[Inspection]) -> Locks {
    let listed = |(listed, inspection): (Listed, &Inspection)| {
        let remaining = listed.lock.grant.deadline.0.saturating_sub(listing.now.0);
        let sticky = listed.lock.sticky();
        let lease_seconds = match sticky {
            Some(sticky) => sticky.lease.seconds().map(u64::from),
            None => Some(listed.lease.seconds().into()),
        };
        let remaining_ms = lease_seconds.map(|_| remaining / NANOS_PER_MS);
        let applicant = &listed.lock.applicant;
        let holder = inspection.holder.as_deref().map(client);
        let identity = applicant
            .is_recorded()
            .then(|| applicant.identity().to_owned());
        ListedLock {
            key: listed.lock.key.as_str().to_owned(),
            token: listed.lock.grant.token.get(),
            lease_seconds: lease_seconds.unwrap_or(ENDLESS_SECONDS),
            held_ms: listing.now.0.saturating_sub(listed.lock.since.0) / NANOS_PER_MS,
            remaining_ms: remaining_ms.unwrap_or(ENDLESS_SECONDS * 1000),
            waiters: inspection.waiters as u64,
            identity: identity.or_else(|| Some(holder.as_ref()?.identity.clone())),
            holder,
            terms: terms(applicant),
            sticky: sticky.map(|sticky| ListedSticky {
                name: sticky.holder.as_str().to_owned(),
                endless: lease_seconds.is_none(),
                record: sticky.is_record(),
            }),
            slot: listed.lock.slot,
            queue: inspection.queue.iter().map(waiter).collect(),
        }
    };
    let locks = listing.locks.into_iter().zip(inspections).map(listed);
    Locks {
        locks: locks.collect(),
        more: listing.more,
    }
}

fn client(requester: &Requester) -> ListedClient {
    ListedClient {
        identity: requester.identity.name.to_string(),
        address: requester.address,
    }
}

fn terms(applicant: &Applicant) -> ListedTerms {
    ListedTerms {
        label: applicant.label().to_owned(),
        limit: applicant.limit.get(),
    }
}

fn waiter(waiter: &InspectedWaiter) -> ListedWaiter {
    ListedWaiter {
        client: client(&waiter.requester),
        terms: terms(&waiter.applicant),
        waited_ms: waiter.waited / NANOS_PER_MS,
        remaining_ms: waiter.remaining / NANOS_PER_MS,
        urgent: waiter.is_urgent,
        endless: waiter.is_endless,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: &str = r#"{"key":"k","token":7,"lease_seconds":30,"held_ms":1,"remaining_ms":2,
        "waiters":1,"label":"","limit":1,"queue":[{"identity":"web","address":"10.0.0.7:1",
        "label":"","limit":1,"waited_ms":3,"remaining_ms":4,"urgent":false,"endless":false}]}"#;

    #[test]
    fn a_cut_listing_fits_and_says_if_rows_are_missing() {
        let mut row: ListedLock = serde_json::from_str(ROW).unwrap();
        row.terms.label = "\u{7f}".repeat(128);
        row.queue[0].terms = row.terms.clone();
        let waiter = row.queue.remove(0);
        let mut whole = Locks {
            locks: vec![row; 10],
            more: false,
        };
        whole.locks[0].queue = vec![waiter; 10];
        for bytes_max in (5_000..20_000).step_by(499) {
            let mut cut = whole.clone();
            cut.cut_to(bytes_max);
            assert!(json_bytes(&cut) <= bytes_max, "{bytes_max}");
            assert!(!cut.locks[0].queue.is_empty(), "{bytes_max}");
            assert_eq!(cut.more, cut.locks.len() < 10, "{bytes_max}");
        }
        let mut cut = whole.clone();
        cut.cut_to(20_000);
        assert_eq!(cut, whole);
    }
}
