//! A running hash of all grants, which nodes compare to detect a replica that has diverged.
//!
//! It is the sum of the grants' hashes. So each change takes constant time, and the order of
//! changes does not matter: a table from a snapshot has the same sum as one that applied every
//! entry.
//!
//! Nodes of different releases compare their hashes, and the standard library's hash may change
//! with its version. So the functions are defined here: FNV-1a, and the finalizer of SplitMix64.

use wire::Key;

use super::command::{Held, Stamp};
use super::tenure::Tenure;

/// The sum over all held locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Adds a grant of `key`.
    pub(super) fn add(&mut self, key: &Key, held: &Held) {
        self.0 = self.0.wrapping_add(lock_hash(key, held));
    }

    /// Reverses [`add`](Self::add).
    pub(super) fn remove(&mut self, key: &Key, held: &Held) {
        self.0 = self.0.wrapping_sub(lock_hash(key, held));
    }

    /// Combines the sum with the table's other fields.
    pub(super) fn of_state(
        self,
        now: Stamp,
        tokens_granted: u64,
        quarantine_end: Stamp,
        active_keys_max: Option<u32>,
    ) -> u64 {
        // `1 << 32` does not fit in a `u32`, so "no cap" hashes differently from every cap.
        let cap = active_keys_max.map_or(1 << 32, u64::from);
        [now.0, tokens_granted, quarantine_end.0, cap]
            .into_iter()
            .fold(self.0, chain)
    }
}

/// Hashes one grant. Each format version has added fields, and a grant that does not use them must
/// hash as it did before. So the newer fields are mixed in only if they are present.
fn lock_hash(key: &Key, held: &Held) -> u64 {
    let rest = [
        held.grant.token.get(),
        held.grant.deadline.0,
        u64::from(held.lease.seconds()),
    ];
    let mut hash = rest.into_iter().fold(text_hash(key.as_str()), chain);
    if let Some(tenure) = &held.tenure {
        hash = tenure_fields(tenure).into_iter().fold(hash, chain);
        if let Some(recorded) = tenure.sticky().and_then(|sticky| sticky.recorded) {
            let fields = [
                recorded.outcome as u16,
                recorded.attempts,
                recorded.attempts_max,
            ];
            hash = fields.into_iter().map(u64::from).fold(hash, chain);
        }
    }
    // Slot 0 is hashed like no slot at all. Every exclusive lock gets slot 0 at the switch to
    // format version 4, so its hash stays the same, and takes no longer to compute.
    if let Some(slot @ 1..) = held.slot {
        hash = chain(hash, slot.into());
    }
    // A grant from format version 1 names no holder. Stop here, so that it hashes as it does in the
    // builds that know only that format.
    let applicant = &held.applicant;
    if !applicant.is_recorded() {
        return hash;
    }
    // Hash only whether there is a claim. The claim is a secret, and the admin pages show the hash.
    let rest = [
        held.since.0,
        u64::from(applicant.limit.get()),
        u64::from(applicant.claim.is_some()),
        u64::from(applicant.attempt),
        long_text_hash(applicant.label()),
        long_text_hash(applicant.identity()),
    ];
    rest.into_iter().fold(hash, chain)
}

/// Returns the values of a tenure that are hashed. A reservation has only one, the record's key,
/// and is padded with zeros.
fn tenure_fields(tenure: &Tenure) -> [u64; 3] {
    match tenure {
        Tenure::Reserving(record) => [text_hash(record.as_str()), 0, 0],
        Tenure::Sticky(sticky) => [
            text_hash(sticky.holder.as_str()),
            u32::from(sticky.lease).into(),
            // `writer` is the claim and the step that last wrote a record. The claim is a secret,
            // so hash only the step. Steps count from 1, which leaves 0 for no writer.
            sticky.writer.map_or(0, |(_, step)| step as u64),
        ],
    }
}

/// Hashes a text, such as a key or a holder name.
pub(crate) fn text_hash(text: &str) -> u64 {
    bytes_hash(text.as_bytes())
}

/// Hashes bytes with FNV-1a.
pub(super) fn bytes_hash(bytes: &[u8]) -> u64 {
    const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    bytes.iter().copied().fold(FNV_OFFSET, step)
}

/// Hashes a label or an identity's name. These can be long, so it takes eight bytes at a time. The
/// result differs from that of [`text_hash`], so replacing one with the other would change the
/// state hash.
fn long_text_hash(text: &str) -> u64 {
    let (words, rest) = text.as_bytes().as_chunks();
    let last = rest
        .iter()
        .fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let step =
        |hash: u64, word: u64| (hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    words.chain([last]).fold(text.len() as u64, step)
}

/// Mixes `value` into `hash`, with the constants of SplitMix64. The order of the values matters.
pub(crate) fn chain(hash: u64, value: u64) -> u64 {
    let mut mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ value;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
